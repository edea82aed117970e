"""Knows who leads each shard, and whether it is worth waiting for a leader."""

from collections.abc import Iterable, Mapping

from quoit.base.seams import Clock
from quoit.base.words import shard_text
from quoit.node.config import NodeConfig
from quoit.node.links import Links
from quoit.node.router import UNHEARD
from quoit.quorum.members import quorums
from quoit.shard.replica import Replica

__all__ = ["Leaders"]

_HOPELESS_WAIT_US = 1_500_000
"""How long a command waits if its shard will hardly get a leader soon."""
_NO_LEADER = b"-CLUSTERDOWN %b has no leader; nothing was changed, try again\r\n"
_NO_OWNER = (
    b"-CLUSTERDOWN a shard has no leader after a split or merge; nothing was changed, try again\r\n"
)


class Leaders:
    """The leaders of all shards, as far as this node knows.

    hints     shard -> its leader, for shards that have no replica here
    retry_us  shard -> when to send commands to its leader again after a refusal
    lost_us   shard -> since when this node's replica knows no leader. Left out before the first one
    changes  how often another node has become a leader
    silent    the connected peers from which nothing arrives
    _given_up  shard -> why it will never serve its slots (services/unserved.py)
    """

    __slots__ = (
        "_clock", "_config", "_connected", "_given_up", "_replicas", "changes", "hints", "lost_us",
        "retry_us", "silent",
    )  # fmt: skip

    def __init__(
        self,
        config: NodeConfig,
        clock: Clock,
        replicas: Mapping[int, Replica],
        links: Links,
    ) -> None:
        self._config = config
        self._clock = clock
        self._replicas = replicas
        self._connected = links.connected
        self.silent = links.silent
        self.hints: dict[int, int] = {}
        self.retry_us: dict[int, int] = {}
        self.lost_us: dict[int, int] = {}
        self.changes = 0
        self._given_up: dict[int, str] = {}

    def of(self, shard: int) -> int:
        """The shard's leader, or 0."""
        replica = self._replicas.get(shard)
        if replica is None:
            return self.hints.get(shard, 0)
        core = replica.core
        if core.leader or self._config.node_id in core.members.voters:
            return core.leader
        # A new learner has not heard from the leader, and a removed replica does not hear from it any more.
        return self.hints.get(shard, 0)

    def is_reachable(self, shard: int) -> bool:
        """Whether messages reach the shard's leader, which may be this node."""
        leader = self.of(shard)
        return leader == self._config.node_id or leader in self._connected

    def first_unreachable(self, shards: Iterable[int]) -> int | None:
        """The first of these shards whose leader is not reachable or is silent, or None."""
        missing = (one for one in shards if not self.is_reachable(one) or self.is_silent(one))
        return next(missing, None)

    def is_silent(self, shard: int) -> bool:
        """Whether nothing arrives from the shard's leader. If only its connection to this node is broken,
        commands would run there without a reply."""
        return self.of(shard) in self.silent

    def reached(self, shard: int) -> int:
        """The other node that leads the shard and takes commands now, or 0."""
        leader = self.of(shard)
        if leader not in self._connected or self._clock.now_us() < self.retry_us.get(shard, 0):
            return 0
        return 0 if leader in self.silent else leader

    def changed(self, shard: int, leader: int, now_us: int) -> None:
        """This node's replica follows `leader` now; 0 means that it knows none."""
        self.changes += 1
        if leader:
            self.lost_us.pop(shard, None)
        else:
            self.lost_us[shard] = now_us
            replica = self._replicas.get(shard)
            if replica is not None and self._config.node_id in replica.core.members.observers:
                # Writes to a silent leader get unknown outcomes, which end the old reads of a site that is
                # cut off. A leader that is still there announces itself again.
                self.hints.pop(shard, None)

    def announced(self, shard: int, leader: int) -> bool:
        """The node `leader` says that it leads the shard. Returns whether this is news, which it cannot be if
        this node has a replica."""
        is_new = shard not in self._replicas and self.hints.get(shard) != leader
        self.hints[shard] = leader
        self.changes += is_new
        return is_new

    def refused(self, hints: list[tuple[int, int]], now_us: int) -> None:
        """Learn from refused commands. `hints` has a pair (shard, leader or 0) for each."""
        for shard, leader in hints:
            if leader and shard not in self._replicas:
                self.changes += self.hints.get(shard) != leader
                self.hints[shard] = leader
            # Without this pause, two nodes that disagree about the leader would send a command to and fro.
            self.retry_us[shard] = now_us + 2 * self._config.tick_us

    def give_up(self, reasons: dict[int, str]) -> None:
        """These shards, and no others, will never serve their slots, for these reasons."""
        self._given_up = reasons

    def refusal(self, shard: int) -> bytes:
        """The reply to a command that has found no leader of the shard."""
        if reason := self._given_up.get(shard):
            return f"-CLUSTERDOWN nothing was changed: {reason}\r\n".encode()
        return _NO_OWNER if shard == UNHEARD else _NO_LEADER % shard_text(shard).encode()

    def is_hopeless(self, shard: int, until_us: int, now_us: int) -> bool:
        """Whether a command that waits for a leader until `until_us` should be refused already.

        An election takes a fraction of a second. If it is impossible, or has failed for a long time, the
        client should learn that nothing was changed before it gives up, which many clients do after 2 s."""
        if shard in self._given_up:
            return True
        lost_us, replica = self.lost_us.get(shard), self._replicas.get(shard)
        # A replica that was removed while it knew no leader says nothing about later elections.
        if lost_us is None or replica is None:
            return False
        config = self._config
        if now_us < until_us - config.leader_wait_us + _HOPELESS_WAIT_US:
            return False
        voters = replica.core.members.voters
        there = sum(node in self._connected or node == config.node_id for node in voters)
        can_elect = there >= quorums(config.quorum, len(voters)).elect if voters else True
        return not can_elect or now_us >= lost_us + config.leader_wait_us
