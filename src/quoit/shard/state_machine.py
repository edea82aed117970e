"""What a shard's committed entries do to its data on this node.

All replicas apply the same entries in the same order, so they have the same data. Nothing here depends on who
leads the shard, on the time, or on the commands that wait.
"""

from collections.abc import Callable, Iterator
from typing import Any

import msgspec

from quoit.base import limits
from quoit.base.check import invariant, violation
from quoit.data.deletions import Deletions
from quoit.data.effects import Effects, decode_effects, index_keys
from quoit.data.keys import shard_ranges
from quoit.data.scripts.library import libraries_range
from quoit.data.view import View
from quoit.placement.shard_map import ShardRange
from quoit.quorum.agreement import (
    CONFIG,
    DIGEST,
    EFFECTS,
    EMPTY,
    GIVE,
    SPLIT,
    TAKE,
    Agreement,
    Entry,
)
from quoit.quorum.members import Members, decode_members
from quoit.shard.forgetting import Marks
from quoit.shard.intents import transactions_range
from quoit.shard.locks import Locks
from quoit.shard.merging import Take, decode_take
from quoit.shard.newer import require_known, written_by_newer
from quoit.shard.receipts import Receipts, receipts_range
from quoit.shard.splitting import Census, Split, decode_split
from quoit.shard.state import ShardState, decode_state, encode_state, state_key
from quoit.storage.api import LOSSES, Engine, Group

__all__ = ["Child", "MakeFree", "StateMachine"]

MakeFree = Callable[[int, int, int, int], bool]
"""Whether a shard may take slots since an epoch. See Shards.make_free."""
_FIELDS = {
    EFFECTS: 1 + len(Effects.__struct_fields__),  # The format number comes first.
    CONFIG: len(Members.__struct_fields__),
    SPLIT: len(Split.__struct_fields__),
    TAKE: len(Take.__struct_fields__),
}
"""Kind of entry -> how many values its array has in this release."""


class Child(msgspec.Struct):
    """A shard that has got slots of another one on this node.

    epoch      since when it has them. The parent's epoch may have risen again before the node looks
    deletions  what the parent knew about deleted keys, so that a WATCH survives the split
    marks      what it knew about the age of its receipts
    spared_us  until when erasure leaves their replies alone, because the parent has had a long outage
    """

    place: ShardRange
    epoch: int
    deletions: Deletions
    marks: Marks
    spared_us: int


class StateMachine:
    """The data of one shard on this node, and what is derived from its entries.

    id        the shard's id
    core      its agreement core, which says what is committed
    state     the shard's state record; Invariant: state.applied_index <= commit index
    range     the shard's slots and the nodes of its replicas
    ranges    the engine's key ranges that contain the shard's data
    view      how commands see the data
    deletions  the versions of deleted keys, for WATCH
    locks     the keys that transactions over several shards have locked
    receipts  what writes were answered
    config_changed  the members or the slots have changed since Shards.changed last looked
    held      committed entries, of which the first one needs slots that another replica here still has
    children  new shards that have got slots of this one, until Shards.changed takes them
    census    counts the keys for a split or to correct the counts, or None
    is_counted  whether the counts are taken to be right. They are not after keys were lost (runtime/lost.py)
    splitting  a split is on its way into the log, so no write may run
    digest_at  index of the DIGEST entry at which the digest service wants the data
    frozen     (index, records): the data as they were at that entry
    frozen_at  index of the last entry at which this process has frozen the data; 0 if a snapshot came since
    wanted     engine key -> the nodes that want to know when it changes (node/services/wanted_keys.py)
    woken      those of these keys that have changed
    changes    the latest changes, or None if nobody wants to know them (node/services/tracking.py)
    due        the replicas that have work, in the order in which they got it
    """

    __slots__ = (
        "_make_free", "census", "changes", "children", "config_changed", "core", "deletions", "digest_at",
        "due", "engine", "frozen", "frozen_at", "held", "id", "is_counted", "locks", "range", "ranges",
        "receipts", "splitting", "state", "state_key", "view", "wanted", "woken",
    )  # fmt: skip

    def __init__(
        self,
        shard_range: ShardRange,
        core: Agreement,
        engine: Engine,
        due: dict[Any, None],
        make_free: MakeFree,
    ) -> None:
        self.range = shard_range
        self.id = shard_range.id
        self.ranges = _ranges(shard_range)
        self.core = core
        self.due = due
        self._make_free = make_free
        self.engine = engine
        self.state_key = state_key(self.id)
        self.state = decode_state(engine.get(self.state_key))
        self.deletions = Deletions(self.state.seq)
        self.locks = Locks()
        self.locks.load(engine.scan(*transactions_range(self.id)))
        self.receipts = Receipts(engine, self.id)
        self.view = View(
            engine.read,
            engine.walk,
            shard_range.slot_low,
            shard_range.slot_high,
            self.deletions,
            engine_get_many=engine.get_many,
        )
        self.is_counted = next(iter(engine.scan(*LOSSES)), None) is None
        self.view.is_counted = self.is_counted
        self.config_changed = False
        self.changes: list[Effects] | None = None
        self.held: list[Entry] = []
        self.children: list[Child] = []
        self.census: Census | None = None
        self.splitting = False
        self.wanted: dict[bytes, dict[int, int]] = {}
        self.woken: list[bytes] = []
        self.digest_at = 0
        self.frozen: tuple[int, Iterator[tuple[bytes, bytes]]] | None = None
        self.frozen_at = 0

    def wake(self) -> None:
        """There is, or may be, something to do in the next round of the node's turn."""
        self.due[self] = None

    def fill_state(self, members: Members) -> None:
        """Add what the state record of a new shard lacks: its first members and its slots."""
        state = self.state
        if state.members is None:
            state.members = members
        state.slot_low, state.slot_high = self.range.slot_low, self.range.slot_high

    def records(self) -> Iterator[tuple[bytes, bytes]]:
        """All records of the shard, also those of transactions, and receipts. Writes that happen during the
        iteration do not affect it."""
        return self._scan(self.ranges)

    def slot_records(self) -> Iterator[tuple[bytes, bytes]]:
        """Those of the records that belong to a slot."""
        return self._scan(shard_ranges(self.state.slot_low, self.state.slot_high))

    def given_records(self) -> Iterator[tuple[bytes, bytes]]:
        """The records of the slots that the shard has given away."""
        given = self.state.given
        return self._scan(shard_ranges(*given[1:]) if given is not None else [])

    def _scan(self, ranges: list[tuple[bytes, bytes]]) -> Iterator[tuple[bytes, bytes]]:
        scans = [self.engine.scan(low, high) for low, high in ranges]
        return (pair for scan in scans for pair in scan)

    # Committed entries

    def own_effects(self, entry: Entry) -> Effects | None:
        """The effects in the entry, if this node still has them because it proposed the entry."""
        raise NotImplementedError

    def is_idle(self) -> bool:
        """Whether no batch of this node is in flight."""
        raise NotImplementedError

    def unowned(self, child: ShardRange) -> list[tuple[bytes, bytes]]:
        """The engine's ranges in the child's slots that no replica on this node needs."""
        return []

    def narrower(self, child: ShardRange) -> ShardState | None:
        """The state of this node's replica of the child, if it has one that lacks some of these slots. The
        node may give that replica the slots instead, and then returns None."""
        return None

    def apply_held(self, groups: list[Group]) -> None:
        """Apply the committed entries, up to the first one that needs slots which another replica on this
        node still has. Two replicas would overwrite each other's data. While a snapshot replaces the data,
        nothing is applied: these entries are older than the snapshot."""
        if self.core.incomplete:
            return
        committed, self.held = self.held, []
        has_split = False
        for position, entry in enumerate(committed):
            # The slots may be those of a child that only these entries create.
            has_split = has_split or entry.kind == SPLIT
            if entry.kind == TAKE:
                take = decode_take(entry.data)
                if take.giver not in self.state.taken and (
                    has_split
                    or not self._make_free(self.id, take.slot_low, take.slot_high, take.epoch)
                ):
                    committed, self.held = committed[:position], committed[position:]
                    break
        if self.held or self.core.paused:
            self.core.hold_back(_is_full(self.held))
        if committed:
            self._apply(committed, groups)

    def _apply(self, committed: list[Entry], groups: list[Group]) -> None:
        state = self.state
        for entry in committed:
            if entry.index != state.applied_index + 1:
                raise violation(
                    "entries are applied in order, once",
                    shard=self.id, index=entry.index, applied=state.applied_index,
                )  # fmt: skip
            state.applied_index = entry.index
            state.applied_term = entry.term
            if entry.kind == EFFECTS:
                effects = self.own_effects(entry)
                if effects is None:
                    require_known(self.id, entry, _FIELDS[EFFECTS])
                    effects = decode_effects(entry.data)
                if self.census is not None or effects.expiring:
                    # Both need the records that the effects replace.
                    self.engine.write(groups)
                    groups.clear()
                    if self.census is not None:
                        self.census.note(effects, self.engine.get)
                    groups.append(([], effects.outdated_index(self.engine.get)))
                self._update_state(effects)
                groups.extend(effects.groups())
            elif entry.kind == DIGEST:
                groups.append(([], {self.state_key: encode_state(state)}))
                # The digest covers the data at exactly this index, so later entries must wait.
                self.engine.write(groups)
                groups.clear()
                if entry.index == self.digest_at:
                    self.frozen = (entry.index, self.records())
                    self.frozen_at = entry.index
            elif entry.kind == SPLIT:
                require_known(self.id, entry, _FIELDS[SPLIT])
                self.engine.write(groups)
                groups.clear()
                self._split(decode_split(entry.data), groups)
                # Later entries may begin another write. If only this one survives a crash, the child must not
                # exist beside a parent that still has its slots.
                groups.append(([], {self.state_key: encode_state(state)}))
            elif entry.kind == GIVE:
                self._give(int(entry.data))
            elif entry.kind == TAKE:
                require_known(self.id, entry, _FIELDS[TAKE])
                self.engine.write(groups)
                groups.clear()
                self._take(decode_take(entry.data), groups)
            elif entry.kind == CONFIG:
                require_known(self.id, entry, _FIELDS[CONFIG])
                state.members = decode_members(entry.data)
                state.config_index = entry.index
                self.config_changed = True
            elif entry.kind != EMPTY:
                raise written_by_newer(self.id, entry)
        groups.append(([], {self.state_key: encode_state(state)}))
        self.core.applied_to(state.applied_index)

    def _split(self, split: Split, groups: list[Group]) -> None:
        """Keep the slots below `split.at`. The others belong to the child from now on."""
        state = self.state
        place = ShardRange(split.child, split.at, state.slot_high, self.range.replicas)
        invariant(
            state.slot_low < split.at <= state.slot_high and self.is_idle(),
            "nothing runs around a split, and both halves have slots",
            shard=self.id, at=split.at,
        )  # fmt: skip
        state.epoch += 1
        child = ShardState(
            applied_index=1, applied_term=1, stamp_ms=state.stamp_ms, seq=state.seq, counts=split.counts,
            members=state.members, slot_low=place.slot_low, slot_high=place.slot_high, epoch=state.epoch,
            moment=state.moment, origin=state.origin,
        )  # fmt: skip
        state.counts = {
            kind: left
            for kind, count in state.counts.items()
            if (left := count - split.counts.get(kind, 0))
        }
        known = self.engine.get(state_key(split.child))
        forgotten = self.narrower(place) if known is None else None
        if forgotten is not None:
            # Only the cluster's record knew this replica, and other shards may get the slots that it lacks.
            # With the child's first record, it would replay its log over their data after a restart.
            groups.append(([], {state_key(split.child): encode_state(forgotten)}))
        elif known is None or decode_state(known).removed:
            # Otherwise this node learns late of the split, and its replica of the child is a leader's copy.
            groups += self._copies(split)
            groups.append(([], {state_key(split.child): encode_state(child)}))
        forgetting = self.receipts.forgetting
        marks, spared_us = forgetting.marks(state.stamp_ms - 1), forgetting.spared_us
        new = Child(place, state.epoch, self.deletions.copy(), marks, spared_us)
        self._go_on()
        self.take_slots(state.slot_low, split.at - 1)
        if forgotten is not None or decode_state(known).epoch > state.epoch:
            # This must be in the split's own write. After a crash, nothing would delete these data any more.
            groups.append((self.unowned(place), {}))
        self.children.append(new)

    def _copies(self, split: Split) -> list[Group]:
        """What every shard has of its own: the function libraries, and the receipts. A write that comes again
        may be for either half."""
        low, high = libraries_range(self.state.slot_low)
        prefix = libraries_range(split.at)[0]
        libraries: dict[bytes, bytes | None] = {
            prefix + address[len(low) :]: page for address, page in self.engine.scan(low, high)
        }
        return [([], libraries), ([], self.receipts.copy_for(split.child))]

    def _go_on(self) -> None:
        """The slots have changed, so the lock of the whole shard ends. There is no other lock."""
        if self.splitting:
            self.splitting = False
            self.locks.forget_grants()

    def _give(self, taker: int) -> None:
        """Give all slots to the shard `taker`. If that is this shard itself, only the epoch changes."""
        state = self.state
        if taker == self.id:
            state.epoch += 1
            return
        invariant(self.is_idle(), "nothing runs around a merge", shard=self.id)
        state.epoch += 1
        state.given = (taker, state.slot_low, state.slot_high)
        self._go_on()
        self.take_slots(state.slot_low, state.slot_low - 1)

    def _take(self, take: Take, groups: list[Group]) -> None:
        """Add what a neighbour has given, unless that has been done already."""
        state = self.state
        if take.giver in state.taken:
            return
        invariant(
            take.slot_low == state.slot_high + 1 and self.is_idle(),
            "nothing runs around a merge, and the shards are neighbours",
            shard=self.id, giver=take.giver,
        )  # fmt: skip
        shared = self.receipts.shared_with(take.receipts)
        self.receipts.forgetting.renew_pops(shared, state.stamp_ms - 1)
        state.taken = (*state.taken, take.giver)
        state.epoch = max(state.epoch, take.epoch) + 1
        state.stamp_ms = max(state.stamp_ms, take.stamp_ms)
        state.moment = max(state.moment, take.moment)
        # Versions must go on rising, or a WATCH could miss a change.
        state.seq = max(state.seq, take.seq)
        state.counts = {
            kind: state.counts.get(kind, 0) + take.counts.get(kind, 0)
            for kind in {**state.counts, **take.counts}
        }
        records: dict[bytes, bytes | None] = dict(take.records)
        groups.append(self._clearing(take))
        groups.append(([], {**records, **index_keys(records)}))
        receipts = self.receipts.merge(take.receipts)
        groups.append(([], receipts))
        self.receipts.apply(receipts)
        self.receipts.forgetting.note_merge(receipts)
        self.deletions.reset(state.seq)
        self._go_on()
        self.take_slots(state.slot_low, take.slot_high)

    def _clearing(self, take: Take) -> Group:
        """What deletes the data that this node has in the slots of `take`."""
        ranges = shard_ranges(take.slot_low, take.slot_high)
        giver = decode_state(self.engine.get(state_key(take.giver)))
        if self.view.is_counted or giver.given is None:
            return ranges, {}
        # This node has lost keys, so the giver's records may lack them, too. If the ranges were deleted, the
        # engine would forget the loss (runtime/lost.py), and reads would get nil instead of an error.
        return [], dict.fromkeys([key for key, _ in self._scan(ranges)])

    def take_slots(self, slot_low: int, slot_high: int) -> None:
        """The shard has these slots from now on."""
        state, view = self.state, self.view
        state.slot_low = view.slot_low = slot_low
        state.slot_high = view.slot_high = slot_high
        self.range = ShardRange(self.id, slot_low, slot_high, self.range.replicas)
        self.ranges = _ranges(self.range)
        self.census = None  # It has counted other slots.
        self.config_changed = True
        self.wake()

    def _update_state(self, effects: Effects) -> None:
        state = self.state
        state.stamp_ms = max(state.stamp_ms, effects.stamp_ms)
        state.seq = effects.seq
        if effects.moment > state.moment:
            state.moment = effects.moment
            state.origin = state.origin or effects.moment
        effects.count_into(state.counts)
        self.deletions.note(effects)
        if effects.transactions:
            self.locks.applied(effects.transactions)
        if effects.receipts:
            self.receipts.apply(effects.receipts)
        if self.wanted:
            # Deletions end an XREADGROUP. They come last, or a pop that they wake could pass an earlier one.
            items = effects.items
            wanted = [key for key in items if key in self.wanted]
            self.woken += sorted(wanted, key=lambda key: items[key] is None)
            for low, high in effects.ranges:
                self.woken += [key for key in self.wanted if low <= key < high]
        if self.changes is not None:
            self.changes.append(effects)

    def collect(self, wanted: bool) -> None:
        """Keep the changes of the batches from now on, or not any more."""
        if wanted != (self.changes is not None):
            self.changes = [] if wanted else None

    def expect(self, slot_low: int, slot_high: int, epoch: int) -> None:
        """A snapshot begins to replace the data. The shard has its slots since `epoch`. From now on, this
        replica has them and no others."""
        state = self.state
        self.frozen_at = 0
        state.incomplete = True
        state.epoch = epoch
        # A snapshot without slots comes from a shard that has given them away. This replica may still have
        # them, and keeps them until the snapshot is installed.
        if slot_low <= slot_high:
            state.given = None
            state.slot_low, state.slot_high = slot_low, slot_high
            self.range = ShardRange(self.id, slot_low, slot_high, self.range.replicas)
            self.ranges = _ranges(self.range)

    def reset_to(self, state: ShardState) -> None:
        """Continue from the state of a snapshot that has replaced the data."""
        self.state = state
        self.held = []
        self.core.hold_back(False)
        self.take_slots(state.slot_low, state.slot_high)
        self.deletions.reset(state.seq)
        self.locks.load(self.engine.scan(*transactions_range(self.id)))
        self.receipts.load(self.engine.scan(*receipts_range(self.id)))


def _is_full(held: list[Entry]) -> bool:
    """Whether a replica holds so many entries that the others have to stay in the log."""
    if len(held) >= limits.HELD_ENTRIES_MAX:
        return True
    return sum([len(entry.data) for entry in held]) >= limits.HELD_BYTES_MAX


def _ranges(place: ShardRange) -> list[tuple[bytes, bytes]]:
    """The engine's ranges [low, high) of a shard's data, transactions and receipts."""
    data = shard_ranges(place.slot_low, place.slot_high)
    return [*data, transactions_range(place.id), receipts_range(place.id)]
