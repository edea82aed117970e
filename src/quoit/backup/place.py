"""A place keeps objects that never change. Their names look like relative paths."""

import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Protocol

from obstore.exceptions import AlreadyExistsError, BaseError
from obstore.store import LocalStore

from quoit.backup.errors import BackupError
from quoit.runtime.paths import expanded

__all__ = ["Place", "open_place"]


class Place(Protocol):
    """Every method raises BackupError if the place cannot be used."""

    def create(self, name: str, data: bytes) -> bool:
        """Store an object, durably and as a whole. False if the name is taken; nothing changes then."""
        ...

    def read(self, name: str) -> bytes | None:
        """The object, or None if there is none."""
        ...

    def names(self, folder: str = "") -> list[str]:
        """The full names of the objects that are directly in `folder`."""
        ...


def open_place(where: str, *, create: bool = False) -> Place:
    """The place that a user has named. With `create`, a directory that is missing is made."""
    if "://" in where:
        raise BackupError(f"{where.partition(':')[0]}:// is no place for backups; name a directory")
    return Directory(Path(expanded(where)), create=create)


class Directory:
    """A place in the file system. Only the owner may read a new one, because it has all data."""

    def __init__(self, path: Path, *, create: bool) -> None:
        self.path = path
        with self._errors():
            if create and not path.exists():
                path.mkdir(0o700, parents=True, exist_ok=True)
                sync(path.parent)
            if not path.is_dir():
                raise BackupError(f"{path} is not a directory; name one that has backups")
            self._store = LocalStore(path.resolve())

    def create(self, name: str, data: bytes) -> bool:
        """See Place."""
        is_new = True
        with self._errors():
            try:
                self._store.put(name, data, mode="create")
            except AlreadyExistsError:
                is_new = False
            # obstore syncs nothing, and whoever wrote the object first may have been interrupted.
            for path in (Path(name), *Path(name).parents):
                sync(self.path / path)
        return is_new

    def read(self, name: str) -> bytes | None:
        """See Place."""
        with self._errors():
            try:
                return bytes(self._store.get(name).bytes())
            except FileNotFoundError:
                return None

    def names(self, folder: str = "") -> list[str]:
        """See Place."""
        with self._errors():
            return [
                one["path"] for one in self._store.list_with_delimiter(folder or None)["objects"]
            ]

    @contextmanager
    def _errors(self) -> Iterator[None]:
        try:
            yield
        except (OSError, BaseError) as error:
            reason = str(error).partition("\n")[0]
            raise BackupError(f"cannot use {self.path}: {reason}") from error


def sync(path: Path) -> None:
    """Make a file, or the names in a directory, durable. Raises OSError."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
