"""Opens a SQLite file for `quoit sql import`, in the form that a store needs: pages of 4 KiB and no WAL."""

import shutil
import sqlite3
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import IO, Any

from quoit.client.sql.transfer import PAGE_BYTES
from quoit.runtime.paths import exists

__all__ = ["MAGIC", "Unsuitable", "steady"]

MAGIC = b"SQLite format 3\0"
_LAST_WRITER = slice(96, 100)
"""Where the header has the version of the SQLite that has written the file last."""
_ANY_SCHEMA = "writable_schema = on"
"""With this PRAGMA, SQLite skips the parts of a schema that it cannot parse."""
_CANNOT_WRITE = ("SQLITE_CANTOPEN", "SQLITE_READONLY")


class Unsuitable(Exception):
    """The file cannot be imported. The text says why."""


@contextmanager
def steady(path: Path) -> Iterator[IO[bytes]]:
    """One committed state of a database, even if programs use it. If it needs another form, this is a
    temporary copy. Otherwise it is the file itself, and its writers have to wait.

    Raises Unsuitable and OSError."""
    if not path.is_file():
        raise Unsuitable("there is no such file" if not path.exists() else "it is not a plain file")
    with ExitStack() as stack:
        # Closing any descriptor of a file ends SQLite's locks on it, so this one stays open as long.
        file = stack.enter_context(path.open("rb", buffering=0))
        if not (head := file.read(_LAST_WRITER.stop)).startswith(MAGIC):
            raise Unsuitable("it is not a SQLite file" if head else "it is empty")
        path = path.resolve()
        try:
            try:
                source = _reading(stack, f"{path.as_uri()}?mode=ro", head)
            except sqlite3.OperationalError as error:
                if not error.sqlite_errorname.startswith(_CANNOT_WRITE):
                    raise
                # SQLite has to undo the work of a crashed program, or to index a WAL in a read-only place.
                path = _copy_with_journals(path, _temporary(stack))
                file = stack.enter_context(path.open("rb", buffering=0))
                source = _reading(stack, path.as_uri(), head)
            if not _pragma(source, "page_count"):
                raise Unsuitable("it is empty, because its first transaction has not committed")
            _check_length(source, path)
            if (
                _pragma(source, "page_size") != PAGE_BYTES
                or _pragma(source, "journal_mode") == "wal"
            ):
                copy = _temporary(stack)
                _convert(source, copy)
                source.rollback()
                file = stack.enter_context(copy.open("r+b", buffering=0))
                # An import of its export has to know, too, that the schema may need a newer SQLite.
                file.seek(_LAST_WRITER.start)
                file.write(head[_LAST_WRITER])
        except sqlite3.Error as error:
            raise Unsuitable(f"SQLite says: {error}") from None
        file.seek(0)
        yield file


def _temporary(stack: ExitStack) -> Path:
    return Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="quoit-")), "db")


def _reading(stack: ExitStack, address: str, head: bytes) -> sqlite3.Connection:
    """A connection whose transaction has begun to read the file that begins with `head`."""
    connection = stack.enter_context(closing(sqlite3.connect(address, uri=True)))
    connection.execute("begin")
    # This refuses a truncated file, which _ANY_SCHEMA would let pass.
    _pragma(connection, "schema_version")
    major, minor, patch = sqlite3.sqlite_version_info
    if int.from_bytes(head[_LAST_WRITER]) > major * 1_000_000 + minor * 1000 + patch:
        # The driver's SQLite is usually newer than Python's, so even an export may have unknown syntax.
        connection.execute(f"pragma {_ANY_SCHEMA}")
    connection.execute("select count(*) from sqlite_master").fetchall()
    return connection


def _check_length(source: sqlite3.Connection, path: Path) -> None:
    """Raise Unsuitable if a part of the last page is missing. SQLite would read zeros there."""
    wal = Path(f"{path}-wal")
    if exists(wal) and wal.stat().st_size:
        return  # The last pages may be there.
    length = _pragma(source, "page_count") * _pragma(source, "page_size")
    if (size := path.stat().st_size) < length:
        raise Unsuitable(f"it is truncated: it has {size:,} of {length:,} bytes")


def _copy_with_journals(path: Path, copy: Path) -> Path:
    """Copy a database without SQLite's locks. Raises Unsuitable if somebody writes it meanwhile."""

    def states() -> dict[str, tuple[int, int]]:
        files = {end: Path(f"{path}{end}") for end in ("", "-wal", "-journal")}
        found = {end: file.stat() for end, file in files.items() if exists(file)}
        return {end: (one.st_size, one.st_mtime_ns) for end, one in found.items()}

    before = states()
    for end in before:
        shutil.copyfile(f"{path}{end}", f"{copy}{end}")
    if states() != before:
        raise Unsuitable("it has changed while it was read; stop the program that writes it")
    return copy


def _pragma(connection: sqlite3.Connection, text: str) -> Any:
    return connection.execute(f"pragma {text}").fetchone()[0]


def _convert(source: sqlite3.Connection, path: Path) -> None:
    with closing(sqlite3.connect(path, isolation_level=None)) as copy:
        copy.execute("pragma synchronous = off")
        source.backup(copy)
        copy.execute(f"pragma {_ANY_SCHEMA}")
        _pragma(copy, "journal_mode = delete")
        if _pragma(copy, "page_size") == PAGE_BYTES:
            return
        resized = path.with_name("resized")
        copy.execute(f"pragma page_size = {PAGE_BYTES}")
        # A plain VACUUM renumbers rows, to which a full-text index or the program may refer.
        copy.execute("vacuum into ?", (str(resized),))
    resized.replace(path)
