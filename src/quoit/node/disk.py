"""What this node keeps: the log of all its shards, and the engine with their data.

One log write at a time serves all shards (group commit): while one is under way, updates gather for the next.
What may be said only once something is durable waits here, too.

If the engine's flush falls far behind, a log write begins only when the flush has ended. The node then
behaves as if that write hung: it acknowledges nothing, so leaders stop sending, and it hands its leaderships
over. The same happens if a full disk has no room for a log write, because a write that fails stops the node.
"""

from collections.abc import Callable

from quoit.base import limits
from quoit.base.seams import Clock
from quoit.node.compaction import Behind, Compaction
from quoit.node.config import NodeConfig
from quoit.node.frames import CoreMessage
from quoit.node.links import Links
from quoit.node.space import Space
from quoit.quorum.agreement import Entry, HardState, Ready
from quoit.shard.replica import Replica
from quoit.storage.api import Engine, ShardUpdate
from quoit.storage.log import Log, Write
from quoit.storage.log_format import ITEM_HEAD

__all__ = ["Disk"]

Mark = tuple[Replica, int, int, HardState | None]
"""(replica, last index, its term, hard state) of one shard in a log write."""
Message = tuple[int, int, CoreMessage]
"""(shard, peer, message)."""

_ROOM_RETRY_US = 1_000_000
_COMPACT_US = 10_000_000
"""The least time between two flushes that only prepare a compaction of deleted data."""
_MEMBERS_US = 1_000_000
"""The least time between two flushes that only save the members of shards."""
_SEGMENTS_KEPT = 4


class Disk:
    """updates  for the next log write; marks and after: what to tell the cores and the peers behind it
    write    the log write that is not durable yet, or None; write_marks and write_after belong to it
    is_withheld  whether `write` waits for the engine's flush or for room, and the runtime has not got it yet
    stuck    shards that hold old segments, because entries of theirs can be neither applied nor removed
    ends_segment  whether the log should begin a new segment, and has not done so yet
    _removes     whether a write is wanted even without updates, because it removes old segments
    space        how much room the disk has, and what is promised of it
    _compact_us  when the engine may be flushed again only because much was deleted
    _owes_members  whether a shard has lost its other voters, and no flush was asked for since
    _members_us  when the engine may be flushed again only because of that
    _replays     shard -> the last index that earlier processes have written, until the replica has got there
    _retired     removed replica -> (index, term) up to which its log on the disk is committed
    """

    __slots__ = (
        "_ask_for_room_us",
        "_compact_us",
        "_flush_us",
        "_listeners",
        "_members_us",
        "_owes_members",
        "_removes",
        "_replays",
        "_retired",
        "_slowest_us",
        "_started_us",
        "_submitted_us",
        "_waiting",
        "after",
        "clock",
        "compaction",
        "counters",
        "ends_segment",
        "engine",
        "is_withheld",
        "links",
        "log",
        "marks",
        "space",
        "stuck",
        "updates",
        "write",
        "write_after",
        "write_marks",
    )  # fmt: skip

    def __init__(
        self,
        config: NodeConfig,
        clock: Clock,
        links: Links,
        log: Log,
        engine: Engine,
        counters: dict[str, int],
    ) -> None:
        self.log = log
        self.engine = engine
        self.clock = clock
        self.links = links
        self.compaction = Compaction(config, self._followers)
        self.space = Space(log, engine, self.compaction)
        self.counters = counters
        self.updates: list[ShardUpdate] = []
        self.marks: list[Mark] = []
        self.after: list[Message] = []
        self.write: Write | None = None
        self.write_marks: list[Mark] = []
        self.write_after: list[Message] = []
        self.stuck: list[int] = []
        self.ends_segment = self._removes = self.is_withheld = False
        self._started_us = self._submitted_us = 0
        self._slowest_us = 0
        self._ask_for_room_us = 0
        self._flush_us = 0
        self._compact_us = 0
        self._owes_members = False
        self._members_us = 0
        self._replays = log.last_indexes()
        self._retired: dict[int, tuple[int, int]] = {}
        self._listeners: list[Callable[[int], None]] = []
        self._waiting: list[tuple[int, Callable[[int], None]]] = []

    # The log

    def append(self, update: ShardUpdate) -> None:
        """Let the next log write contain this."""
        if update.reset is not None and update.shard in self._retired:
            # The history gets only compacted entries, and needs the last ones of a shard that has ended.
            last = self._retired.pop(update.shard)
            self.updates.append(ShardUpdate(update.shard, None, [], None, last))
        self.updates.append(update)

    def has_records(self, shard: int) -> bool:
        """Whether the log knows the shard, or will with the next write."""
        return shard in self.log.last_indexes() or any(one.shard == shard for one in self.updates)

    def is_promising(self, shard: int) -> bool:
        """Whether a term or vote of the shard is in the next log write, or in the one that is under way."""
        updates = self.updates if self.write is None else self.write.updates + self.updates
        return any(one.shard == shard and one.hard_state is not None for one in updates)

    def take(self, replica: Replica, ready: Ready) -> None:
        """Make durable what `ready` asks for, and then send the messages that have to wait for it."""
        shard = replica.id
        if shard in self._replays and ready.committed:
            self._count_replayed(shard, ready.committed)
        # Safety does not depend on a record of what is chosen, so a full disk spends no reserve on it.
        records = ready.chosen and self.space.has_room
        if ready.hard_state is not None or ready.entries or ready.snapshot is not None or records:
            entries = ready.entries
            self.updates.append(
                ShardUpdate(
                    shard, ready.hard_state, entries, ready.snapshot, None, chosen=ready.chosen
                )
            )
            index = term = 0
            if entries:
                index, term = entries[-1].index, entries[-1].term
                self.counters["log_entries"] += len(entries)
            self.marks.append((replica, index, term, ready.hard_state))
        after = ready.messages_after_persist
        if after and not self._drops_messages():
            for peer, message in after:
                if self.updates:
                    self.after.append((shard, peer, message))
                elif self.write is not None:
                    self.write_after.append((shard, peer, message))
                else:
                    self.links.outgoing(peer).core.append((shard, message))

    def _drops_messages(self) -> bool:
        """Whether too many messages wait for a log write that hangs. Each heartbeat would add one, perhaps
        for days. Any message may be lost, so the peers ask again."""
        return (
            len(self.after) + len(self.write_after) >= limits.MESSAGES_BEHIND_LOG_MAX
            and self.writing_us(self.clock.now_us()) > limits.LONG_WORK_US
        )

    def _count_replayed(self, shard: int, entries: list[Entry]) -> None:
        """The next flush also needs room for the entries that no log write of this process has counted."""
        last = self._replays[shard]
        self.compaction.filled_bytes += sum(len(one.data) for one in entries if one.index <= last)
        if entries[-1].index >= last:
            del self._replays[shard]

    def next_write(self) -> Write | None:
        """The log write to start now, if there is something to write and nothing under way."""
        if self.write is not None:
            return self._hand_out(self.write) if self.is_withheld else None
        space = self.space
        # On a small disk, entries may have counted on the rest of the present segment.
        ends = self.ends_segment and space.has_room and (space.is_ample or not self.updates)
        if not (self.updates or ends or self._removes) and (
            space.is_ample or not self._asks_for_room()
        ):
            space.end_claims()
            return None
        self._removes = False
        if ends:
            self.ends_segment = False
            self.log.end_segment()
        updates, self.updates = self.updates, []
        if self.stuck and not ends:
            updates = self._move_stuck(updates) + updates
        space.end_claims()
        self.write = write = self.log.prepare(updates)
        self._started_us = self._submitted_us = self.clock.now_us()
        self.write_marks, self.marks = self.marks, []
        self.write_after, self.after = self.after, []
        self.counters["log_writes"] += 1
        size = len(write.data)
        self.counters["log_bytes"] += size
        self.compaction.logged(size)
        if write.new_segment:
            space.claim(size)
        return self._hand_out(write)

    def _hand_out(self, write: Write) -> Write | None:
        """The prepared log write, unless it has to wait for the engine's flush or for room."""
        lacks_room = write.new_segment and not self.log.can_begin(write)
        self.is_withheld = lacks_room or self.compaction.is_overrun(self.engine)
        return None if self.is_withheld else write

    def _move_stuck(self, updates: list[ShardUpdate]) -> list[ShardUpdate]:
        """Write the entries of stuck shards again. Otherwise a shard without a quorum would keep the segments
        of all others, until the disk is full. Entries that do not fit stay where they are, because the write
        would wait for room that only later writes can make."""
        stuck, self.stuck = self.stuck, []
        if not self.space.has_room:
            return []
        changed = {update.shard for update in updates}
        moved = (self.log.move(one, limits.FRAME_BYTES_MAX) for one in stuck if one not in changed)
        return [
            update
            for update in moved
            if update is not None
            and self.space.takes(sum(ITEM_HEAD + len(entry.data) for entry in update.entries))
        ]

    def _asks_for_room(self) -> bool:
        """On a full disk the node takes no new work, so nothing would ask for room again: an empty write
        does, once there is some. On a small disk, a large command may need the room of released segments."""
        now_us = self.clock.now_us()
        if now_us < self._ask_for_room_us or not self.log.can_grow:
            return False
        self._ask_for_room_us = now_us + _ROOM_RETRY_US
        return True

    def look_for_room(self, replicas: dict[int, Replica], now_us: int) -> None:
        """Find out whether the disk has room, and flush the engine early if it has little. It is also flushed
        soon after much was deleted, because the runtime then compacts it, and after `save_members`."""
        free = self.space.measure(replicas)
        compaction = self.compaction
        if now_us >= self._compact_us and self.engine.wants_compaction:
            self._compact_us = now_us + _COMPACT_US
            compaction.want_flush()
        if self._owes_members and now_us >= self._members_us:
            self._owes_members = False
            self._members_us = now_us + _MEMBERS_US
            compaction.want_flush()
        if free >= 2 * self.space.engine_bytes or compaction.settling or compaction.flushing:
            return
        # A little is flushed only to make room, and then not all the time.
        many = compaction.new_bytes >= min(limits.DISK_RESERVE_BYTES, free // 8)
        may_flush = many or (not self.space.has_room and now_us >= self._flush_us)
        if may_flush and compaction.has_news(replicas):
            self._flush_us = now_us + _ROOM_RETRY_US
            compaction.want_flush()

    def persisted(self, write: Write) -> None:
        """The log write is durable."""
        took_us = self.writing_us(self.clock.now_us())
        if took_us > self._slowest_us:
            self._slowest_us = took_us
        for listener in self._listeners:
            listener(took_us)
        self.log.publish(write)
        if write.new_segment:
            self.space.segment_written(len(write.data))
        self.links.synced = self.links.guard.own.synced = write.sequence
        marks, after = self.write_marks, self.write_after
        self.write = None
        self.write_marks, self.write_after = [], []
        for replica, index, term, hard_state in marks:
            if hard_state is not None:
                replica.core.promised(hard_state, took_us)
            if index:
                replica.core.persisted(index, term)
        for shard, peer, message in after:
            self.links.outgoing(peer).core.append((shard, message))
        self.log.release()

    def retire(self, replica: Replica) -> None:
        """Note how far the log of a replica is committed, and `forget` the replica."""
        core, index = replica.core, replica.state.applied_index
        for update in self.updates:
            if update.shard == replica.id and update.reset is not None:
                index = 0
            elif update.shard == replica.id and update.entries:
                index = min(index, update.entries[0].index - 1)
        if not core.incomplete and (term := core.term_at(index)):
            self._retired[replica.id] = (index, term)
        self.compaction.landmarks.pop(replica.id, None)
        self.forget(replica.id)

    def forget(self, shard: int) -> None:
        """Discard everything that waits here for a replica that is being dropped. A late acknowledgement
        would otherwise be credited to the empty replica that replaces it."""
        self.updates = [update for update in self.updates if update.shard != shard]
        self.marks = [mark for mark in self.marks if mark[0].id != shard]
        self.write_marks = [mark for mark in self.write_marks if mark[0].id != shard]
        self.after = [message for message in self.after if message[0] != shard]
        self.write_after = [message for message in self.write_after if message[0] != shard]
        self.compaction.forget(shard)

    # How long log writes take

    def writing_us(self, now_us: int) -> int:
        """How long the log write under way has taken so far; 0 if there is none."""
        return now_us - self._started_us if self.write is not None else 0

    def postpone(self, lost_us: int, now_us: int) -> None:
        """The node was away for so long, and could not notice that the write under way was done."""
        if now_us - lost_us - self._submitted_us <= limits.LONG_WORK_US:
            self._started_us = min(self._started_us + lost_us, now_us)

    def listen(self, listener: Callable[[int], None]) -> None:
        """Call `listener` with how long each log write took, before anybody else learns that it is done."""
        self._listeners.append(listener)

    def take_slowest_us(self, now_us: int) -> int:
        """The longest time that a log write took since the last call."""
        slowest, self._slowest_us = self._slowest_us, 0
        return max(slowest, self.writing_us(now_us))

    # The engine's flush

    def when_flushed(self, done: Callable[[int], None]) -> None:
        """Flush the engine soon. Call `done(now_us)` when all that it holds now is durable."""
        self._waiting.append((self.compaction.want_flush(), done))

    def save_members(self, replica: Replica) -> None:
        """Flush the engine soon if the replica has become its shard's only voter. Until then, only the log
        says so, and after damage to the log the replica could wait for ever for voters that have left."""
        state = replica.state
        is_alone = state.members is not None and state.members.voters == (self.links.own,)
        if is_alone and state.config_index > self.compaction.started.get(replica.id, 0):
            self._owes_members = True

    def next_flush(self, replicas: dict[int, Replica]) -> int:
        """The number of a flush to start now, or 0."""
        return self.compaction.next_flush(replicas, self.engine)

    def flushed(self, number: int, replicas: dict[int, Replica]) -> None:
        """The engine's flush is done: forget log entries that it holds now, and tell who waited for it."""
        self.counters["flushes"] += 1
        self.compaction.flushed()
        self.shorten_log(replicas)
        now = self.clock.now_us()
        waiting, self._waiting = self._waiting, []
        for wanted, done in waiting:
            if number >= wanted:
                done(now)
            else:
                self._waiting.append((wanted, done))

    def shorten_log(self, replicas: dict[int, Replica]) -> None:
        """Forget the log entries that the engine has durably and no follower needs. If the disk is full,
        followers that get a snapshot have to do without them."""
        holding = self.log.holding(_SEGMENTS_KEPT)
        aged = self.log.aged(self.compaction.config.log_tail_bytes)
        most = limits.LOG_SEGMENTS_MAX if self.space.has_room else _SEGMENTS_KEPT
        crowding = self.log.holding(most)
        self.stuck = [shard for shard in holding if shard not in replicas]
        for replica in replicas.values():
            # Without followers, nobody needs the tail, and on a small disk it takes the room of new writes.
            useful = self.space.is_ample or len(replica.core.members.everyone) > 1
            update = self.compaction.compact(
                replica,
                tail=useful and replica.id not in holding,
                copies=replica.id not in crowding,
                aged=aged.get(replica.id, 0),
            )
            if update is not None:
                self.updates.append(update)
            elif replica.id in holding and self.compaction.is_stuck(replica):
                self.stuck.append(replica.id)

    # The history (storage/history.py)

    def is_giving_up(self, shard: int) -> bool:
        """Whether entries of the shard have left its replica, and have not reached the history yet."""
        updates = self.updates + (self.write.updates if self.write is not None else [])
        return shard in self._retired or any(
            update.shard == shard and update.compacted is not None for update in updates
        )

    def limit_history(self, bytes_max: int, since_ms: int) -> None:
        """See `OldSegments.limit`. The history gets less if the disk has little room."""
        old = self.log.old
        old.limit(min(bytes_max, self.space.history_bytes_max), since_ms)
        self._removes = self._removes or (old.has_chores and self.space.has_room)

    # Erasing deleted data (runtime/erasure.py)

    def end_segment(self) -> None:
        """Let the log begin a new segment soon, so that the present one can be removed."""
        self.ends_segment = True

    def forget_entries(
        self, replicas: dict[int, Replica], reach: dict[int, int], *, waits: bool
    ) -> None:
        """Remove each shard's entries up to its index in `reach`, as far as that is possible now (see
        `Compaction.erase`), and the segments that nobody needs any more. If the last flush lacks some of
        these entries because they were not applied yet, this asks for another one."""
        holding = self.log.holding(1)
        for shard, index in reach.items():
            replica = replicas.get(shard)
            if replica is None:
                continue
            if self.compaction.started.get(shard, 0) < min(index, replica.state.applied_index):
                self.compaction.want_flush()
            update = self.compaction.erase(replica, index, waits=waits)
            if update is not None:
                self.updates.append(update)
            elif shard in holding and not replica.core.leader and shard not in self.stuck:
                if self.compaction.is_stuck(replica):
                    self.stuck.append(shard)
        self._removes = self.space.has_room

    def _followers(self, replica: Replica) -> list[Behind]:
        """The followers that get a snapshot from this node, and the connected ones if it leads the shard. The
        transfer of a snapshot survives a short disconnection and a short loss of the leadership, so the
        entries after it have to survive, too."""
        core = replica.core
        found = []
        for peer in core.members.everyone:
            index = replica.pending_snapshots.get(peer)
            if index is not None:
                found.append((max(core.reached(peer), index), True))
            elif core.is_leader and peer in self.links.connected:
                found.append((core.reached(peer), False))
        return found
