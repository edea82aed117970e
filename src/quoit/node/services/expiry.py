"""Active expiry: deletes expired keys that nobody reads.

The engine's index `x` lists expiry times in order. It is derived data that belongs to the node. The shard's
leader decides each deletion in a batch, like any other effect, and applying it also deletes the index entry.
Entries without a key that expires then are left over from a FLUSHALL, a snapshot or an older release. A slow
sweep over the whole index deletes them, because their time may be months away. A round of erasure cannot wait
for the sweep, and uses `prune_index`.

A pass over the due entries is slow where it finds nothing to delete, as among those of a shard without a
quorum. Meanwhile, a second position in the index follows the clock and finds keys that have just expired.
It sees each entry only once, and leaves to the pass what cannot be deleted then. Behind such an entry,
a pass also goes over the deleted entries of all later keys. So after a slow step, passes begin at the second
position for a while.
"""

from collections.abc import Generator
from functools import partial
from itertools import islice

from quoit.base.seams import Clock
from quoit.base.slots import home_slot, slot_of
from quoit.data.collections import Hash
from quoit.data.errors import CommandError
from quoit.data.keys import split_index_key, split_physical
from quoit.data.record import PAGED, expiry_of, field_expiry_of, is_lost
from quoit.data.table import COMMANDS
from quoit.node.dispatcher import Dispatcher
from quoit.node.service import Service
from quoit.node.services.participant import Answered
from quoit.node.shards import Shards
from quoit.shard.chores import begin_chore
from quoit.shard.intents import Key
from quoit.shard.items import Item
from quoit.shard.replica import Replica
from quoit.storage.api import Engine

__all__ = ["Expiry"]

_PERIOD_US = 100_000
"""The pause after a pass over all due entries. Until then, one step follows another without a pause."""
_SKIP_PER_STEP, _SKIP_US_MAX = 20, 10_000_000
"""After a step over old entries, passes skip them for 20 times its duration, up to 10 seconds."""
_READS_PER_MS = 50
_READS_MIN, _READS_MAX = 500, 2_500
"""A step reads this many keys for each millisecond that it comes late. So a node that is busy with clients,
or has a slow disk, also deletes keys as fast as clients write them."""
_STEP_BYTES = 16 << 20
"""A step also ends when its records have this many bytes for each _READS_MIN keys that it may read."""
_LOOKING_US_MIN = 2_000
_LOOKING_SHARE = 10
"""A step looks for due keys for at most 2 ms, or a tenth of the time that it comes late. Deleting them takes
about as long again."""
_SKIPPED_PER_READ = 4
"""A step passes over at most this many entries for each key that it may read."""
_FIELDS_PER_READ = 4
"""So many expired fields of a large hash count as one more key that the step has read. A small hash has few,
and to count them would slow down its expiry."""
_KEYS_PER_COMMAND = 64
_GRACE_MS = 10_000
"""How long the entry of a key in another node's shard may be due before this node looks whether the key still
exists. Usually it disappears at once, when the leader's deletion is applied."""
_PATIENCE_US = 1_000_000
"""After this time, the next step begins although a shard has not answered all reads."""
_SWEEP_US = 100_000
_ENTRIES_PER_SWEEP = 20
"""Few, because each entry's record may have to be read from the disk."""
_ENTRIES_PER_SWEEP_MAX = 320
"""The next part of the sweep is larger and follows at once if most entries of the last one were left over."""
_SWEEP_BYTES = 1 << 20
"""A part of the sweep also ends when its records have this many bytes. The sweep pauses for each such amount
of records whose entries stay."""
_REST_US = 5_000_000
"""The pause of the sweep after the end of the index. A key whose expiry time changes all the time leaves many
deleted entries in the engine. If the index is short, each part of the sweep passes over all of them."""
_REST_PER_SCAN, _REST_US_MAX = 3_000, 600_000_000
"""The pause lasts at least so many times as long as the slowest scan before it, up to ten minutes."""
_PRUNE_US = 1_000
"""How long a step of `prune_index` takes."""
_LOST_AT_ONCE = 1_000
"""Reading so many lost keys in the damaged files takes about 30 ms."""
_SOON_MS = 2_000
"""This is much longer than the pause between two ticks of a service that rests."""
_TIME_SHARD_US = 3_000
"""The time of a shard is seldom ahead of Unix time, so a node with many shards does not ask at each step."""
_INDEX_LOW, _INDEX_HIGH = b"x", b"y"
_EXISTS, _HLEN = COMMANDS[b"EXISTS"], COMMANDS[b"HLEN"]


class Expiry(Service):
    """Looks for expired keys in steps, and reads them so that they are deleted. Clients always have their
    turn between two steps.

    unanswered  shard -> how many commands with its reads have no reply. A step leaves out these shards
    asked     the shards that the current step waits for
    begun_us  when the latest step began; `under_way` tells whether it has not ended
    next_us   when the next one may begin
    times_us  when a step asks the shards for their times again, even if nothing is due by Unix time
    cursor    the index key at which the next step begins; empty for the start of the index
    recent    the index key from which a step looks for keys that have just expired, if it has found nothing
              at `cursor`
    skip_us   until when a pass begins at `recent`, and not at the start of the index
    swept     the index key at which the next part of the sweep begins, and `sweep_us` when it does
    sweep_entries  how many entries that part has
    slowest_us  the longest scan of the index since the sweep last reached the end
    passed    the index key up to which `has_expired` has found only lost keys
    read_bytes  the size of all records that were read to check entries. Even a leftover entry can name a
              large record, because a flushed key may have been written again
    """

    def __init__(self, clock: Clock, engine: Engine, shards: Shards, commands: Dispatcher) -> None:
        self.clock = clock
        self.engine = engine
        self.shards = shards
        self.commands = commands
        self.unanswered: dict[int, int] = {}
        self.asked: list[int] = []
        self.cursor = b""
        self.recent = _INDEX_HIGH
        self.under_way = False
        self.begun_us = 0
        self.next_us = self.times_us = self.skip_us = 0
        self.swept = _INDEX_LOW
        self.sweep_us = 0
        self.sweep_entries = _ENTRIES_PER_SWEEP
        self.slowest_us = 0
        self.passed = _INDEX_LOW
        self.read_bytes = 0

    @property
    def waiting(self) -> int:
        """How many commands have no reply yet."""
        return sum(self.unanswered.values())

    @property
    def in_a_hurry(self) -> bool:
        """Each tick deletes some of the expired keys."""
        return bool(self.cursor)

    def has_due(self, before_ms: int) -> bool:
        """Whether the index has an entry from before this time."""
        return any(self.engine.scan(_INDEX_LOW, _INDEX_LOW + before_ms.to_bytes(8, "big")))

    def has_expired(self, before_ms: int) -> bool:
        """Like `has_due`, but without lost keys, which a leader that joined after the loss never deletes.
        Also True while there are too many of these to tell. The next call goes on behind them."""
        high = _INDEX_LOW + before_ms.to_bytes(8, "big")
        for count, (index_key, _) in enumerate(self.engine.scan(min(self.passed, high), high)):
            raw = self._record_due(index_key)
            if count == _LOST_AT_ONCE or not (raw and is_lost(raw)):
                return True
            self.passed = index_key + b"\0"
        self.passed = _INDEX_LOW
        return False

    @property
    def may_rest(self) -> bool:
        """Only if no key expires soon, because clients may wait for the notice. A long run of leftover
        entries keeps the service awake, too. It is no reason to hurry, which would delay clients."""
        if self.sweep_entries == _ENTRIES_PER_SWEEP_MAX and self.swept != _INDEX_LOW:
            return False
        return not self.has_due(self.clock.wall_ms() + _SOON_MS)

    def tick(self, now_us: int) -> None:
        """Begin the next step if it is time and the last one has ended."""
        if now_us >= self.sweep_us:
            self._sweep(now_us)
        if self.under_way:
            is_patient = now_us - self.begun_us < _PATIENCE_US
            if is_patient and any(shard in self.unanswered for shard in self.asked):
                return
            self.under_way = False
        if now_us >= self.next_us:
            is_productive = self._step(now_us - self.next_us)
            self.under_way = True
            self.begun_us = now_us
            # Without room in the log, reads delete nothing, and the same keys would keep the node busy.
            goes_on = self.cursor and is_productive and self.shards.disk.space.can_delete
            self.next_us = now_us + (0 if goes_on else _PERIOD_US)

    def _sweep(self, now_us: int) -> None:
        """Delete the next few index entries that are left over, whether they are due or not."""
        begun_us = self.clock.now_us()
        entries = islice(self.engine.scan(self.swept, _INDEX_HIGH), self.sweep_entries)
        found = [index_key for index_key, _ in entries]
        self.slowest_us = max(self.slowest_us, self.clock.now_us() - begun_us)
        is_end = len(found) < self.sweep_entries
        stale: dict[bytes, bytes | None] = {}
        size = checked = 0
        read_max = self.read_bytes + _SWEEP_BYTES
        for index_key in found:
            if self.read_bytes >= read_max:
                is_end = False
                break
            checked += 1
            raw = self._record_due(index_key)
            if raw is None:
                stale[index_key] = None
            else:
                size += len(raw)
            self.swept = index_key + b"\0"
        if stale:
            self.engine.write([([], stale)])
        if len(stale) > checked // 2 and size < _SWEEP_BYTES:
            self.sweep_entries = min(2 * self.sweep_entries, _ENTRIES_PER_SWEEP_MAX)
            self.sweep_us = now_us
        else:
            self.sweep_entries = _ENTRIES_PER_SWEEP
            self.sweep_us = now_us + _SWEEP_US * max(size // _SWEEP_BYTES, 1)
        if is_end:
            self.swept = _INDEX_LOW
            rest_us = min(_REST_PER_SCAN * self.slowest_us, _REST_US_MAX)
            self.sweep_us = now_us + max(rest_us, _REST_US)
            self.slowest_us = 0

    def prune_index(self) -> Generator[bool, None, None]:
        """Delete all index entries that are left over now. Yields True after each step but the last.

        A single scan does not see later entries, so this ends however fast clients add some. The scan keeps
        the engine's tables on the disk, so a caller that gives up must close the generator."""
        until_us = self.clock.now_us() + _PRUNE_US
        for index_key, _ in self.engine.scan(_INDEX_LOW, _INDEX_HIGH):
            if self._record_due(index_key) is None:
                self.engine.write([([], {index_key: None})])
            if self.clock.now_us() >= until_us:
                yield True
                until_us = self.clock.now_us() + _PRUNE_US

    def _record_due(self, index_key: bytes) -> bytes | None:
        """The record that expires, or has a field that expires, at the time of this index entry. Empty if the
        disk has lost the record, because nobody else knows when that would expire."""
        expire_ms, physical = split_index_key(index_key)
        raw = self.engine.get(physical)
        if raw is None:
            try:
                raw = self.engine.read(physical)
            except CommandError:
                # If the key is still lost after that time, the entry was a field's, or is outdated.
                return None if expire_ms + _GRACE_MS < self.clock.wall_ms() else b""
        self.read_bytes += len(raw or b"")
        if raw is None or expire_ms not in (expiry_of(raw), field_expiry_of(raw)):
            return None
        return raw

    def _step(self, late_us: int) -> bool:
        """Read the keys of the next due index entries. `late_us` is for how long the step could not
        begin. Returns whether there were any such keys or entries without one, or recent entries are left."""
        now_us = self.clock.now_us()
        if now_us < self.times_us and not (self.cursor or self.has_due(self.clock.wall_ms() + 1)):
            self.asked = []
            return False
        self.times_us = now_us + _TIME_SHARD_US * len(self.shards.serving)
        times = {
            shard: replica.now_ms()
            for shard, replica in self.shards.serving.items()
            if shard not in self.unanswered
        }
        wall_ms = self.clock.wall_ms()
        high = _INDEX_LOW + max([wall_ms, *times.values()]).to_bytes(8, "big")
        due_everywhere = _INDEX_LOW + min([wall_ms, *times.values()]).to_bytes(8, "big")
        low = self.cursor or (min(self.recent, high) if now_us < self.skip_us else _INDEX_LOW)
        self.cursor, is_productive = self._read_due(low, high, times, late_us)
        if low < self.recent:
            skip_us = min(_SKIP_PER_STEP * (self.clock.now_us() - now_us), _SKIP_US_MAX)
            self.skip_us = max(self.skip_us, now_us + skip_us)
        if low <= self.recent:
            self.recent = max(self.recent, self.cursor or high)
        if self.recent >= due_everywhere:
            self.recent = due_everywhere
        elif times and not is_productive:
            rest, _ = self._read_due(self.recent, due_everywhere, times, late_us)
            self.recent = rest or due_everywhere
            return bool(rest)
        return is_productive

    def _read_due(
        self, low: bytes, high: bytes, times: dict[int, int], late_us: int
    ) -> tuple[bytes, bool]:
        """Read the first keys in this part of the index that are due by their shards' `times`. Returns where
        to go on (empty at the end), and whether there were any such keys, or entries without one."""
        wall_ms = self.clock.wall_ms()
        most = min(max(_READS_MIN, late_us * _READS_PER_MS // 1000), _READS_MAX)
        until_us = self.clock.now_us() + max(_LOOKING_US_MIN, late_us // _LOOKING_SHARE)
        slot_to_shard = self.commands.router.slot_to_shard
        # Removing a field writes its neighbours again. Like a renewal, it must leave room for deletions.
        may_rewrite = self.shards.disk.space.can_renew
        stale: dict[bytes, bytes | None] = {}
        keys: dict[tuple[int, int], list[bytes]] = {}
        hashes: list[tuple[int, int, bytes]] = []
        looks = 0
        read_max = self.read_bytes + _STEP_BYTES * most // _READS_MIN
        rest = b""
        for number, (index_key, _) in enumerate(self.engine.scan(low, high), 1):
            expire_ms, physical = split_index_key(index_key)
            db, key = split_physical(physical)
            shard = slot_to_shard[slot_of(key) if db == 0 else home_slot(db)]
            is_due = times.get(shard, 0) > expire_ms
            if is_due or expire_ms + _GRACE_MS < wall_ms:
                looks += 1
                raw = self._record_due(index_key)
                if raw is None:
                    stale[index_key] = None
                elif raw and is_due and not self._is_locked(shard, (db, key)):
                    # Any read deletes an expired key, but expired fields are deleted only by a read of the
                    # hash.
                    if expiry_of(raw) == expire_ms:
                        keys.setdefault((shard, db), []).append(key)
                    elif may_rewrite or not self._removable(shard, (db, key), times[shard]):
                        hashes.append((shard, db, key))
                        if raw[0] & PAGED:
                            fields = self._removable(shard, (db, key), times[shard])
                            looks += fields // _FIELDS_PER_READ
            if (
                looks >= most
                or self.read_bytes >= read_max
                or number >= _SKIPPED_PER_READ * most
                or (not number % 32 and self.clock.now_us() >= until_us)
            ):
                rest = index_key + b"\0"
                break
        if stale:
            self.engine.write([([], stale)])
        self.asked = [shard for shard, _ in keys] + [shard for shard, _, _ in hashes]
        for (shard, db), names in keys.items():
            for at in range(0, len(names), _KEYS_PER_COMMAND):
                self._read(shard, db, [b"EXISTS", *names[at : at + _KEYS_PER_COMMAND]])
        for shard, db, name in hashes:
            self._read(shard, db, [b"HLEN", name])
        return rest, bool(self.asked or stale)

    def _removable(self, shard: int, key: Key, now_ms: int) -> int:
        """How many fields a read of this hash will remove one by one, or 0 if it will delete the whole key.
        Clients' writes wait for all reads of a step."""
        view = self.shards.serving[shard].view
        view.begin_read(lambda: now_ms)
        try:
            return Hash(view, *key).removable
        except (CommandError, ValueError):
            return 0  # After damage, its pages can be lost, or have more fields than its record counts.

    def _read(self, shard: int, db: int, args: list[bytes]) -> None:
        """Let the shard's replica here run this command."""
        self.unanswered[shard] = self.unanswered.get(shard, 0) + 1

        def answered(reply: bytes = b"") -> None:
            """The keys are deleted. If not, a later step finds them again."""
            self.unanswered[shard] -= 1
            if not self.unanswered[shard]:
                del self.unanswered[shard]

        spec = _EXISTS if args[0] == b"EXISTS" else _HLEN
        replica: Replica = self.shards.serving[shard]
        item = Item(Answered(answered, answered), 0, spec, args, db, 2)
        begin_chore(replica, partial(self.commands.run_here, replica, item), answered)

    def _is_locked(self, shard: int, key: Key) -> bool:
        """Whether a read of the key would wait for a transaction. Nothing else in the shard would be deleted
        until it is answered, so the key is left to a later step."""
        locks = self.shards.serving[shard].locks
        return locks.active and locks.holds(key)
