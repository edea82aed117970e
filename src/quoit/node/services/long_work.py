"""A node that computes is not dead.

A single command can keep a node busy for seconds, in which it sends neither heartbeats nor replies. So a
thread beside the event loop sends STILL_WORKING to the peers (runtime/beacon.py). They hold no election
against the node meanwhile, and wait longer for its replies. The message extends no lease, and replaces no
acknowledgement. Afterwards the node itself may have heard nobody for seconds, which says nothing about the
others.

All this patience ends after `limits.LONG_WORK_US`, or a busy cluster would never replace a dead leader. A
command waits no longer than `limits.COMMAND_US`, because its client gives up at last.

Each node also sends such a message when it connects, so that its peer knows that it will understand theirs.
The peer answers, because perhaps only the connection in this direction was lost. Peers of older releases say
nothing, and while there is one, scripts must be short. From level 8 on, there are none.
"""

from quoit.node.config import NodeConfig
from quoit.node.disk import Disk
from quoit.node.dispatcher import Dispatcher
from quoit.node.frames import Frame, encode_frame
from quoit.node.links import Links
from quoit.node.service import Service
from quoit.node.shards import Shards

__all__ = ["AWAY_US", "STILL_WORKING", "LongWork"]

_HELLO = b"?"
_ANSWER = b"!"
_LEVEL = 8
"""All nodes of a cluster with this level understand these messages. So scripts may be long although a peer
has only just connected and has not said anything yet."""
AWAY_US = 170_000
"""A node that has read nothing for longer than this calls `was_away`. An idle one wakes up every 120 ms."""


class LongWork(Service):
    """See the module's docstring. The messages are empty, except _HELLO, which wants an answer, and _ANSWER.
    These two do not ask for patience: a leader that has restarted says hello, but no longer leads.

    patient  the peers that understand them
    """

    number = 15

    def __init__(
        self, config: NodeConfig, links: Links, disk: Disk, shards: Shards, commands: Dispatcher
    ) -> None:
        self.config = config
        self.links = links
        self.disk = disk
        self.shards = shards
        self.commands = commands
        self.patient: set[int] = set()
        self._limit_scripts()

    def received(self, peer: int, payload: bytes, now_us: int) -> None:
        if not payload:
            for replica in self.shards.replicas.values():
                replica.works(peer, now_us)
            self.commands.forwarder.works(now_us)
        if peer not in self.patient:
            self.patient.add(peer)
            self._limit_scripts()
        if payload == _HELLO:
            # It has connected again, and no longer waits for replies to what it sent before.
            self.commands.give_up(peer)
            self._say(peer, _ANSWER)

    def _say(self, peer: int, payload: bytes) -> None:
        self.links.outgoing(peer).services.append((self.number, payload))

    def connection(self, peer: int, connected: bool, now_us: int) -> None:
        # Also if it was made: a last message may have come after the earlier one was lost, and the peer may
        # run an older release now.
        self.patient.discard(peer)
        if connected:
            self._say(peer, _HELLO)
        self._limit_scripts()

    def _limit_scripts(self) -> None:
        short = self.commands.level < _LEVEL and self.links.connected.keys() - self.patient
        config = self.config
        self.commands.scripts.run_us_max = (
            config.election_timeout_us // 2 if short else config.script_us_max
        )

    def was_away(self, lost_us: int, now_us: int, *, frozen: bool = False) -> None:
        """This node has read nothing for `lost_us`. Call this before anything else. If it was `frozen`,
        clients may have given up, so no command waits any longer."""
        for replica in self.shards.replicas.values():
            replica.core.was_away(lost_us, now_us)
            replica.receipts.forgetting.was_away(lost_us, now_us)
            if not frozen:
                replica.postpone(lost_us, now_us)
        if frozen:
            self.commands.give_up()
        else:
            self.commands.forwarder.postpone(lost_us, now_us)
        self.disk.postpone(lost_us, now_us)


STILL_WORKING = encode_frame(Frame(services=[(LongWork.number, b"")]))
