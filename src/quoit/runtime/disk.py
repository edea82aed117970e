"""Implements the Disk interface on a real directory. Turns OSError into DiskFault, or DiskFull if there is no
room."""

import contextlib
import errno
import os
import threading
import time
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path
from typing import TypeVar

from quoit.base.errors import DiskFault, DiskFull, QuoitError, WorldFault
from quoit.runtime.quota import room_at

__all__ = [
    "PatientDisk",
    "RealDisk",
    "RealFile",
    "Shortage",
    "fault",
    "is_io_error",
    "lacks_room",
    "may_pass",
    "patiently",
    "stop_if_shortage",
    "survived",
    "sync_parents",
    "usable_bytes",
]

_T = TypeVar("_T")
_READ_PAUSES_S = (0.05, 0.25, 0.7)
_SHORTAGES = (errno.ENOMEM, errno.EMFILE, errno.ENFILE)
_NO_ROOM = {
    errno.ENOSPC: "the disk is full; make room",
    errno.EDQUOT: "the disk quota is used up; make room or raise it",
    errno.EFBIG: "the file may not grow any more; raise the limit (ulimit -f)",
}
_STOPS = "; the node stops because it cannot know what is on the disk: check the disk, then start it again"
_AGAIN = ", then start the node again"
_UNKNOWN_BYTES = 1 << 62
_FILES_MIN = 64
"""A disk on which so few files can still be created counts as full. The engine needs new ones for all that it
writes, also to delete, and a start needs some, too."""
_LARGE_BYTES = 8 * 1024 * 1024
_PLENTY_BYTES = 2 * 1024 * 1024 * 1024
_FREE_PAUSE_S = 0.1
"""The pause before the blocks of a large file are freed. Syncs of the log fit in between."""
_WAITING_MAX = 16
"""So many removed files may wait for that. Each takes a descriptor and a thread."""

_freeing = threading.Lock()
_unclosed: set[threading.Event] = set()
"""One for each removed file that waits. It is set when the file has been closed."""


class Shortage(WorldFault):
    """The system lacks the memory or the descriptors to use a file. This says nothing about the file. It is
    neither an OSError nor a DiskFault, because the code that catches those does without the file, or takes it
    for damaged."""


@contextlib.contextmanager
def _translated(what: str) -> Iterator[None]:
    try:
        yield
    except FileNotFoundError:
        raise
    except OSError as error:
        raise fault(what, error) from error


def fault(what: str, error: OSError) -> DiskFault:
    """The error for people, after `error` while doing `what`."""
    if error.errno in _NO_ROOM:
        return DiskFull(f"{what}: {_NO_ROOM[error.errno]}{_AGAIN}")
    if error.errno == errno.EROFS:
        return DiskFault(
            f"{what}: the file system is read-only; the system makes it so after errors: check the "
            f"disk, mount it for writing{_AGAIN}"
        )
    return DiskFault(f"{what}: {error.strerror}{_STOPS}")


def survived(error: Exception | str) -> str:
    """The text of an error after which the node goes on, so that nobody has to start it again."""
    return str(error).replace(_STOPS, "").replace(_AGAIN, "")


def is_io_error(error: Exception) -> bool:
    """Whether the disk has reported EIO. RocksDB says that only in the text of its errors."""
    return os.strerror(errno.EIO) in str(error)


def lacks_room(error: Exception) -> bool:
    """Whether the disk is full or a limit is reached. RocksDB names limits only in the text of its errors."""
    return isinstance(error, DiskFull) or any(os.strerror(code) in str(error) for code in _NO_ROOM)


def _is_shortage(error: Exception) -> bool:
    return any(os.strerror(code) in str(error) for code in _SHORTAGES)


def may_pass(error: Exception) -> bool:
    """Whether the disk has reported EIO, or the system lacks memory or descriptors."""
    return is_io_error(error) or _is_shortage(error)


def stop_if_shortage(error: Exception) -> None:
    """Raise Shortage if `error` says that the system lacks memory or descriptors."""
    if _is_shortage(error):
        raise Shortage(
            f"{survived(error)}; the system lacks memory or file descriptors: free some{_AGAIN}"
        ) from error


def patiently(read: Callable[[], _T], *, has_bad_blocks: bool = False) -> _T:
    """The result of `read`, which is repeated for a second after errors that may pass. Blocks. Use this where
    such a fault would otherwise cost data. Raises Shortage if memory or descriptors are still lacking then.

    If the file `has_bad_blocks`, EIO is raised at once, because there may be thousands of them."""
    pauses_s = list(_READ_PAUSES_S)
    while True:
        try:
            return read()
        except (OSError, QuoitError) as error:
            if not pauses_s:
                stop_if_shortage(error)
                raise
            if not _is_shortage(error) and (has_bad_blocks or not is_io_error(error)):
                raise
        time.sleep(pauses_s.pop(0))


class RealFile:
    """An open file. `pwrite` and `sync` run for every write, so they avoid the cost of a context manager."""

    __slots__ = ("_fd", "_name")

    def __init__(self, fd: int, name: str) -> None:
        self._fd = fd
        self._name = name

    @property
    def descriptor(self) -> int:
        """The number by which the kernel knows the file."""
        return self._fd

    def pread(self, offset: int, size: int) -> bytes:
        """Read `size` bytes from `offset`, or fewer at the end of the file."""
        try:
            data = os.pread(self._fd, size, offset)
            while len(data) < size:
                more = os.pread(self._fd, size - len(data), offset + len(data))
                if not more:
                    break
                data += more
        except OSError as error:
            raise fault(f"reading {self._name}", error) from error
        return data

    def pwrite(self, offset: int, data: bytes) -> None:
        """Write all of `data` at `offset`."""
        try:
            written = os.pwrite(self._fd, data, offset)
            while written < len(data):
                written += os.pwrite(self._fd, memoryview(data)[written:], offset + written)
        except OSError as error:
            raise fault(f"writing {self._name}", error) from error

    def sync(self) -> None:
        """Make the written bytes durable (fdatasync)."""
        try:
            os.fdatasync(self._fd)
        except ValueError:
            raise DiskFault(f"syncing {self._name}: the file is closed") from None
        except OSError as error:
            raise fault(f"syncing {self._name}", error) from error

    def allocate(self, size: int) -> None:
        """Reserve space, so that a full disk is noticed here and not in the middle of a record."""
        with _translated(f"reserving {size} bytes for {self._name}"):
            found = os.fstat(self._fd)
            held = found.st_blocks * 512
            # XFS wants free space for the whole range, even for the part that the file has already.
            begin = found.st_size if held >= found.st_size else 0
            if size <= begin:
                return
            # Some file systems would first take what is left, and others may need just that.
            # The number of files does not count here, because the last ones are kept for a start.
            if size - held > _block_bytes(room_at(self._fd)):
                is_full = size - held > _block_bytes(os.statvfs(self._fd))
                code = errno.ENOSPC if is_full else errno.EDQUOT
                raise OSError(code, os.strerror(code))
            waiting = _unclosed.copy()
            try:
                os.posix_fallocate(self._fd, begin, size - begin)
            except OSError as error:
                if error.errno not in _NO_ROOM or not waiting:
                    raise
                # The free space may not show a quota, and removed files count for it until they are closed.
                for closed in waiting:
                    closed.wait()
                os.posix_fallocate(self._fd, begin, size - begin)

    def truncate(self, size: int) -> None:
        """Cut or extend to `size` bytes."""
        with _translated(f"truncating {self._name}"):
            os.ftruncate(self._fd, size)

    def size(self) -> int:
        """Length in bytes."""
        with _translated(f"looking at {self._name}"):
            return os.fstat(self._fd).st_size

    def abandon(self) -> None:
        """Like `close`, but the descriptor stays open, so that no other file gets its number."""
        self._fd = -1

    def close(self) -> None:
        """Release the file. Idempotent."""
        fd, self._fd = self._fd, -1
        if fd >= 0:
            with contextlib.suppress(OSError):
                os.close(fd)


class RealDisk:
    """A directory. If it is missing, it is created durably. Otherwise a power cut could remove it together
    with the synced files in it."""

    def __init__(self, path: str) -> None:
        self._path = os.path.abspath(path)
        with _translated(f"creating {path}"):
            missing = []
            above = self._path
            while not os.path.isdir(above):
                missing.append(above)
                above = os.path.dirname(above)
            for directory in reversed(missing):
                os.makedirs(directory, mode=0o700, exist_ok=True)
                _sync_path(os.path.dirname(directory))

    def open(self, name: str, *, create: bool = False) -> RealFile:
        """Open for reading and writing."""
        flags = os.O_RDWR | os.O_CLOEXEC | (os.O_CREAT if create else 0)
        with _translated(f"opening {name}"):
            return RealFile(os.open(os.path.join(self._path, name), flags, 0o600), name)

    def list(self) -> list[str]:
        """The names of the files, but not of the directories, sorted."""
        with _translated(f"listing {self._path}"), os.scandir(self._path) as found:
            return sorted(item.name for item in found if item.is_file())

    def remove(self, name: str) -> None:
        """Delete a file. If it is large and the disk has plenty of room, its own room comes back a little
        later, because log writes would have to wait for that."""
        path = os.path.join(self._path, name)
        with _translated(f"removing {name}"):
            kept = -1
            with contextlib.suppress(OSError):
                is_large = os.stat(path).st_size >= _LARGE_BYTES
                if is_large and usable_bytes(room_at(path)) >= _PLENTY_BYTES:
                    kept = os.open(path, os.O_RDONLY | os.O_CLOEXEC)
            try:
                os.remove(path)
            finally:
                if kept >= 0:
                    _close_later(kept)

    def rename(self, old: str, new: str) -> None:
        """Rename a file, and replace `new` if it exists."""
        with _translated(f"renaming {old}"):
            os.replace(os.path.join(self._path, old), os.path.join(self._path, new))

    def sync_directory(self) -> None:
        """Make creations, removals and renames durable."""
        with _translated(f"syncing {self._path}"):
            _sync_path(self._path)

    def free_bytes(self) -> int:
        """The free space for a process without special rights."""
        try:
            with _translated(f"looking at {self._path}"):
                return usable_bytes(room_at(self._path))
        except FileNotFoundError:
            raise DiskFault(f"{self._path} was deleted while the node used it") from None


class _PatientFile(RealFile):
    __slots__ = ("_disk",)

    def __init__(self, fd: int, name: str, disk: "PatientDisk") -> None:
        super().__init__(fd, name)
        self._disk = disk

    def pread(self, offset: int, size: int) -> bytes:
        return self._disk.attempt(self._name, partial(super().pread, offset, size))

    def size(self) -> int:
        return self._disk.attempt(self._name, super().size)


class PatientDisk(RealDisk):
    """A directory whose files are listed, opened and read `patiently`. This is for files that a start does
    without, or takes for damaged, if it cannot read them.

    _waits   whether failed operations are still repeated
    _failed  the files for which that was in vain. They get no more time, because many blocks may be bad
    """

    def __init__(self, path: str) -> None:
        super().__init__(path)
        self._waits = True
        self._failed: set[str] = set()

    def stop_waiting(self) -> None:
        """Behave like a RealDisk from now on, because the event loop must not wait."""
        self._waits = False

    def attempt(self, name: str, read: Callable[[], _T]) -> _T:
        """The result of `read`, which uses the file with this name."""
        if not self._waits:
            return read()
        try:
            return patiently(read, has_bad_blocks=name in self._failed)
        except DiskFault:
            self._failed.add(name)
            raise

    def open(self, name: str, *, create: bool = False) -> RealFile:
        """See RealDisk."""
        file = self.attempt(name, partial(super().open, name, create=create))
        return _PatientFile(file.descriptor, name, self)

    def list(self) -> list[str]:
        """See RealDisk."""
        return self.attempt(".", super().list)


def _close_later(descriptor: int) -> None:
    """Close a removed file in another thread. The kernel frees its blocks then, one file at a time. If too
    many wait already, close it now."""
    if len(_unclosed) >= _WAITING_MAX:
        os.close(descriptor)
        return

    def close() -> None:
        try:
            with _freeing:
                time.sleep(_FREE_PAUSE_S)
                os.close(descriptor)
        finally:
            _unclosed.discard(closed)
            closed.set()

    closed = threading.Event()
    _unclosed.add(closed)
    try:
        threading.Thread(target=close, name="quoit-free", daemon=True).start()
    except RuntimeError:  # The process can have no more threads.
        _unclosed.discard(closed)
        closed.set()
        os.close(descriptor)


def usable_bytes(found: os.statvfs_result) -> int:
    """The free space for a process without special rights. A file system that does not tell its size, such as
    a tmpfs without a limit, counts as endless."""
    if found.f_files and found.f_favail < _FILES_MIN:
        return 0
    return _block_bytes(found)


def _block_bytes(found: os.statvfs_result) -> int:
    return found.f_bavail * found.f_frsize if found.f_blocks else _UNKNOWN_BYTES


def sync_parents(directory: Path) -> None:
    """Make the path to a directory durable, whoever has created it. This skips parents that the process may
    not read, or whose file system cannot sync them."""
    for parent in Path(os.path.realpath(directory)).parents:
        with contextlib.suppress(OSError):
            _sync_path(str(parent))


def _sync_path(path: str) -> None:
    fd = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(fd)
    finally:
        os.close(fd)
