"""Opens a damaged engine for reading, with all of its tables or only some."""

import contextlib
import shutil
from collections.abc import Callable, Iterator
from functools import partial
from itertools import chain, islice
from pathlib import Path
from typing import TypeVar

import structlog

from quoit.base.errors import DiskFault, DiskFull, EngineDamaged
from quoit.runtime.disk import fault, is_io_error, patiently
from quoit.runtime.manifest import check_manifest, cut_torn_tail, is_finished, without_tables
from quoit.runtime.spares import forget_options, mend
from quoit.runtime.table_end import find_sessions, renew_ends
from quoit.storage.api import LOSSES
from quoit.storage.engine import RocksEngine

__all__ = ["MendedEngine", "UNFINISHED", "link_tables", "open_damaged", "opened_without"]

_T = TypeVar("_T")
UNFINISHED = LOSSES[0]
"""An engine has this key while a salvage fills it. Its applied indexes say nothing about its data then."""

logger = structlog.get_logger("quoit")


class MendedEngine(RocksEngine):
    """Reads files in which `mend` has replaced all that the disk could not read.

    A new error of the disk may pass. It must not make a gap, because lost.py would then find no damage, and
    the keys would be missing in silence. So reads are repeated, and then raise DiskFault. If the error stays,
    `mend` handles it at the next start."""

    def __init__(self, path: Path) -> None:
        _insist(partial(super().__init__, str(path), read_only=True))

    def get(self, key: bytes) -> bytes | None:
        """See Engine."""
        return _insist(partial(super().get, key))

    def scan(
        self, low: bytes, high: bytes, *, reverse: bool = False
    ) -> Iterator[tuple[bytes, bytes]]:
        """See Engine."""
        scan = partial(super().scan, reverse=reverse)

        def begin() -> Iterator[tuple[bytes, bytes]]:
            pairs = scan(low, high)
            return chain(list(islice(pairs, 1)), pairs)

        while True:
            try:
                for key, value in _insist(begin):
                    yield key, value
                    low, high = (low, key) if reverse else (key + b"\0", high)
                return
            except EngineDamaged as error:
                if not is_io_error(error):
                    raise


def _insist(read: Callable[[], _T]) -> _T:
    """Like `patiently`, but an error of the disk that stays raises DiskFault."""
    try:
        return patiently(read)
    except EngineDamaged as error:
        if not is_io_error(error):
            raise
        raise DiskFault(
            f"{error}; the node stops, so that its salvage leaves nothing out: check the disk, then "
            "start it again"
        ) from error


def open_damaged(data: Path) -> RocksEngine:
    """Open a damaged engine to read what is left. Raises EngineDamaged if not even that is possible, and
    DiskFault."""
    try:
        forget_options(data)
        sessions = find_sessions(data)
        mended = mend(data, is_finished)
        cut_torn_tail(data)
        check_manifest(data)
        mended += renew_ends(data, sessions)
    except OSError as error:
        failure = fault(f"repairing the data in {data}", error)
        if isinstance(failure, DiskFull):
            raise failure from error
        raise EngineDamaged(f"the data in {data} cannot be repaired: {error}") from error
    if mended:
        logger.warning("engine_files_repaired", files=mended)
    return MendedEngine(data)


def link_tables(data: Path, tables: list[str], place: Path) -> None:
    """Let the directory `place` have these tables, too, except for those that are missing. They are copied
    if the file system has no hard links. Raises OSError."""
    for name in tables:
        with contextlib.suppress(FileNotFoundError):
            try:
                (place / name).hardlink_to(data / name)
            except OSError:
                shutil.copyfile(data / name, place / name)


@contextlib.contextmanager
def opened_without(
    data: Path, older: Path, names: list[str], levels: dict[str, int] | None = None
) -> Iterator[RocksEngine]:
    """The engine in `older`, which has the tables of `data` except for these. Raises EngineDamaged."""
    manifest, content = without_tables(data, names, levels)
    (older / manifest).write_bytes(content)
    (older / "CURRENT").write_text(f"{manifest}\n")
    engine = MendedEngine(older)
    try:
        yield engine
    finally:
        engine.close()
