"""The state file of a copy, which says which keys of the target are ours.

A key is ours while it holds what this copy wrote there or found equal to the source. Only such keys are
replaced or deleted without being asked. The file is a SQLite database:

    owned(name, before, after)  name is a hash of database and key. A row is stored before the key is written,
                                with the digests of the old and the new value, so a crash leaves either
    exact(name, before, after)  the same rows with whole fingerprints. Older releases change only `owned`, so
                                a row counts only while it has the same digests
    notes(name, text)           the scratch keys' token, the source's IDs and role, and a setting to put back

It has no names of keys, no values and no passwords. If it is lost, keys that differ become conflicts.
"""

import hashlib
import secrets
import sqlite3
from collections.abc import Iterable
from pathlib import Path

from quoit.copying.errors import Unsuitable
from quoit.copying.value import DIGEST_BYTES, descends

__all__ = ["Ledger"]

_SCHEMA = """
PRAGMA locking_mode = EXCLUSIVE;
PRAGMA journal_mode = WAL;
PRAGMA synchronous = NORMAL;
BEGIN EXCLUSIVE;
CREATE TABLE IF NOT EXISTS owned (name BLOB PRIMARY KEY, before BLOB, after BLOB) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS exact (name BLOB PRIMARY KEY, before BLOB, after BLOB) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS notes (name TEXT PRIMARY KEY, text TEXT);
COMMIT;
"""


def _name(db: int, key: bytes) -> bytes:
    return hashlib.blake2b(b"%d %b" % (db, key), digest_size=16).digest()


def _digests(fingerprints: Iterable[bytes]) -> tuple[bytes, ...]:
    return tuple(fingerprint[:DIGEST_BYTES] for fingerprint in fingerprints)


class Ledger:
    """The open state file of the copy that `job` describes. Only one process can have it, and only one
    thread may use it.

    is_resumed  whether an earlier run has left the file
    token       distinguishes the scratch keys of this copy from those of others
    """

    def __init__(self, directory: Path, job: str) -> None:
        name = hashlib.blake2b(job.encode(errors="surrogateescape"), digest_size=8).hexdigest()
        self._path = directory / f"copy-{name}.sqlite"
        try:
            directory.mkdir(parents=True, exist_ok=True)
            self._path.touch(mode=0o600)
            self._file = sqlite3.connect(self._path, timeout=0)
            self._file.executescript(_SCHEMA)
        except (OSError, sqlite3.Error) as error:
            if "locked" in str(error):
                raise Unsuitable("the same copy is running already") from None
            raise Unsuitable(
                f"cannot use the state file {self._path}: {error}; XDG_STATE_HOME chooses another place"
            ) from None
        token = self.recall("token")
        self.is_resumed = token is not None
        self.token = token or secrets.token_hex(16)
        self.note("token", self.token)

    def owns(self, db: int, key: bytes, fingerprint: bytes) -> bool:
        """Whether a key of the target that has this fingerprint is ours."""
        name = _name(db, key)
        digests, exact = self._row("owned", name), self._row("exact", name)
        row = exact if _digests(exact) == digests else digests
        return any(descends(fingerprint, known) for known in row)

    def has_claimed(self, db: int, key: bytes) -> bool:
        """Whether any value would make this key of the target ours."""
        return bool(self._row("owned", _name(db, key)))

    def _row(self, table: str, name: bytes) -> tuple[bytes, ...]:
        query = f"SELECT before, after FROM {table} WHERE name = ?"
        return self._file.execute(query, (name,)).fetchone() or ()

    def claim(self, db: int, rows: Iterable[tuple[bytes, bytes, bytes]]) -> None:
        """Store (key, old fingerprint, new one) for keys that are about to be written, or were."""
        with self._file:
            for key, *exact in rows:
                name = _name(db, key)
                for table, row in (("owned", _digests(exact)), ("exact", exact)):
                    if any(row):
                        self._file.execute(f"REPLACE INTO {table} VALUES (?, ?, ?)", (name, *row))
                    else:
                        self._file.execute(f"DELETE FROM {table} WHERE name = ?", (name,))

    def disown(self) -> None:
        """From now on, no key of the target is ours."""
        with self._file:
            self._file.execute("DELETE FROM owned")
            self._file.execute("DELETE FROM exact")

    def note(self, name: str, text: str | None) -> None:
        """Remember a text for later runs, or forget it."""
        with self._file:
            self._file.execute("REPLACE INTO notes VALUES (?, ?)", (name, text))

    def recall(self, name: str) -> str | None:
        row = self._file.execute("SELECT text FROM notes WHERE name = ?", (name,)).fetchone()
        return row[0] if row else None

    def close(self, *, remove: bool) -> None:
        self._file.close()
        if remove:
            self._path.unlink(missing_ok=True)
