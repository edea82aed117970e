"""Changes the slots of a shard that this node leads: splits it (shard/splitting.py), or merges it with its
neighbour (shard/merging.py).

    count    count the keys of each slot, while commands go on (counting.py)
    flush    let all members write their engines' buffers to disk. A half takes part in elections only after a
             flush, which is short if there was one just before
    probe    with write-all, wait until all voters have stored an entry (shard/chores.py)
    lock     wait until no batch, lock, intent or change of members is left, and let nothing new begin
    propose  the entry. When it is applied, commands go on, some of them at the child

Only the last two pause the shard, for about the time of one write. A merge consists of two such changes,
one in each shard, and neither counts nor flushes. merges.py has what lies between them."""

from functools import partial

import msgspec

from quoit.base.seams import Clock, Trace
from quoit.base.slots import META_SHARD
from quoit.node.disk import Disk
from quoit.node.dispatcher import Dispatcher
from quoit.node.links import Links
from quoit.node.service import Service, reader
from quoit.node.services.announcements import Announcements
from quoit.node.services.counting import Counting
from quoit.node.services.merges import Merges, Offer, pause_after
from quoit.node.services.participant import run_step
from quoit.node.shards import Shards
from quoit.quorum.agreement import GIVE, SPLIT, TAKE
from quoit.quorum.members import quorums
from quoit.shard.chores import begin_chore
from quoit.shard.intents import LEND, Id, Lend
from quoit.shard.merging import Take, encode_take
from quoit.shard.replica import Replica
from quoit.shard.retiming import retimed
from quoit.shard.splitting import Split, encode_split

__all__ = ["Splitting"]

_LOCK_US = 300_000
"""If the shard cannot be locked in this time, its commands go on, and it is tried again after `_PAUSE_US`."""
_LOCK_US_MAX = 1_200_000
"""Each further attempt may take twice as long, up to this. The batches and transactions that began before the
lock need several round trips, and these are long between far sites."""
_PAUSE_US = 1_000_000
_REREAD_RECORD_US = 20
"""While its taker is not ready, a merge waits at least this long per record before it reads its shard again.
That is usually over ten times as long as the reading takes."""

_FLUSH_US = 3_000_000
"""How long to wait for the members' flushes. If they lack room, they are asked again this often."""
_SILENT_US = 1_000_000
"""A voter that has sent nothing for this long may be frozen or cut off, although it keeps its connection."""

COUNTING, FLUSHING, PROBING, LOCKING, PROPOSED = range(5)


class FlushRequest(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """Asks a member of the shard to flush its engine, because the shard is about to split."""

    shard: int
    child: int


class Flushed(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """The answer to `FlushRequest`."""

    shard: int
    child: int


_read = reader(FlushRequest | Flushed | Offer)


class Running(msgspec.Struct):
    """A change of slots that this node carries out.

    kind      SPLIT, GIVE or TAKE
    at        for SPLIT, the child's first slot, or 0 for the one that halves the data
    child     for SPLIT, the child; for GIVE, the shard that gets the slots
    take      for TAKE, what the shard gets
    epoch     that of the shard's slots before the split (shard/state.py)
    term      the term in which this node leads the shard
    since_us  when the phase began, or flushes were last requested; counting does not end before this time
    committed  the commit index when the flushes were first requested
    unflushed voters that have not reported a flush, including those that are away
    lacks_room  whether the split waits without a time limit, because too many voters are full, behind or away
    lock      the request for the shard's lock
    is_locked  whether that request was granted, and everything that ran before it is applied
    lock_us   how long the current or next attempt to lock the shard may take
    """

    at: int
    child: int
    epoch: int
    term: int
    since_us: int
    kind: int = SPLIT
    take: Take | None = None
    phase: int = COUNTING
    committed: int = 0
    unflushed: set[int] = msgspec.field(default_factory=set)
    lacks_room: bool = False
    lock: Id = (0, 0, 0)
    is_locked: bool = False
    lock_us: int = _LOCK_US


class Splitting(Service):
    """splits  shard -> the split that is under way
    next_lock  the number of the next request for a lock
    unanswered  the requests that wait for this node's flush, with their senders
    reread_us  shard -> when to look again whether it can merge, after its taker was not ready
    refusals  shard -> (term, index) of the latest entry that was proposed because it is too large
    """

    number = 12

    def __init__(
        self,
        clock: Clock,
        links: Links,
        disk: Disk,
        shards: Shards,
        commands: Dispatcher,
        announcements: Announcements,
        trace: Trace,
    ) -> None:
        self.clock = clock
        self.links = links
        self.disk = disk
        self.shards = shards
        self.commands = commands
        self.trace = trace
        self.splits: dict[int, Running] = {}
        # Numbers of transactions are smaller.
        self.next_lock = 1 << 62
        self.merges = Merges(clock, links, disk, shards, commands, announcements, self.number)
        self.counting = Counting(clock)
        self.unanswered: set[tuple[int, FlushRequest]] = set()
        self.reread_us: dict[int, int] = {}
        self.refusals: dict[int, tuple[int, int]] = {}

    def begin(self, shard: int, at: int, child: int, epoch: int) -> str:
        """Split a shard that this node leads and whose slots have this epoch. Returns why that is not
        possible, or ""."""
        replica = self.shards.serving.get(shard)
        if replica is None or shard == META_SHARD:
            return "this node does not lead the shard"
        if shard in self.splits:
            return ""
        state = replica.state
        if state.epoch != epoch:
            return "the shard's slots have changed"
        if state.slot_low == state.slot_high:
            return "the shard has only one slot"
        if at and not state.slot_low < at <= state.slot_high:
            return f"slot {at} is not inside the shard, which has {state.slot_low} to {state.slot_high}"
        self.splits[shard] = Running(at, child, epoch, replica.core.term, 0)
        self.trace("split_begins", shard=shard, child=child)
        return ""

    def give(self, shard: int, taker: int, epoch: int) -> str:
        """Let a shard that this node leads, and whose slots have this epoch, give them to its neighbour.
        Returns why that will never be possible, or ""."""
        replica = self.shards.serving.get(shard)
        if replica is None or shard in self.splits or replica.state.given is not None:
            return ""
        if replica.state.epoch > epoch:
            return f"shard {shard} has too much data, or its slots have changed"
        if not self.disk.space.has_room:
            return ""  # All data of the shard go into one entry of the taker's log.
        if not replica.core.takes_proposals():
            return ""  # The leader could neither give nor refuse after it has read the shard.
        now_us = self.clock.now_us()
        if self._is_refusing(replica) or now_us < self.reread_us.get(shard, 0):
            return ""  # The request comes again sooner than this node can read a large shard.
        if replica.state.epoch < epoch or (take := self.merges.estate(replica)) is None:
            # A late request must not find a smaller shard and merge it after all. So change the epoch
            # first, and refuse then. A lower epoch is no reason to refuse, because this node may be deposed,
            # and its successor may give the slots. If it does lead, the epoch catches up.
            begin_chore(replica, partial(self._refuse_merge, replica, epoch))
        elif self.merges.could_take(taker, replica):
            self.splits[shard] = Running(0, taker, epoch, replica.core.term, 0, GIVE)
            self.trace("merge_begins", shard=shard, taker=taker)
        else:
            self.reread_us = {one: us for one, us in self.reread_us.items() if now_us < us}
            pause_us = pause_after(self.clock.now_us() - now_us)
            self.reread_us[shard] = now_us + max(pause_us, _REREAD_RECORD_US * len(take.records))
        return ""

    def _is_refusing(self, replica: Replica) -> bool:
        """Whether `_refuse_merge` already waits for the voters of a write-all shard, or its entry does."""
        term, index = self.refusals.get(replica.id, (0, 0))
        if term == replica.core.term and replica.state.applied_index < index:
            return True
        runs = [chore.run for chore in replica.chores]
        return any(isinstance(run, partial) and run.func == self._refuse_merge for run in runs)

    def _refuse_merge(self, replica: Replica, epoch: int) -> None:
        """Propose the entry that only changes the epoch, unless the shard has become fit to merge."""
        if replica.id in self.splits or not replica.core.takes_proposals():
            return
        is_behind = replica.state.epoch < epoch
        if not is_behind and self.merges.estate(replica) is not None:
            return
        if not self.merges.forgets_receipts(replica):
            self.trace("merge_refused", shard=replica.id)
            replica.core.propose(b"%d" % replica.id, self.clock.now_us(), GIVE)
        if not is_behind:
            serving = self.shards.serving
            self.refusals = {one: at for one, at in self.refusals.items() if one in serving}
            self.refusals[replica.id] = replica.core.term, replica.core.last_index

    def _take(self, offer: Offer) -> None:
        replica = self.shards.serving.get(offer.taker)
        if replica is None or offer.taker in self.splits or offer.take.giver in replica.state.taken:
            return
        if replica.state.slot_high + 1 != offer.take.slot_low:
            return
        # On a full disk, the entry would take the room that is left for deletions, or stop the node.
        if self.disk.space.fits_merge(len(encode_take(offer.take))):
            self.splits[offer.taker] = Running(
                0, 0, replica.state.epoch, replica.core.term, 0, TAKE, offer.take
            )

    @property
    def in_a_hurry(self) -> bool:
        """Each tick counts some keys, or looks whether the next step is possible. A wait for room can take
        days, so it does not count."""
        if not self.splits:
            return bool(self.counting.counts)
        return bool(self.counting.counts) or not all(one.lacks_room for one in self.splits.values())

    def tick(self, now_us: int) -> None:
        self.merges.offer(now_us)
        self.counting.tick(self.shards.serving.values(), self._will_split)
        wait_us = self.commands.outcome_wait_us
        for shard, split in list(self.splits.items()):
            replica = self.shards.serving.get(shard)
            if (
                replica is None
                or replica.core.term != split.term
                or replica.state.epoch != split.epoch
            ):
                del self.splits[shard]
                if replica is not None:
                    # Another entry may have changed the epoch while this change still waited for its turn.
                    replica.census = None
                    self._unlock(replica, split)
            elif split.phase == COUNTING and split.kind == SPLIT:
                self._count(replica, split, now_us)
            elif split.phase == COUNTING:
                if now_us >= split.since_us and self._may_merge(replica, split):
                    self._probe(replica, split)
            elif split.phase == FLUSHING:
                self._await_flushes(replica, split, now_us)
            elif split.phase == LOCKING:
                self._propose(replica, split, now_us)
            elif split.phase == PROPOSED and now_us >= split.since_us + wait_us:
                # Too few members answer, and what waits for this entry must not wait for ever.
                replica.refuse_queue()

    def received(self, peer: int, payload: bytes, now_us: int) -> None:
        """A shard's leader wants this node to flush its engine, or a member has done so."""
        message = _read(payload)
        if isinstance(message, Offer):
            self._take(message)
        elif isinstance(message, FlushRequest):
            if (peer, message) not in self.unanswered:
                self.unanswered.add((peer, message))
                self.disk.when_flushed(partial(self._report_flush, peer, message))
        elif (split := self.splits.get(message.shard)) is not None and split.child == message.child:
            split.unflushed.discard(peer)

    def _report_flush(self, peer: int, request: FlushRequest, now_us: int) -> None:
        self.unanswered.discard((peer, request))
        self.links.send(peer, self.number, Flushed(request.shard, request.child))

    def _will_split(self, shard: int) -> bool:
        return shard in self.splits and self.splits[shard].kind == SPLIT

    def _count(self, replica: Replica, split: Running, now_us: int) -> None:
        if not replica.is_counted or self.counting.census(replica) is None:
            return
        if now_us >= split.since_us and not replica.core.members.learners:
            split.phase = FLUSHING
            split.committed = replica.core.commit_index
            own = self.links.own
            split.unflushed = {own, *replica.core.members.voters}
            self.disk.when_flushed(lambda now_us: split.unflushed.discard(own))
            self._request_flushes(replica, split, now_us)

    def _request_flushes(self, replica: Replica, split: Running, now_us: int) -> None:
        split.since_us = now_us
        for peer in replica.core.members.voters:
            if peer in split.unflushed and peer in self.links.connected:
                self.links.send(peer, self.number, FlushRequest(replica.id, split.child))

    def _await_flushes(self, replica: Replica, split: Running, now_us: int) -> None:
        is_late = now_us >= split.since_us + _FLUSH_US
        have_answered = split.unflushed.isdisjoint((self.links.own, *self.links.connected))
        if not (is_late or have_answered or split.lacks_room):
            return
        if self._lacks_room(replica, split, now_us):
            split.lacks_room = True
            if is_late:
                # A request or its answer may have been lost with a connection.
                self._request_flushes(replica, split, now_us)
        elif split.lacks_room:
            # Begin again. The other flushes may be days old, and the members may have changed.
            split.lacks_room = False
            split.phase = COUNTING
        else:
            self._probe(replica, split)

    def _lacks_room(self, replica: Replica, split: Running, now_us: int) -> bool:
        """Whether the child would need a voter whose disk is full, and whose flush has not ended. Nobody
        could then read or delete the child's keys, perhaps until an operator frees some space. A voter that
        is away may be such a one. One that leaves out entries can flush, but would miss the split."""
        own, voters = self.links.own, replica.core.members.voters
        connected, reached = self.links.connected, replica.core.reached
        there = [
            one
            for one in voters
            if one == own or (one in connected and reached(one) >= split.committed)
        ]
        stuck = sum(self._may_be_full(one, now_us) for one in there if one in split.unflushed)
        needed = quorums(self.shards.config.quorum, len(voters)).write
        return len(there) - stuck < needed

    def _may_be_full(self, node: int, now_us: int) -> bool:
        """A peer that is silent or has just connected may not have said so yet."""
        if node == self.links.own:
            return not self.disk.space.has_room
        if now_us >= self.links.heard_us.get(node, 0) + _SILENT_US:
            return True
        return node in self.shards.full or now_us < self.links.connected[node] + _FLUSH_US

    def _may_merge(self, replica: Replica, split: Running) -> bool:
        take = split.take
        if take is None:
            return not replica.core.members.learners and self.merges.could_take(
                split.child, replica
            )
        # Nobody serves these slots now, so they do not wait for a learner's copy. But while another replica
        # here still has them, this node could not apply the entry, and the shard's own slots would wait, too.
        slots = (take.slot_low, take.slot_high)
        return self.shards.holdings.are_free(slots, take.epoch + 1, replica.id)

    def _probe(self, replica: Replica, split: Running) -> None:
        """Lock the shard as soon as its voters have shown that they would store the entry."""

        def begin_again() -> None:
            split.phase = COUNTING

        def lock() -> None:
            is_current = self.splits.get(replica.id) is split
            if is_current and (split.kind == SPLIT or self._may_merge(replica, split)):
                self._lock(replica, split, self.clock.now_us())
            else:
                begin_again()

        split.phase = PROBING
        begin_chore(replica, lock, begin_again)

    def _lock(self, replica: Replica, split: Running, now_us: int) -> None:
        split.phase = LOCKING
        split.since_us = now_us
        split.lock = (replica.id, split.term, self.next_lock)
        split.is_locked = False
        self.next_lock += 1
        replica.locks.active = True
        step = Lend(split.lock, [], True)
        run_step(self.commands, replica, LEND, step, partial(self._locked, replica, split.lock))

    def _locked(self, replica: Replica, lock: Id, reply: bytes) -> None:
        """Everything that ran before is applied."""
        split = self.splits.get(replica.id)
        if split is None or split.phase != LOCKING or split.lock != lock:
            # The request waited in the replica's queue while the split gave up or ended.
            replica.locks.withdraw(lock)
            replica.wake()
        elif lock in replica.locks.grants:
            split.is_locked = True
            self._propose(replica, split, self.clock.now_us())

    def _propose(self, replica: Replica, split: Running, now_us: int) -> None:
        state, core = replica.state, replica.core
        # A shard must delete its decisions before it ends. That takes batches, which the lock alone allows.
        has_decisions = split.kind == GIVE and bool(replica.locks.decisions)
        if split.is_locked and split.lock in replica.locks.grants and not has_decisions:
            replica.splitting = True
        ready = (
            replica.splitting
            # The epoch may have risen since the last tick, and `give` refuses the merge from then on.
            and state.epoch == split.epoch
            and not replica.inflight
            and not replica.locks.intents
            and not has_decisions
            and state.applied_index == core.last_index
            and core.members == state.members
            and core.takes_proposals()
        )
        if (
            ready
            and split.take is not None
            and self.merges.restores_replies(replica, split.take, now_us)
        ):
            return
        data = self._entry(replica, split) if ready else None
        if data is not None:
            self.disk.space.claim(len(data))
            core.propose(data, now_us, split.kind)
            replica.census = None
            split.phase = PROPOSED
            split.since_us = now_us
        elif ready or now_us >= split.since_us + split.lock_us:
            # The census may have missed something, so the next attempt has a new one.
            replica.census = replica.census if not ready else None
            self._unlock(replica, split)
            split.phase = COUNTING
            # Commands keep their share of the time. But slots that were given away serve nobody meanwhile.
            pauses = 1 if split.kind == TAKE else split.lock_us // _LOCK_US
            split.since_us = now_us + pauses * _PAUSE_US
            split.lock_us = min(2 * split.lock_us, _LOCK_US_MAX)
            if split.kind == GIVE and self.merges.estate(replica) is None:
                # It has grown. The next request gets that as its answer.
                self.splits.pop(replica.id, None)

    def _unlock(self, replica: Replica, split: Running) -> None:
        """Let the shard's commands go on."""
        replica.splitting = False
        for item in replica.locks.withdraw(split.lock):
            self.commands.answer(replica.id, item, b"")
        replica.wake()

    def _entry(self, replica: Replica, split: Running) -> bytes | None:
        """The data of the entry, or None if it cannot be made now."""
        state, census = replica.state, replica.census
        if split.kind == TAKE and split.take is not None:
            data = encode_take(retimed(split.take, replica.now_ms(), self.clock.wall_ms()))
            # Another merge may have taken the room since the offer came.
            return data if self.disk.space.fits_merge(len(data)) else None
        if split.kind == GIVE:
            return b"%d" % split.child if self.merges.estate(replica) is not None else None
        if census is None:
            return None
        if census.errors_of(state.counts):
            # The counts may come from another node, which had lost keys.
            replica.is_counted = False
            return None
        split.at = split.at or census.middle(state.slot_low, state.slot_high)
        return encode_split(Split(split.at, split.child, census.total(split.at)))
