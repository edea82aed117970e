"""Builds the data of a whole cluster as of one moment (history_clock.py), for restores and the simulator.

The steps of all shards are applied to one engine, in the order of `Position.order`. A split moves no data,
because engine keys name slots and not shards. A base, which is a copy of a shard, replaces everything in its
slots, and so does TAKE. At the end, intents whose decision is there are completed, and the others dropped.
"""

from collections.abc import Container, Iterable, Iterator

import msgspec

from quoit.data.effects import Effects, decode_effects
from quoit.data.keys import MAIN, flushed_ranges, shard_ranges
from quoit.data.record import decode_record, encode_record
from quoit.quorum.agreement import CONFIG, DIGEST, EFFECTS, EMPTY, GIVE, SPLIT, TAKE, Entry
from quoit.shard.intents import Intent, decode_intent, is_intent, split_key, transactions_range
from quoit.shard.merging import Take, decode_take
from quoit.shard.newer import require_known, written_by_newer
from quoit.shard.splitting import decode_split
from quoit.shard.state import ShardState
from quoit.storage.api import Engine

__all__ = ["Base", "Position", "Replay", "Step", "steps"]

_TRANSACTIONS = b"t"


class Position(msgspec.Struct, frozen=True, array_like=True):
    """A shard after the entry at `index`. The other fields are those of ShardState."""

    shard: int
    index: int
    slot_low: int
    slot_high: int
    moment: int = 0
    epoch: int = 0
    given: tuple[int, int, int] | None = None
    taken: tuple[int, ...] = ()

    @classmethod
    def of(cls, shard: int, state: ShardState) -> "Position":
        """The position of a replica with this state."""
        return cls(
            shard, state.applied_index, state.slot_low, state.slot_high, state.moment, state.epoch,
            state.given, state.taken,
        )  # fmt: skip

    @property
    def order(self) -> tuple[int, int, int]:
        """Rises from each step that concerns a slot to the next one, also across splits and merges."""
        return self.moment, self.epoch, self.index


class Base(msgspec.Struct, frozen=True):
    """A copy of a shard: its write counter, and its records, pages, intents and decisions in parts."""

    seq: int
    parts: Iterable[list[tuple[bytes, bytes]]]


Step = tuple[Position, Effects | Take | Base | Position | None]
"""The position after an entry or a base, and what has happened. For a split, that is the child's start."""


def steps(at: Position, entries: Iterable[Entry]) -> Iterator[Step]:
    """A step for each of the entries that follow `at`. The positions change as StateMachine changes the
    shard's state. Raises BadRequest for entries of a newer release."""
    replace = msgspec.structs.replace
    for entry in entries:
        at = replace(at, index=entry.index)
        what: Effects | Take | Position | None = None
        if entry.kind == EFFECTS:
            require_known(at.shard, entry, 1 + len(Effects.__struct_fields__))
            what = decode_effects(entry.data)
            at = replace(at, moment=max(at.moment, what.moment))
        elif entry.kind == SPLIT:
            split = decode_split(entry.data)
            what = Position(split.child, 1, split.at, at.slot_high, at.moment, at.epoch + 1)
            at = replace(at, slot_high=split.at - 1, epoch=at.epoch + 1)
        elif entry.kind == GIVE:
            at = replace(at, epoch=at.epoch + 1)
            if (taker := int(entry.data)) != at.shard:
                at = replace(
                    at, given=(taker, at.slot_low, at.slot_high), slot_high=at.slot_low - 1
                )
        elif entry.kind == TAKE:
            require_known(at.shard, entry, len(Take.__struct_fields__))
            take = decode_take(entry.data)
            if take.giver not in at.taken:
                what = take
                at = replace(
                    at, slot_high=take.slot_high, moment=max(at.moment, take.moment),
                    epoch=max(at.epoch, take.epoch) + 1, taken=(*at.taken, take.giver),
                )  # fmt: skip
        elif entry.kind not in (CONFIG, DIGEST, EMPTY):
            raise written_by_newer(at.shard, entry)
        yield at, what


class Replay:
    """Writes records and pages into an engine. It leaves out receipts and the expiry index.

    seq           the greatest write counter of any shard
    slots         shard -> its first and last slot
    transactions  engine key -> intent or decision
    """

    def __init__(self, engine: Engine) -> None:
        self.engine = engine
        self.seq = 0
        self.slots: dict[int, tuple[int, int]] = {}
        self.transactions: dict[bytes, bytes] = {}

    def apply(self, step: Step) -> None:
        """Apply the next step."""
        at, what = step
        self.slots[at.shard] = (at.slot_low, at.slot_high)
        if isinstance(what, Effects):
            self.engine.write([(what.ranges, what.items)])
            for key, record in what.transactions.items():
                if record is None:
                    self.transactions.pop(key, None)
                else:
                    self.transactions[key] = record
        elif isinstance(what, Take):
            self.engine.write([(shard_ranges(what.slot_low, what.slot_high), dict(what.records))])
        elif isinstance(what, Base):
            self._replace(at, what)
        else:
            return
        self.seq = max(self.seq, what.seq)

    def _replace(self, at: Position, base: Base) -> None:
        low, high = transactions_range(at.shard)
        self.transactions = {
            key: record for key, record in self.transactions.items() if not low <= key < high
        }
        self.engine.write([(shard_ranges(at.slot_low, at.slot_high), {})])
        for part in base.parts:
            self.transactions.update(pair for pair in part if pair[0][:1] == _TRANSACTIONS)
            self.engine.write([([], dict(pair for pair in part if pair[0][:1] != _TRANSACTIONS))])

    def finish(self, current: Container[int], decisions: Iterable[bytes] = ()) -> None:
        """End the transactions that are under way. `current` are the shards whose steps are known up to the
        moment. Others have ended earlier, and so have their transactions. `decisions` are the engine keys of
        further decisions."""
        known = {key: raw for key, raw in self.transactions.items() if _shard_of(key) in current}
        decided = {split_key(key) for key in (*known, *decisions) if not is_intent(key)}
        for key, record in known.items():
            if is_intent(key) and split_key(key) in decided:
                self._commit(decode_intent(record), *self.slots[_shard_of(key)])
        self.transactions = {}

    def _commit(self, intent: Intent, slot_low: int, slot_high: int) -> None:
        """Do what the step COMMIT would have done (intents.py)."""
        engine = self.engine
        for db in intent.flushed:
            engine.write([(flushed_ranges(db, slot_low, slot_high), {})])
        self.seq += 1
        items = dict(intent.items)
        for key, raw in intent.items.items():
            if raw is not None and key[:1] == MAIN:
                record = decode_record(raw)
                items[key] = encode_record(record.type, self.seq, record.expire_ms, record.payload)
        engine.write([([], items)])


def _shard_of(key: bytes) -> int:
    """The shard that has the intent or decision with this engine key."""
    return int.from_bytes(key[1:5], "big")
