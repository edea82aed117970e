"""A place keeps objects that never change. Their names look like relative paths."""

import errno
import os
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from stat import S_ISDIR, S_ISREG
from typing import Protocol

from quoit.backup.errors import BackupError, NoRoom, Unreadable
from quoit.runtime.disk import sync_parents
from quoit.runtime.paths import exists, expanded, is_dir, status_of

__all__ = ["PARTIAL", "Place", "open_place", "sync"]

PARTIAL = ".partial-"
"""A file has this and some random letters behind its name until it is complete."""


class Place(Protocol):
    """Every method raises BackupError if the place cannot be used."""

    def create(self, name: str, data: bytes) -> bool:
        """Store an object, durably and as a whole. False if the name is taken; nothing changes then."""
        ...

    def read(self, name: str) -> bytes | None:
        """The object, or None if there is none."""
        ...

    def has(self, name: str) -> bool:
        """Whether the object exists."""
        ...

    def ages(self, folder: str = "") -> dict[str, float]:
        """Full name -> seconds since it was written, for the objects that are directly in `folder`."""
        ...

    def folders(self) -> list[str]:
        """The folders at the top."""
        ...

    def delete(self, name: str) -> None:
        """Remove an object durably, if it exists."""
        ...


def open_place(where: str, *, create: bool = False) -> Place:
    """The place that a user has named. With `create`, a directory that is missing is made."""
    if "://" in where:
        from quoit.backup.bucket import Bucket  # Directories need not load obstore.

        return Bucket(where)
    return Directory(Path(expanded(where)), create=create)


class Directory:
    """A Place in the file system. Only the owner may read what it creates, because that has all data."""

    def __init__(self, path: Path, *, create: bool) -> None:
        self.path = path
        with self._errors():
            if create and not exists(path):
                path.mkdir(0o700, parents=True, exist_ok=True)
                sync(path.parent)
                sync_parents(path.parent)
            if not is_dir(path):
                raise BackupError(f"{path} is not a directory; name one that has backups")

    def create(self, name: str, data: bytes) -> bool:
        path, is_new = self.path / name, True
        with self._errors():
            if path.parent != self.path and not is_dir(path.parent):
                path.parent.mkdir(0o700, exist_ok=True)
            # The bytes are durable before they have the name, so a power cut leaves no torn object.
            with tempfile.NamedTemporaryFile(dir=path.parent, prefix=path.name + PARTIAL) as file:
                file.write(data)
                file.flush()
                os.fsync(file.fileno())
                try:
                    os.link(file.name, path)
                except FileExistsError:
                    is_new = False
            # Whoever wrote the object first may have been interrupted before this.
            for folder in Path(name).parents:
                sync(self.path / folder)
        return is_new

    def read(self, name: str) -> bytes | None:
        with self._errors(), suppress(FileNotFoundError):
            try:
                return (self.path / name).read_bytes()
            except OSError as error:
                if error.errno != errno.EIO:
                    raise
                raise Unreadable(f"{name} cannot be read ({error.strerror})") from error
        return None

    def has(self, name: str) -> bool:
        with self._errors():
            return exists(self.path / name)

    def ages(self, folder: str = "") -> dict[str, float]:
        found, now_s = {}, time.time()
        with self._errors():
            if folder and not exists(self.path / folder):
                return {}
            for path in (self.path / folder).iterdir():
                status = status_of(path)  # Another run may just have removed it.
                if status and S_ISREG(status.st_mode):
                    found[os.path.join(folder, path.name)] = now_s - status.st_mtime
        return found

    def folders(self) -> list[str]:
        with self._errors():
            found = {path.name: status_of(path) for path in self.path.iterdir()}
        return [name for name, status in found.items() if status and S_ISDIR(status.st_mode)]

    def delete(self, name: str) -> None:
        with self._errors():
            (self.path / name).unlink(missing_ok=True)
            sync((self.path / name).parent)

    @contextmanager
    def _errors(self) -> Iterator[None]:
        try:
            yield
        except OSError as error:
            kind = NoRoom if error.errno in (errno.ENOSPC, errno.EDQUOT) else BackupError
            raise kind(f"cannot use {self.path}: {error}") from error


def sync(path: Path) -> None:
    """Make a file, or the names in a directory, durable. Raises OSError."""
    descriptor = os.open(path, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
