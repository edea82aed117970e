"""Each leader announces itself and the members of its shard.

Nodes without a replica learn from this where to send commands, and all nodes learn what to tell clients and
users. Replicas are created and removed because of announcements (shards.py), so leaders repeat them. They
announce only members that are committed and applied. They also name the voters that are behind, so that every
node can tell an operator whether another one may stop.
"""

from collections.abc import Container, Iterable

import msgspec

from quoit.base.seams import Clock
from quoit.node.dispatcher import Dispatcher
from quoit.node.links import Links
from quoit.node.service import Service, reader
from quoit.node.shards import Shards
from quoit.placement.shard_map import ShardRange
from quoit.quorum.agreement import CONFIG, EMPTY, Agreement
from quoit.quorum.majority import quorum_size
from quoit.quorum.members import Members, decode_members
from quoit.shard.replica import Replica

__all__ = ["Announcements", "Leading"]

_EVERY_US = 100_000
_EVERY_SHARD_US = 1_000
"""Leaders repeat their announcements ten times a second. With more than a hundred shards they take longer,
so that no node has to read more than a thousand a second."""
_SILENT_TIMES = 10
"""A leader that has left out so many repetitions no longer leads."""
_SETTLED_US = 5_000_000
"""This long after a change or a new connection, all who had to hear of the shard have heard of it. From then
on, voters that answer get no announcements, because they know the leader and the members from the log. One
that does not may have no replica, because another shard there still had the slots."""
_SETTLED_TIMES = 5
"""The others then get only one repetition in so many. It must be well below _SILENT_TIMES, also that of
older releases."""
_BEHIND_US = 2_000_000
"""A voter is behind if it takes longer than this to store the committed entries and the next one."""
_STUCK_US = 2 * _BEHIND_US
"""How long a leader may take for its first commit. A voter that merely lags has been named by then."""
_NEWS_TIMES = 3
"""When a voter falls behind or catches up, so many of the regular repetitions go to all peers."""


class Leading(msgspec.Struct, frozen=True, array_like=True):
    """The sender leads the shard. The entry at config_index set these members and is committed. Members
    without a replica create one, and other nodes remove theirs."""

    shard: int
    term: int
    config_index: int
    members: Members
    slot_low: int
    slot_high: int
    epoch: int
    """When the shard got these slots (shard/state.py)."""
    behind: tuple[int, ...] = ()
    """The voters that are known not to keep up. With write-all, a learner counts as one while the entry that
    promotes it is open. Older releases neither send nor read this."""


_read = reader(Leading)


class _Pace:
    """Which voters keep up with one leadership. The leader looks once for each repetition.

    `Agreement.keeps_up` alone would not do. It changes with each burst of writes, and it stays true of a
    voter that has stopped a few entries before the end. So each voter gets the commit index as its goal, and
    a new goal when it is there. The goal includes the first entry that waits for its quorum, because voters
    that have no room for it may have all that is committed. Patience is counted in looks, so that a leader
    that was frozen blames nobody.

    term    the term of the leadership
    behind  the voters that were disconnected or late, and have not caught up since; at first those that the
            previous leader named
    goals   connected voter -> the index that it must reach, and how many looks have found it short of that
    news    how many more repetitions go to all peers, because `behind` has changed
    is_calm  whether the last look found all voters at their goals, and nothing new
    """

    def __init__(self, term: int, behind: tuple[int, ...]) -> None:
        self.term = term
        self.behind = behind
        self.goals: dict[int, tuple[int, int]] = {}
        self.news = 0
        self.is_calm = False

    def look(
        self,
        core: Agreement,
        voters: Iterable[int],
        connected: Container[int],
        patience: int,
        now_us: int,
    ) -> None:
        """Judge each voter. One that has not reached its goal after `patience` looks is late."""
        behind, goals = [], {}
        next_goal = min(core.commit_index + 1, core.last_index)
        for peer in voters:
            if peer == core.leader:
                continue
            if peer not in connected:
                behind.append(peer)
                continue
            goal, looks = self.goals.get(peer, (next_goal, 0))
            if core.reached(peer) >= goal and core.hears((peer,), now_us):
                goals[peer] = (next_goal, 0)
                # To count again, a voter must be well within the limit. Otherwise the answer would flap.
                counts = peer not in self.behind or core.keeps_up(peer) or looks < patience // 2
            else:
                goals[peer] = (goal, looks + 1)
                counts = peer not in self.behind and looks < patience
            if not counts:
                behind.append(peer)
        self.goals = goals
        self.news = _NEWS_TIMES if tuple(behind) != self.behind else max(0, self.news - 1)
        self.behind = tuple(behind)
        self.is_calm = not (self.news or behind or any(looks for _, looks in goals.values()))


class Announcements(Service):
    """first       shard -> its members when the cluster was created
    known       shard -> the newest announcement
    heard_us    shard -> when that announcement was last repeated
    changed_us  shard -> when this node's replica last changed (Service.replica_changed)
    behind      shard -> the voters that are behind, according to its latest leader, which may be this node
    paces       shard that this node leads -> how its voters keep up
    opening     shard -> since when this node's replica has a leader, but no proof that it has served
    repeated    how often this node has repeated its announcements
    """

    number = 2

    def __init__(self, clock: Clock, links: Links, shards: Shards, commands: Dispatcher) -> None:
        self.clock = clock
        self.links = links
        self.shards = shards
        self.commands = commands
        self.first = {shard.id: Members(tuple(shard.replicas)) for shard in shards.first}
        self.known: dict[int, Leading] = {}
        self.heard_us: dict[int, int] = {}
        self.changed_us: dict[int, int] = {}
        self.behind: dict[int, tuple[int, ...]] = {}
        self.paces: dict[int, _Pace] = {}
        self.opening: dict[int, int] = {}
        self.next_us = 0
        self.repeated = 0

    def members_of(self, shard: int) -> Members:
        """The shard's members as far as this node knows."""
        replica = self.shards.replicas.get(shard)
        known = self.known.get(shard)
        if replica is not None:
            own = replica.core.members
            if known is None or replica.core.is_leader:
                return own
            if known.config_index <= replica.state.config_index:
                return own
        return known.members if known is not None else self.first.get(shard, Members(()))

    def behind_in(self, shard: int) -> tuple[int, ...]:
        """The voters that do not keep up, as far as the shard's latest leader has said."""
        return self.behind.get(shard, ())

    def is_stuck(self, shard: int) -> bool:
        """Whether the shard's leader has long been unable to commit its first entry. Only write-all leaders
        and those of new shards say which voters hold them up before that."""
        since_us = self.opening.get(shard)
        if since_us is None or self.clock.now_us() - since_us < _STUCK_US:
            return False
        replica = self.shards.replicas.get(shard)
        return replica is not None and self._is_opening(replica) and not self._has_served(replica)

    def is_self_elected(self, shard: int) -> bool:
        """Whether the shard's leader has committed nothing, and seems to be cut off with this node. With
        write-all, such a one steps down and elects itself again, long before it would count as stuck."""
        replica, links = self.shards.replicas.get(shard), self.links
        if self.shards.config.quorum != "all" or replica is None or not self._is_opening(replica):
            return False
        if links.own in replica.core.members.learners and self._has_served(replica):
            return False  # It has no committed entry only because its copy has not ended.
        voters = replica.core.members.voters
        heard = {links.own, *links.connected} - links.silent
        is_minority = len(heard.intersection(voters)) < quorum_size(len(voters))
        return is_minority or replica.core.is_unconfirmed

    def _has_served(self, replica: Replica) -> bool:
        """Whether an announcement proves that the replica's leader has committed an entry. Only write-all
        leaders and those of new shards announce themselves before that. A learner or observer accepts any
        announcement, because nobody tells it when it is behind, and write-all leaders tell only voters."""
        known = self.known.get(replica.id)
        if known is None or known.term != replica.core.term:
            return False
        if self.links.own not in known.members.voters:
            return True
        return self.shards.config.quorum != "all" and bool(known.config_index or not known.epoch)

    def _is_opening(self, replica: Replica) -> bool:
        """Whether this member knows a leader, but no committed entry of that leader's term."""
        core = replica.core
        if replica.was_serving or not core.leader or self.links.own not in core.members.everyone:
            return False
        return core.term_at(core.commit_index) not in (core.term, None)

    def is_silent(self, shard: int) -> bool:
        """Whether no leader of the shard has announced itself lately. This is only meaningful on a node
        that does not vote, because voters normally get no announcements."""
        heard = self.heard_us.get(shard)
        return heard is None or self.clock.now_us() - heard > _SILENT_TIMES * self._every_us

    @property
    def _every_us(self) -> int:
        return max(_EVERY_US, _EVERY_SHARD_US * len(self.shards.router.all_shards))

    # Sending announcements

    def replica_changed(self, shard: int, now_us: int) -> None:
        """If this node leads the shard, announce the change to all peers at once."""
        replica = self.shards.replicas.get(shard)
        if replica is not None:
            self.changed_us[shard] = now_us
            if shard in self.paces:
                self.paces[shard].is_calm = False  # It may have other voters now.
            if replica.was_serving:
                self._announce(replica, list(self.links.connected))

    def connection(self, peer: int, connected: bool, now_us: int) -> None:
        """Announce this node's leaderships soon to a new peer."""
        if connected:
            self.next_us = 0

    @property
    def may_rest(self) -> bool:
        """Only if there is nothing to repeat, and no voter is late. Peers count on the pace."""
        if self.opening:
            return False
        connected = self.links.connected
        settled_us = self.clock.now_us() - _SETTLED_US
        connected_us = max(connected.values(), default=0)
        for shard, pace in self.paces.items():
            # Only voters have goals.
            if not pace.is_calm or len(pace.goals) < len(connected):
                return False
            if max(self.changed_us.get(shard, 0), connected_us) > settled_us:
                return False
        return True

    def tick(self, now_us: int) -> None:
        """Repeat the announcements to the peers that may need them."""
        if now_us < self.next_us:
            return
        self.next_us = now_us + self._every_us
        self.repeated += 1
        connected = self.links.connected
        new = [peer for peer, since in connected.items() if now_us - since < _SETTLED_US]
        self.opening = {
            shard: self.opening.get(shard, now_us)
            for shard, replica in self.shards.replicas.items()
            if self._is_opening(replica) and not self._has_served(replica)
        }
        led = self._led()
        waiting = self._waiting_for_all(set(led))
        self.paces = {replica.id: self._look(replica, now_us) for replica in led + waiting}
        for replica in led:
            changed = now_us - self.changed_us.get(replica.id, 0) < _SETTLED_US
            if changed or self.paces[replica.id].news:
                to = list(connected)
            elif self.repeated % _SETTLED_TIMES == 0:
                core = replica.core
                voters = [peer for peer in core.members.voters if core.hears((peer,), now_us)]
                to = [peer for peer in connected if peer not in voters or peer in new]
            else:
                to = new
            self._announce(replica, to)
        for replica in waiting:
            self._tell_voters(replica, now_us)

    def _waiting_for_all(self, led: Container[Replica]) -> list[Replica]:
        """The write-all leaders that are not among `led`, but know their members. These are current unless a
        change is open, because none is chosen without the leader."""
        if self.shards.config.quorum != "all":
            return []
        return [
            replica
            for replica in self.shards.replicas.values()
            if replica not in led and replica.core.takes_proposals() and replica.core.has_applied
        ]

    def _tell_voters(self, replica: Replica, now_us: int) -> None:
        """A write-all leader cannot serve while a voter has no replica, and only an announcement creates
        one. The voters that answer go on reading, and need to hear only who holds up the writes."""
        core, pace = replica.core, self.paces[replica.id]
        voters = [peer for peer in core.members.voters if peer in self.links.connected]
        if not (pace.behind or pace.news):
            voters = [one for one in voters if not core.hears((one,), now_us)]
        self._announce(replica, voters)

    def _look(self, replica: Replica, now_us: int) -> _Pace:
        """Find out which voters of a shard that this node leads are behind."""
        pace = self.paces.get(replica.id)
        if pace is None or pace.term != replica.core.term:
            pace = _Pace(replica.core.term, self.behind_in(replica.id))
        if not pace.is_calm or replica.core.silent is None:
            patience = max(2, _BEHIND_US // self._every_us)
            if replica.core.is_unconfirmed:
                # It has waited in vain before, and will step down too soon to name anybody.
                patience = 0
            voters = (*replica.core.members.voters, *self._being_promoted(replica))
            pace.look(replica.core, voters, self.links.connected, patience, now_us)
        # Even without news, because a late announcement of an earlier leader may have replaced it.
        self.behind[replica.id] = pace.behind
        return pace

    def _being_promoted(self, replica: Replica) -> list[int]:
        """With write-all, the learners that an open change makes voters. They have to accept it, so the shard
        stores no write without them."""
        core = replica.core
        if (
            self.shards.config.quorum != "all"
            or not core.members.learners
            or core.takes_proposals()
        ):
            return []
        # Only empty entries can follow an open change.
        for index in range(core.last_index, core.commit_index, -1):
            (entry,) = core.entries_between(index, index + 1, 0)
            if entry.kind == CONFIG:
                voters = decode_members(entry.data).voters
                return [node for node in core.members.learners if node in voters]
            if entry.kind != EMPTY:
                break
        return []

    def _led(self) -> list[Replica]:
        """The shards to announce. The first members of a new shard were agreed on by the shard from which it
        was split. With write-all, a node that missed the split must hear of them before this node can commit
        anything."""
        return [
            replica
            for replica in self.shards.replicas.values()
            # Between turns, `was_serving` may still be true of a replica that has just stepped down. It would
            # name the term of its successor.
            if replica.core.is_leader
            and (replica.was_serving or (replica.state.epoch and not replica.state.config_index))
        ]

    def _announce(self, replica: Replica, peers: list[int]) -> None:
        members = replica.state.members
        if not peers or members is None or not replica.core.members_durable:
            return
        if self.is_self_elected(replica.id):
            # Observers and nodes without a replica would prefer its higher ballot to that of a leader that
            # still serves.
            peers = [peer for peer in peers if peer in members.voters + members.learners]
        state = replica.state
        leading = Leading(
            replica.id,
            replica.core.term,
            state.config_index,
            members,
            state.slot_low,
            state.slot_high,
            state.epoch,
            self.behind_in(replica.id),
        )
        for peer in peers:
            self.links.send(peer, self.number, leading)

    # Receiving announcements

    def _is_outdated(self, leading: Leading) -> bool:
        """Whether the known announcement is newer. With write-all, its sender may have elected itself alone
        and then forgotten its ballot, which the leader would never reach."""
        shard = leading.shard
        known = self.known.get(shard)
        if known is None or (leading.term, leading.config_index) >= (
            known.term, known.config_index,
        ):  # fmt: skip
            return False
        if self.shards.config.quorum != "all" or leading.config_index < known.config_index:
            return True
        if leading.config_index > known.config_index:
            return False
        replica = self.shards.replicas.get(shard)
        # The replica may have begun after the known announcement, and never have heard of its ballot.
        if replica is not None and leading.term >= replica.core.term:
            return False
        # Only a voter's higher ballot deposes the sender while another voter is away.
        votes = replica is not None and self.links.own in leading.members.voters
        return votes or not self.is_silent(shard)

    def received(self, peer: int, payload: bytes, now_us: int) -> None:
        """`peer` leads a shard. Ignore delayed announcements of an earlier leader."""
        leading: Leading = _read(payload)
        shard = leading.shard
        if self._is_outdated(leading):
            return
        if self.shards.router.learn(shard, leading.slot_low, leading.slot_high, leading.epoch):
            self.commands.slots_moved(None)
        self.known[shard] = leading
        self.heard_us[shard] = now_us
        self.behind[shard] = leading.behind
        self.commands.leader_announced(shard, peer, now_us)
        place = ShardRange(shard, leading.slot_low, leading.slot_high, leading.members.voters)
        self.shards.members_announced(
            place, leading.epoch, leading.term, leading.config_index, leading.members
        )
