"""Transfers leaderships away: those that this node cannot serve, and those that belong to another node.

A shard's preferred leader is its first replica in the cluster's record, or its first voter if there is no
record. So the placement spreads the leaders, too. After a failure another node leads. When the preferred
node has been back for a while, it gets its shards back one at a time, because each transfer pauses writes
for a few milliseconds. If the record names a new preferred leader, that node gets the shard at once. A
node that is draining or being decommissioned transfers everything that it leads.

With `lead_zones`, the preferred leader is in one of these zones. A node outside of them that wins an election
transfers the shard within seconds to any voter there that keeps up.

A node whose disk is full serves no writes. As long as another one has room, it neither keeps nor gets a
leadership.
"""

from quoit.base import limits
from quoit.base.seams import Trace
from quoit.cluster.decide import preferred_leader
from quoit.cluster.founding import Founding
from quoit.cluster.record import ClusterRecord
from quoit.cluster.state import LIVE
from quoit.node.config import NodeConfig
from quoit.node.disk import Disk
from quoit.node.dispatcher import Dispatcher
from quoit.node.links import Links
from quoit.node.service import Service
from quoit.node.services.room import Room
from quoit.node.shards import Shards
from quoit.quorum.core import CANDIDATE
from quoit.shard.replica import Replica

__all__ = ["Leadership"]

_CHECK_US = 1_000_000
_LOST_FACTOR = 60
_FASTER = 3
"""A node whose log write hangs hands over only to nodes that are so many times as fast."""
_RETRY_US_MAX = 60_000_000
"""The longest wait between two offers to `Leadership.heirs`."""
_STEADY_US = 3_000_000
"""An offer to these heirs has succeeded when one of them has led for so long."""


class Leadership(Service):
    """The service that transfers leaderships.

    hangs      the disk hangs
    wanted     shard that this node leads or has led -> its preferred leader, and since when; 0 if it was so
               at the first check
    retries    shard -> when this node may offer it to its preferred leader again, and how long it waited. A
               node that fetches its data cannot take over, and each offer delays the shard's writes
    heirs      the nodes that should soon take over: all live ones if this node must not lead, otherwise those
               in `lead_zones`
    unproven   shard that was offered to an heir -> its term, and since when an heir may have led it
    chosen     shard -> when an operator last chose this node although it already led, and the index of the
               shard's members then. It counts only for that leadership
    held       shard that this node leads -> the index of the merge that it could not apply at the last check
    """

    def __init__(
        self,
        config: NodeConfig,
        links: Links,
        disk: Disk,
        shards: Shards,
        commands: Dispatcher,
        cluster: ClusterRecord,
        founding: Founding,
        room: Room,
        trace: Trace,
    ) -> None:
        self.config = config
        self.links = links
        self.disk = disk
        self.shards = shards
        self.commands = commands
        self.cluster = cluster
        self.founding = founding
        self.room = room
        shards.full = room.full
        self.trace = trace
        self.hangs = False
        self.wanted: dict[int, tuple[int, int]] = {}
        self.retries: dict[int, tuple[int, int]] = {}
        self.heirs: frozenset[int] = frozenset()
        self.unproven: dict[int, tuple[int, int]] = {}
        self.chosen: dict[int, tuple[int, int]] = {}
        self.held: dict[int, int] = {}
        self.next_check_us = 0

    def connection(self, peer: int, connected: bool, now_us: int) -> None:
        """If this node is a shard's preferred leader, campaign as soon as a peer can vote for it. If the peer
        is, give it a new chance."""
        if connected:
            self._campaign(now_us)
            for shard, (preferred, _) in self.wanted.items():
                if preferred == peer:
                    self._forget_failures(shard)

    def keep(self, replica: Replica, now_us: int) -> None:
        """An operator has chosen this node, which already leads. Keep the shard as if it had just been
        handed over."""
        self.chosen[replica.id] = (now_us, replica.state.config_index)

    def replica_changed(self, shard: int, now_us: int) -> None:
        if shard not in self.shards.serving:
            self.chosen.pop(shard, None)

    def _campaign(self, now_us: int, *, anew: bool = True) -> None:
        for replica in self.shards.replicas.values():
            if replica.core.role == CANDIDATE and not anew:
                continue
            if self.preferred(replica) == self.config.node_id:
                replica.core.campaign_soon(now_us + self.config.tick_us)

    def tick(self, now_us: int) -> None:
        self._watch_disk(now_us)
        if not self.shards.stopping:
            self._give_back(now_us)
        elif now_us >= self.next_check_us:
            self._leave(now_us)

    def _leave(self, now_us: int) -> None:
        """Transfer what a stopping node still leads, because nobody took over or because it got the shard
        later. Otherwise the others would wait for an election time-out after its end."""
        # Each attempt holds up the shard's writes, so they go on for a while after one that has failed.
        self.next_check_us = now_us + _CHECK_US
        if not any(replica.core.transfer_to for replica in self.shards.serving.values()):
            self.shards.hand_over(now_us)

    def _watch_disk(self, now_us: int) -> None:
        """React to a disk that hangs or is full.

        A node whose log write hangs still sends heartbeats, so it stays leader although it cannot
        acknowledge anything. It transfers its leaderships and does not campaign until the disk answers. A
        node with a full disk transfers its leaderships to nodes with room. `_give_back` does this, repeatedly
        if nobody takes over.
        """
        hangs = self.disk.writing_us(now_us) > self.config.disk_hang_us
        if hangs != self.hangs:
            self.hangs = hangs
            self.trace("disk_hangs" if hangs else "disk_answers")
            self.next_check_us = 0
        suspended = hangs or bool(self.founding.missing)
        if suspended != self.shards.suspended:
            self.shards.suspend(suspended=suspended)
            if not suspended:
                # A candidate's requests for votes have waited for the disk, and leave only now.
                self._campaign(now_us, anew=False)
        self.disk.look_for_room(self.shards.replicas, now_us)
        has_room = self.disk.space.has_room
        self.commands.can_delete = self.disk.space.can_delete
        self.commands.can_renew = self.disk.space.can_renew
        if has_room != self.commands.has_room:
            self.commands.has_room = has_room
            self.trace("disk_has_room" if has_room else "disk_full")
            if has_room:
                for replica in self.shards.replicas.values():
                    replica.core.regains_room()
            else:
                # The next flush may be far away, because there are no new writes.
                self.disk.shorten_log(self.shards.replicas)
            self.next_check_us = 0

    def _give_back(self, now_us: int) -> None:
        """Transfer one leadership to its preferred node if that has been connected for long enough, or
        all of them if this node must not lead."""
        if now_us < self.next_check_us:
            return
        self.next_check_us = now_us + _CHECK_US
        state = self.cluster.state
        own = state.node(self.config.node_id)
        leaves = own is not None and own.state != LIVE
        heirs = self.shards.favoured = state.in_lead_zones
        if leaves:
            heirs = frozenset(node.id for node in state.nodes if node.state == LIVE)
        if heirs != self.heirs:
            self.heirs = heirs
            self.retries, self.unproven = {}, {}
        if self.hangs:
            # Nodes with equally slow disks would pass leaderships around. But what a quiet shard knows of its
            # followers may be outdated, so in the end any of them will do.
            writing_us = self.disk.writing_us(now_us)
            within_us = writing_us // _FASTER if writing_us < limits.LONG_WORK_US else 0
            # A full node would refuse writes, and pass the shard back as soon as this disk has answered.
            needs_room = bool(within_us and self.room.full) and self.commands.has_room
            self.shards.hand_over(now_us, needs_room=needs_room, within_us=within_us)
            if writing_us >= limits.LONG_WORK_US:
                self._give_up_new_leaderships(now_us)
        elif not self.commands.has_room:
            # Two full nodes would pass leaderships to each other for ever.
            self.shards.hand_over(now_us, needs_room=True)
        self._give_up_held(now_us)
        self._forget_offers(now_us)
        self._follow_preferences(now_us)
        for replica in self.shards.serving.values():
            preferred, _ = self.wanted[replica.id]
            if leaves:
                self._give_away(replica, now_us)
            elif heir := self._heir_in_lead_zones(replica, now_us):
                self._offer(replica, heir, _CHECK_US, now_us)
            elif self._belongs_elsewhere(replica, preferred, now_us):
                self._offer(replica, preferred, self.config.give_back_after_us, now_us)
                return

    def _follow_preferences(self, now_us: int) -> None:
        """Bring `wanted` up to date, also for the shards that this node no longer leads. When it leads one of
        them again, it can then tell an old change of the record from one that has just happened."""
        before, self.wanted = self.wanted, {}
        for shard, replica in self.shards.replicas.items():
            if shard in before or shard in self.shards.serving:
                preferred = self.preferred(replica)
                known, since_us = before.get(shard, (preferred, 0))
                self.wanted[shard] = (preferred, since_us if known == preferred else now_us)
                if known != preferred:
                    self._forget_failures(shard)

    def _forget_failures(self, shard: int) -> None:
        """The preferred leader has changed or reconnected, so earlier offers say nothing about the next one.
        The wait for an heir has a limit and stays, because a far node may reconnect often."""
        if shard not in self.unproven:
            self.retries.pop(shard, None)

    def _give_up_new_leaderships(self, now_us: int) -> None:
        """Transfer the shards whose first entry waits for this node's disk. A follower may reach a majority
        that this node does not reach, but elects nobody while it gets heartbeats. Only followers that have
        stored the entry count, or equally slow nodes would pass a shard around and never serve it."""
        for replica in self.shards.replicas.values():
            core = replica.core
            if core.is_leader and not core.can_serve() and not core.transfer_to:
                faster = [
                    one for one in core.members.voters if core.reached(one) == core.last_index
                ]
                if able := self.shards.successors(replica, now_us, faster):
                    core.transfer(core.most_advanced(able), now_us)

    def _give_up_held(self, now_us: int) -> None:
        """Transfer the shards that have waited since the last check to apply a merge. This node's replica of
        the giver may need a leader that it never gets. A follower takes over only if it has applied the
        merge, so the shard is not passed around."""
        before, self.held = self.held, {}
        for shard, replica in self.shards.replicas.items():
            core = replica.core
            if replica.held and core.is_leader:
                self.held[shard] = replica.held[0].index
                if before.get(shard) == self.held[shard] and not core.transfer_to:
                    if able := self.shards.successors(replica, now_us):
                        core.transfer(core.most_advanced(able), now_us)

    def _forget_offers(self, now_us: int) -> None:
        """Forget the offers of shards that this node no longer leads. An offer to an heir counts until one
        of them leads steadily, because a far or slow one may depose this node and then fail."""
        shards = self.shards
        for shard, (term, since_us) in list(self.unproven.items()):
            replica = shards.replicas.get(shard)
            if replica is None:
                del self.unproven[shard]
            elif replica.core.leader not in self.heirs or replica.core.term != term:
                self.unproven[shard] = (replica.core.term, now_us)
            elif now_us - since_us >= _STEADY_US:
                del self.unproven[shard]
        self.retries = {
            shard: retry
            for shard, retry in self.retries.items()
            if shard in shards.serving or shard in self.unproven
        }

    def _offer(
        self, replica: Replica, to: int, first_wait_us: int, now_us: int, event: str = "give_back"
    ) -> None:
        """Transfer the leadership. If that fails, each further offer waits twice as long."""
        wait_us = 2 * self.retries.get(replica.id, (0, first_wait_us))[1]
        if to in self.heirs:
            wait_us = min(wait_us, _RETRY_US_MAX)
            self.unproven[replica.id] = (replica.core.term, now_us)
        else:
            self.unproven.pop(replica.id, None)
        self.retries[replica.id] = (now_us + wait_us, wait_us)
        self.trace(event, shard=replica.id, to=to)
        replica.core.transfer(to, now_us)

    def _heir_in_lead_zones(self, replica: Replica, now_us: int) -> int:
        """The voter in `lead_zones` that should take over now because this node is outside of them, or 0."""
        core, state = replica.core, self.cluster.state
        favoured = state.in_lead_zones
        if (
            not favoured
            or self.config.node_id in favoured
            or not core.is_leader
            or core.transfer_to
        ):
            return 0
        # The previous leader may be about to stop.
        settled_us = self.shards.since.get(replica.id, 0) + _CHECK_US
        if now_us < max(settled_us, self.retries.get(replica.id, (0, 0))[0]):
            return 0
        able = self.shards.successors(replica, now_us, favoured, needs_room=True)
        return preferred_leader(state, replica.id, core.members, set(able)) if able else 0

    def preferred(self, replica: Replica) -> int:
        """The node that should lead the shard, even if it is unreachable now."""
        members = replica.core.members
        state = self.cluster.state
        if not state.nodes:
            return members.voters[0]
        return preferred_leader(state, replica.id, members, set(members.voters))

    def _give_away(self, replica: Replica, now_us: int) -> None:
        """Transfer the leadership to the best live node that keeps up, because this node must not lead."""
        core, record = replica.core, self.cluster.state
        if not core.is_leader or core.transfer_to:
            return
        if now_us < self.retries.get(replica.id, (0, 0))[0]:
            return
        has_extra = len(core.members.voters) > record.settings.replication_factor
        if has_extra and now_us < self.shards.since.get(replica.id, 0) + _CHECK_US:
            return  # The request for the last step of a move may be on its way.
        # A full node would pass the shard back to one that has room.
        able = self.shards.successors(
            replica, now_us, self.heirs, needs_room=self.commands.has_room
        )
        if not able:
            return
        successor = preferred_leader(record, replica.id, core.members, set(able))
        self._offer(replica, successor, _CHECK_US // 2, now_us, "give_away")

    def _belongs_elsewhere(self, replica: Replica, preferred: int, now_us: int) -> bool:
        """Whether the preferred leader should take over now."""
        core = replica.core
        connected_since = self.links.connected.get(preferred)
        if connected_since is None or not core.is_leader or core.transfer_to:
            return False
        if not self.shards.successors(replica, now_us, (preferred,), needs_room=True):
            return False
        if any(peer not in core.members.observers for peer in replica.pending_snapshots):
            return False  # Another leader would have to begin these copies anew.
        if now_us < self.retries.get(replica.id, (0, 0))[0]:
            return False
        chosen_us, chosen_index = self.chosen.get(replica.id, (0, -1))
        since_us = max(chosen_us, self.shards.since.get(replica.id, 0))
        if self.wanted[replica.id][1] > since_us:
            return True  # the record changed since this node began to lead, or was chosen
        wait_us = self.config.give_back_after_us
        # A node whose replica moves away passes the leadership to the new replica, which then removes it.
        index = replica.state.config_index
        has_moved = index != chosen_index and core.term_at(index) == core.term
        # When nodes start together, chance decides the first election.
        is_first = core.first_led_term == core.term and replica.id not in self.chosen
        if connected_since < since_us and not (has_moved or is_first):
            # The preferred node was connected when this node took over, so it may have had a reason to give
            # the leadership away. Wait much longer.
            wait_us *= _LOST_FACTOR
        begun = max(connected_since, since_us)
        return now_us - begun >= wait_us
