"""Avoids a salvage (salvage.py) by going back to the engine as it was before the last flushes.

If the damage is only in the newest tables, and the log still has all that is in them, these tables are left
out, and nothing is lost. After a power cut, disks that ignore syncs have such damage. If the log is older
than the newest table, that is done only if the table is of no use any more.
"""

import contextlib
import shutil
from pathlib import Path

import structlog

from quoit.base.errors import DiskFull, EngineDamaged
from quoit.runtime.damaged_engine import (
    UNFINISHED,
    link_tables,
    open_damaged,
    opened_without,
)
from quoit.runtime.disk import fault, is_io_error
from quoit.runtime.gaps import END, can_get
from quoit.runtime.own_records import (
    is_behind,
    newest_own,
)
from quoit.runtime.spares import OWN_RANGES
from quoit.shard.state import decode_state
from quoit.storage.api import Recovery
from quoit.storage.engine import RocksEngine

__all__ = ["leave_out_newest"]


logger = structlog.get_logger("quoit")


def leave_out_newest(data: Path, recovery: Recovery) -> Path | None:
    """A directory in `data` with the same engine as it was before some of the last flushes. It has no damage,
    and the log goes on from there. None if there is no such state, or if the newest table still has changes
    that the log lacks. Raises EngineDamaged if nothing can be read, and DiskFault."""
    source = open_damaged(data)
    new = _dispensable(source)
    tables = {name: (first, last) for name, first, last in source.tables()}
    is_of_use = bool(new) and any(can_get(source, key) for key in tables[new[0]])
    source.close()
    if is_of_use and is_behind(recovery, newest_own(data)):
        return None
    older = data / "older"
    shutil.rmtree(older, ignore_errors=True)
    if not new:
        return None
    try:
        older.mkdir()
        link_tables(data, list(tables), older)
        most = 0
        for count in range(1, len(new) + 1):
            with (
                contextlib.suppress(EngineDamaged),
                opened_without(data, older, new[:count]) as one,
            ):
                if one.get(UNFINISHED) is not None:
                    break
                if not _log_has_rest(recovery, dict(one.scan(*OWN_RANGES[0]))):
                    break
                most = count
        if most:
            with opened_without(data, older, new[:most]) as one:
                for _ in one.scan(b"", END):
                    pass
            return older
    except (EngineDamaged, OSError) as error:
        if isinstance(error, OSError):
            failure = fault(f"filling {older}", error)
            # These faults may pass, and a salvage would then lose keys that the log has.
            if is_io_error(error) or isinstance(failure, DiskFull):
                shutil.rmtree(older, ignore_errors=True)
                raise failure from error
        logger.warning("older_data_damaged", reason=str(error))
    shutil.rmtree(older, ignore_errors=True)
    return None


def _dispensable(source: RocksEngine) -> list[str]:
    """The new tables, newest first, without those whose data a merged state record may count as applied.

    RocksDB merges a table before older ones that it does not overlap. So the oldest new tables may have been
    passed over if they have no state records, and a table with such records was made after them. Only older
    releases allowed that (storage/engine.py)."""
    new = source.new_tables()
    with_states = [name for name, first, _ in source.tables() if first < OWN_RANGES[0][1]]
    merged = max((int(Path(name).stem) for name in with_states if name not in new), default=0)
    while new and new[-1] not in with_states and int(Path(new[-1]).stem) < merged:
        new.pop()
    return new


def _log_has_rest(recovery: Recovery, own: dict[bytes, bytes]) -> bool:
    """Whether the log has all entries that an engine with these records of the node lacks."""
    states = {int.from_bytes(key[1:], "big"): decode_state(raw) for key, raw in own.items()}
    if recovery.damaged or recovery.amnesia or states.keys() != recovery.shards.keys():
        return False
    for shard, state in states.items():
        log = recovery.shards[shard]
        first, term = log.compacted
        has_rest = first <= state.applied_index <= first + len(log.entries)
        # The log of a removed replica ends without a term, unless the shard has returned since.
        is_gone = state.removed and not (term or log.entries)
        if log.damaged or state.incomplete or not (has_rest or is_gone):
            return False
    return bool(states)
