"""Deletes the pages of large values whose records a salvage could not copy.

Only its record says which pages a key has. So no deletion of a lost key could remove them, and they would
outlast every round of erasure. The damaged files still have them.

A record is not lost if the log or a prepared transaction will write it again. In doubt, all pages stay.
"""

from collections.abc import Iterable, Iterator

import structlog

from quoit.base.errors import Corruption
from quoit.data.effects import decode_effects
from quoit.data.keys import GENERATION_BYTES, MAIN, PAGE, generation_prefix, is_library, prefix_end
from quoit.data.record import generation_of
from quoit.quorum.agreement import EFFECTS
from quoit.shard.intents import decode_intent, is_intent, transactions_range
from quoit.storage.api import Engine, Recovery

__all__ = ["drop_orphans"]

_SLOT_END = 4
"""Engine keys begin with so many bytes for their kind, database and slot."""

_Pairs = Iterable[tuple[bytes, bytes | None]]

logger = structlog.get_logger("quoit")


def drop_orphans(
    engine: Engine, gaps: list[tuple[bytes, bytes]], applied: dict[int, int], recovery: Recovery
) -> None:
    """Delete the pages without a record in the slots whose records have these gaps. `applied` has each
    shard's applied index in the engine."""
    orphans: dict[bytes, bytes | None] = {}
    for low, high in dict.fromkeys(_slots(*gap) for gap in gaps if gap[0].startswith(MAIN)):
        used = set(_generations(engine.scan(MAIN + low, MAIN + high)))
        for address, _ in engine.scan(PAGE + low, PAGE + high):
            if address[:GENERATION_BYTES] not in used and not is_library(address):
                orphans[address[:GENERATION_BYTES]] = None
    if not orphans:
        return
    try:
        for generation in _generations(_still_to_write(engine, applied, recovery)):
            orphans.pop(generation, None)
    except Corruption as error:
        logger.warning("lost_pages_kept", reason=str(error))
    else:
        engine.write([([], orphans)])


def _slots(low: bytes, high: bytes) -> tuple[bytes, bytes]:
    """A range of records, widened to whole slots, without the first byte of its ends."""
    end = prefix_end(high[:_SLOT_END]) if len(high) > _SLOT_END else high
    return low[1:_SLOT_END], end[1:] if end.startswith(MAIN) else b"\xff"


def _generations(pairs: _Pairs) -> Iterator[bytes]:
    """The prefixes of the pages to which the records among these pairs refer."""
    for key, raw in pairs:
        if raw and key.startswith(MAIN) and (generation := generation_of(raw)):
            yield generation_prefix(key, generation)


def _still_to_write(engine: Engine, applied: dict[int, int], recovery: Recovery) -> _Pairs:
    """What the log and prepared transactions may write. Raises Corruption if that is unknown."""
    if recovery.damaged or recovery.amnesia or not applied.keys() <= recovery.shards.keys():
        raise Corruption("the log is damaged or incomplete")
    for shard, log in recovery.shards.items():
        index = applied.get(shard, 0)
        if log.damaged or log.compacted[0] + len(log.entries) < index:
            raise Corruption("the log is damaged or older than the data")
        yield from _intended(engine.scan(*transactions_range(shard)))
        for entry in log.entries:
            if entry.kind == EFFECTS and entry.index > index:
                if not entry.data:
                    raise Corruption("the log has more new entries than a recovery keeps in memory")
                effects = decode_effects(entry.data)
                yield from effects.items.items()
                yield from _intended(effects.transactions.items())


def _intended(transactions: _Pairs) -> _Pairs:
    for key, raw in transactions:
        if raw and is_intent(key):
            yield from decode_intent(raw).items.items()
