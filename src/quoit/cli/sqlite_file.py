"""Opens a SQLite file for `quoit sql import`, in the form that a store needs: pages of 4 KiB and no WAL."""

import sqlite3
import tempfile
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from pathlib import Path
from typing import IO

from quoit.client.sql.transfer import PAGE_BYTES

__all__ = ["MAGIC", "Unsuitable", "steady"]

MAGIC = b"SQLite format 3\0"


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
        if file.read(len(MAGIC)) != MAGIC:
            raise Unsuitable("it is not a SQLite file")
        try:
            address = f"{path.resolve().as_uri()}?mode=ro"
            source = stack.enter_context(closing(sqlite3.connect(address, uri=True)))
            source.execute("begin")
            source.execute("select count(*) from sqlite_master").fetchall()
            if (
                _pragma(source, "page_size") != PAGE_BYTES
                or _pragma(source, "journal_mode") == "wal"
            ):
                copy = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="quoit-")), "db")
                _convert(source, copy)
                source.rollback()
                file = stack.enter_context(copy.open("rb", buffering=0))
        except sqlite3.Error as error:
            raise Unsuitable(f"SQLite says: {error}") from None
        file.seek(0)
        yield file


def _pragma(connection: sqlite3.Connection, text: str) -> object:
    return connection.execute(f"pragma {text}").fetchone()[0]


def _convert(source: sqlite3.Connection, path: Path) -> None:
    with closing(sqlite3.connect(path, isolation_level=None)) as copy:
        copy.execute("pragma synchronous = off")
        source.backup(copy)
        _pragma(copy, "journal_mode = delete")
        if _pragma(copy, "page_size") != PAGE_BYTES:
            copy.execute(f"pragma page_size = {PAGE_BYTES}")
            copy.execute("vacuum")
