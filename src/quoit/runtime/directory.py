"""How the processes of a machine share a data directory: one runs its node, the others are clients.

lock   the process that runs the node holds it. The kernel drops it when that process ends, however.
       It contains "yields" if the process ends for `quoit serve`. The process also locks the directory
       of the log, because people remove this file when they think that it was left behind. It does not lock
       the data directory itself, because programs and systemd-tmpfiles do that (`flock DIR PROGRAM`).
sock   the Unix socket on which that process serves the others
start  held by whoever decides which process runs the node next, so that they do not all start one
"""

import contextlib
import errno
import fcntl
import os
import re
import signal
import socket
import stat
import struct
import time
from collections.abc import Iterator
from pathlib import Path

from quoit.base.errors import BadRequest

__all__ = [
    "DirectoryLock", "StartLock", "check_unused", "connected_socket", "has_only_backups",
    "listening_socket", "network_file_system", "suppress_os_errors", "take_over",
]  # fmt: skip

_SOCKET = "sock"
_ADDRESS_BYTES_MAX = 107
_BACKLOG = 4096
_YIELDS = b"yields"
_YIELD_S = 20.0
"""How long a process that ends may take to give the directory back."""
_POLL_S = 0.01
_NETWORK = re.compile(
    r"nfs\d?|cifs|smb\w*|afs|ceph|lustre|beegfs|glusterfs|fuse\.(sshfs|glusterfs|ceph\S*|s3fs|rclone)"
)
MOUNTS = Path("/proc/self/mountinfo")
"""What is mounted where, in the format of proc_pid_mountinfo(5)."""


@contextlib.contextmanager
def suppress_os_errors() -> Iterator[None]:
    """Like `suppress(OSError)`, for code that runs in a client. TimeoutError passes, because the program's
    signal handler may have raised it."""
    try:
        yield
    except OSError as error:
        if isinstance(error, TimeoutError):
            raise


def has_only_backups(directory: Path) -> bool:
    """Whether this is a place of backups (see backup/archive.py) in which no store has been created."""
    return (
        os.path.isfile(directory / "store")
        and not os.path.exists(directory / "log")
        and any(directory.glob("at-" + "[0-9]" * 16))
    )


def network_file_system(directory: Path) -> str:
    """The type of the network file system on which a directory is, or "" if it is on a local disk or the
    type is unknown. The means of this module do not work between machines."""
    device = directory.stat().st_dev
    number = f"{os.major(device)}:{os.minor(device)}"
    lines = []
    with suppress_os_errors():
        # The kernel escapes line feeds in names, but not the other characters at which Python ends a line.
        lines = MOUNTS.read_bytes().decode(errors="replace").split("\n")
    for line in filter(None, lines):
        place, _, kind = line.partition(" - ")
        if place.split()[2] == number and _NETWORK.fullmatch(kind.split()[0]):
            return kind.split()[0]
    return ""


def check_unused(directory: Path) -> None:
    """Raise BadRequest if another process holds the directory's lock, unless it ends for us (take_over).
    Leaves the file as it is, because its modification time tells who was here last (upgraded_file.py)."""
    try:
        _locked(directory).close()
    except BadRequest:
        if (directory / "lock").read_bytes() != _YIELDS:
            raise


class _Descriptors:
    """The descriptors of a directory, of its file `lock`, and of everything else that is locked."""

    def __init__(self, place: int, lock: int, held: contextlib.ExitStack) -> None:
        self.place = place
        self.lock = lock
        self.close = held.close


def _locked(directory: Path) -> _Descriptors:
    """Lock the directory for this process until the descriptors are closed. Raises BadRequest."""
    directory.mkdir(parents=True, exist_ok=True)
    with contextlib.ExitStack() as undo:
        place = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        undo.callback(os.close, place)
        fd = os.open("lock", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600, dir_fd=place)
        undo.callback(os.close, fd)
        try:
            fcntl.flock(fd, fcntl.LOCK_EX | fcntl.LOCK_NB)  # Older releases have only this lock.
            _lock_log(place, undo)
        except OSError:
            raise BadRequest(
                f"another process uses {directory}; stop it (`lslocks` shows its pid), or choose another "
                "--data-dir for a new node"
            ) from None
        return _Descriptors(place, fd, undo.pop_all())


def _lock_log(place: int, undo: contextlib.ExitStack) -> None:
    """Lock the directory of the log, unless the file system cannot do that. Raises BlockingIOError."""
    try:
        with contextlib.suppress(FileExistsError):
            os.mkdir("log", 0o700, dir_fd=place)
            os.fsync(place)
        log = os.open("log", os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC, dir_fd=place)
        undo.callback(os.close, log)
        fcntl.flock(log, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        raise
    except OSError:
        pass  # NFS, for example, locks only files that are open for writing.


class DirectoryLock:
    """Locks a directory until it is released. Raises BadRequest if another process has locked it.

    place     a path to the directory that stays right if the directory is moved. Use it for everything in
              the directory: at the old path there may already be the store of another process
    found_ns  when the last node before this process began to use the directory, as the modification time of
              the file `lock` (upgraded_file.py)
    taken_ns  the modification time that this process leaves there. It is the same until `mark_used`
    """

    def __init__(self, directory: Path, *, yields: bool = False) -> None:
        """With `yields`, this process ends when `quoit serve` needs the directory."""
        self._path = directory / "lock"
        self._held = _locked(directory)
        self._fd = self._held.lock
        self._own = set(self._identities())
        followed = Path(f"/proc/self/fd/{self._held.place}")
        self.place = followed if followed.is_dir() else directory
        self.found_ns = os.fstat(self._fd).st_mtime_ns
        if yields:
            self._say_yields()
        else:
            os.ftruncate(self._fd, 0)
        # A process that stops early, such as a node with a wrong flag, must not pass for an older release.
        with contextlib.suppress(OSError):
            os.utime(self._fd, ns=(self.found_ns, self.found_ns))
        self.taken_ns = os.fstat(self._fd).st_mtime_ns

    def mark_used(self) -> None:
        """Let later processes notice that a node has used the directory."""
        with contextlib.suppress(OSError):
            os.utime(self._fd)
        self.taken_ns = os.fstat(self._fd).st_mtime_ns

    def _say_yields(self) -> None:
        """Write that this process yields. On a full disk, nobody is told if the file does not say so yet."""
        try:
            try:
                os.pwrite(self._fd, _YIELDS, 0)
            except OSError as error:
                if error.errno != errno.EIO:
                    raise
                os.ftruncate(self._fd, 0)  # The kernel cannot write a part of an unreadable block.
                os.pwrite(self._fd, _YIELDS, 0)
            os.ftruncate(self._fd, len(_YIELDS))
        except OSError as error:
            if error.errno not in (errno.ENOSPC, errno.EDQUOT):
                raise

    def is_in_place(self) -> bool:
        """Whether the directory still exists at its path. If not, the next process would create another
        one."""
        try:
            return os.path.samestat(os.stat(self._path), os.fstat(self._fd))
        except (FileNotFoundError, NotADirectoryError):
            return False
        except OSError:
            return True  # The disk has a problem. The log notices it and stops the node.

    def _identities(self) -> Iterator[tuple[int, int]]:
        """The devices and inodes of `lock` and then `log`, as far as they exist."""
        for name in ("lock", "log"):
            with contextlib.suppress(OSError):
                status = os.stat(name, dir_fd=self._held.place)
                yield status.st_dev, status.st_ino

    def has_other_files(self) -> bool:
        """Whether somebody may have put another store into the directory, so that `place` leads to its files.
        The folder `log` counts only without a `lock`, because unpacking an archive keeps folders."""
        found = next(self._identities(), None)
        return found is not None and found not in self._own

    def remove_socket(self) -> None:
        """Remove the socket if the disk allows that, because tools such as `shutil.copytree` fail on it. Call
        this before `release`, after which the socket may be that of the next process."""
        with contextlib.suppress(OSError):
            if stat.S_ISSOCK(os.lstat(_SOCKET, dir_fd=self._held.place).st_mode):
                os.unlink(_SOCKET, dir_fd=self._held.place)

    def release(self) -> None:
        """Let another process use the directory."""
        self._held.close()


class StartLock:
    """Holds `DIR/start` from when `take` returns True until it is closed. Raises OSError if it cannot be
    opened."""

    def __init__(self, directory: Path) -> None:
        self._fd = os.open(directory / "start", os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, 0o600)

    def take(self) -> bool:
        """Try to take the lock without waiting. Returns whether this process has it."""
        try:
            fcntl.flock(self._fd, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            return False
        return True

    def close(self) -> None:
        """Release the lock, unless that was done before."""
        if self._fd < 0:
            return
        # Closing the file is not enough, because a process that was forked meanwhile has a copy of the
        # descriptor.
        fcntl.flock(self._fd, fcntl.LOCK_UN)
        fd, self._fd = self._fd, -1
        os.close(fd)


@contextlib.contextmanager
def take_over(directory: Path) -> Iterator[DirectoryLock]:
    """Take the directory's lock. A server that `file:` clients have started ends for this. They start no
    other one within the context, so begin to serve them there. Raises BadRequest if any other process uses
    the directory."""
    directory.mkdir(parents=True, exist_ok=True)
    start = StartLock(directory)
    end = time.monotonic() + _YIELD_S
    asked = False
    lock: DirectoryLock | None = None
    try:
        while lock is None:
            # If this fails, a client is just starting a server, which cannot be asked to end yet.
            first = start.take()
            try:
                lock = DirectoryLock(directory)
            except BadRequest:
                if time.monotonic() > end or (directory / "lock").read_bytes() != _YIELDS:
                    raise
                asked = asked or (first and _ask_to_end(directory))
                time.sleep(_POLL_S)
        yield lock
    finally:
        start.close()


def _ask_to_end(directory: Path) -> bool:
    """Ask the process that serves the directory to end. Returns whether there was one."""
    try:
        with connected_socket(directory) as connection:
            peer = connection.getsockopt(socket.SOL_SOCKET, socket.SO_PEERCRED, 12)
    except OSError:
        return False
    process = struct.unpack("3i", peer)[0]
    # The number is 0 if the process is in another container.
    if process:
        with contextlib.suppress(ProcessLookupError):
            os.kill(process, signal.SIGTERM)
    return True


def connected_socket(directory: Path) -> socket.socket:
    """A connection to the process that serves the directory. Raises FileNotFoundError or
    ConnectionRefusedError if there is none, and BlockingIOError if it is too busy."""
    made = socket.socket(socket.AF_UNIX)
    try:
        made.setblocking(False)
        with _address(directory) as address:
            made.connect(address)
    except BaseException:
        made.close()
        raise
    return made


def listening_socket(directory: Path) -> socket.socket:
    """Listen on the directory's socket. Only the process that holds the lock may do this."""
    made = socket.socket(socket.AF_UNIX)
    try:
        # Only users who can read the files may connect.
        os.fchmod(made.fileno(), 0o600)
        with _address(directory) as address:
            with contextlib.suppress(FileNotFoundError):
                os.unlink(address)  # Left behind by a process that was killed.
            made.bind(address)
        made.listen(_BACKLOG)
    except BaseException:
        made.close()
        raise
    return made


@contextlib.contextmanager
def _address(directory: Path) -> Iterator[str]:
    """The path of the socket, or a shorter equivalent if it is too long for a socket address."""
    path = str(directory / _SOCKET)
    if len(os.fsencode(path)) <= _ADDRESS_BYTES_MAX:
        yield path
        return
    fd = os.open(directory, os.O_PATH | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        yield f"/proc/self/fd/{fd}/{_SOCKET}"
    finally:
        os.close(fd)
