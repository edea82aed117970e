"""Avoids a salvage (salvage.py) by going back to the engine as it was before the last flushes.

If the damage is only in the newest tables, and the log still has all that is in them, these tables are left
out, and nothing is lost. After a power cut, disks that ignore syncs have such damage. If the log is older
than the newest table, that is done only if the table is of no use any more.

A node with peers goes back in the same way if the last record of the manifest is torn, to avoid a rebuild.
So does a rescue (backup/rescue.py), which only reads the directory.
"""

import contextlib
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path
from tempfile import TemporaryDirectory

import structlog

from quoit.base.errors import DiskFault, DiskFull, EngineDamaged
from quoit.runtime.damaged_engine import (
    UNFINISHED,
    link_tables,
    open_damaged,
    opened_without,
)
from quoit.runtime.disk import RealDisk, fault, may_pass, stop_if_shortage, survived
from quoit.runtime.gaps import END, can_get
from quoit.runtime.linked_engine import named_after
from quoit.runtime.manifest import cut_torn_tail, has_torn_tail
from quoit.runtime.old_states import has_ended
from quoit.runtime.own_records import (
    is_behind,
    newest_own,
)
from quoit.runtime.paths import exists, matching
from quoit.runtime.spares import OWN_RANGES, read_own
from quoit.shard.state import ShardState, decode_state, encode_state, state_key
from quoit.storage.api import Recovery
from quoit.storage.engine import RocksEngine

__all__ = ["before_torn_record", "has_marked_replica", "leave_out_newest", "leave_out_torn_record"]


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
    if exists(older):
        # Without this directory, a salvage would lose keys that the log has.
        raise DiskFault(
            f"{older} is left from an earlier salvage and could not be deleted: check the disk, delete or "
            "rename that directory, then start the node again"
        )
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
            if may_pass(error) or isinstance(failure, DiskFull):
                shutil.rmtree(older, ignore_errors=True)
                raise failure from error
        logger.warning("older_data_damaged", reason=str(error))
    shutil.rmtree(older, ignore_errors=True)
    return None


def leave_out_torn_record(data: Path, read_log: Callable[[], Recovery]) -> bool:
    """Cut off a torn end of the manifest if that costs no data, and return whether it was cut off.
    Raises Shortage."""
    older = data / "older"
    try:
        if not has_torn_tail(data) or has_marked_replica(data):
            return False
        shutil.rmtree(older, ignore_errors=True)
        older.mkdir()
        tables = [table.name for table in matching(data, "*.sst")]
        link_tables(data, tables, older)
        with opened_without(data, older, []) as one:
            if not _lacks_nothing(one, tables, read_log()):
                return False
        # After the cut, no start comes here again, so the links would keep deleted data for ever.
        shutil.rmtree(older)
        RealDisk(str(data)).sync_directory()
        cut_torn_tail(data)
    except (EngineDamaged, DiskFault, OSError) as error:
        stop_if_shortage(error)
        logger.warning("older_data_damaged", reason=survived(error))
        return False
    finally:
        shutil.rmtree(older, ignore_errors=True)
    logger.warning("recovered", note="a torn record at the end of the manifest was cut off")
    return True


@contextlib.contextmanager
def before_torn_record(
    data: Path, read_log: Callable[[], Recovery]
) -> Iterator[RocksEngine | None]:
    """The engine as `leave_out_torn_record` would leave it, or None if that would cut nothing off. Nothing in
    `data` changes: a temporary directory has the shorter manifest and links to the tables."""
    with contextlib.ExitStack() as opened:
        engine = None
        try:
            if has_torn_tail(data) and not has_marked_replica(data):
                older = Path(opened.enter_context(TemporaryDirectory(prefix="quoit-")))
                tables = [table.name for table in matching(data, "*.sst")]
                for name in tables:
                    (older / name).symlink_to(data.absolute() / name)
                one = opened.enter_context(opened_without(data, older, []))
                # RocksDB has read the manifest, whose names of keys should not outlast a killed process.
                for manifest in matching(older, "MANIFEST-*"):
                    manifest.unlink()
                engine = one if _lacks_nothing(one, tables, read_log()) else None
        except (EngineDamaged, OSError) as error:
            # After other errors, the caller opens `data` itself, and gets one that names it.
            stop_if_shortage(error)
        if engine is not None:
            opened.enter_context(named_after(data, older))
        yield engine


def _lacks_nothing(engine: RocksEngine, tables: list[str], recovery: Recovery) -> bool:
    """Whether the engine from before a torn record has all its tables, and the log goes on from there. The
    record may have been complete once, and the tables that it has added are lost with it."""
    has_tables = engine.sizes().keys() <= set(tables)
    own = dict(engine.scan(*OWN_RANGES[0]))
    _ignore_old_damage(recovery, own)
    # A replica has no state record before its first flush, and then needs all of its log.
    own = {state_key(shard): encode_state(ShardState()) for shard in recovery.shards} | own
    return has_tables and _log_has_rest(recovery, own)


def _ignore_old_damage(recovery: Recovery, own: dict[bytes, bytes]) -> None:
    """Clear the marks that a log keeps for ever: that it was once damaged, and that a replica was not whole
    when it was removed. The node handles both after a cut as after any crash."""
    recovery.amnesia = False
    for shard, log in recovery.shards.items():
        if decode_state(own.get(state_key(shard))).removed and has_ended(log):
            log.damaged = False


def has_marked_replica(data: Path) -> bool:
    """Whether a replica was incomplete at the last flush, according to the spare copy. A digest marks wrong
    data in this way, and no entry of the log repeats that."""
    low, high = OWN_RANGES[0]
    states = (decode_state(raw) for key, raw in read_own(data).items() if low <= key < high)
    return any(state.incomplete for state in states)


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
