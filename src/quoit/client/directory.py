"""Connections to a directory that the processes of a machine share.

The first client starts a server in the background (directory_server.py), which serves all clients. The server
ends when it has had no clients for `idle_s` seconds, as in file:./data?idle_s=600. If it dies, the next
command starts another one. `quoit serve` with the same directory takes over from it.
"""

import _signal  # type: ignore[import-not-found]
import asyncio
import contextlib
import os
import re
import socket
import subprocess
import sys
import sysconfig
import time
from collections.abc import Generator
from functools import partial
from pathlib import Path
from typing import Any

import redis
from redis.asyncio.connection import UnixDomainSocketConnection as AsyncUnixConnection
from redis.connection import UnixDomainSocketConnection

from quoit.base.errors import BadRequest
from quoit.client.careful import AsyncCareful, Careful, async_retry, sync_retry
from quoit.client.clock import real_s
from quoit.client.deadline import Deadline
from quoit.client.errors import DirectoryUnusable, in_seconds
from quoit.client.owner import Owner, other_owner
from quoit.client.patience import TIMEOUT_S
from quoit.client.server_log import REASON_MARK, open_log
from quoit.runtime.directory import (
    StartLock,
    connected_socket,
    has_only_backups,
    network_file_system,
    suppress_os_errors,
)
from quoit.runtime.nesting import check_not_nested

__all__ = ["AsyncDirectoryConnection", "DirectoryConnection"]

IDLE_S = 60.0
"""How long a server without clients waits before it ends."""
_LIBRARY = sysconfig.get_path("stdlib")
"""Finding it imports a module, which is not safe during a command, when another thread may fork."""
_LAUNCHER = "import subprocess, sys; subprocess.call(sys.argv[1:], cwd='/', start_new_session=True)"
"""Runs a command without the program's descriptors, working directory and terminal."""
_START_S = 60.0
_STARTS_MAX = 3
_REASON_BYTES_MAX = 64 * 1024
_LOG = "server.log"
_PAUSE_S = 0.002
_left: dict[tuple[int, Path], tuple[int, float]] = {}
"""(process, directory) -> the pipe of a server whose client gave up while it started, and until when others
wait for that server. Only the holder of the directory's StartLock adds an entry. A thread must remove
an entry before it reads or closes the pipe."""


def _reach(
    directory: Path, idle_s: float, deadline: Deadline | None
) -> Generator[None, None, socket.socket]:
    """Connect to the directory's server, which this starts if there is none. Yields whenever the caller
    should wait for a moment, and returns the socket. Raises DirectoryUnusable."""
    patience_s = _START_S if deadline is None else deadline.wait_s
    end = real_s() + (patience_s if deadline is None else deadline.left_s())
    start: _Start | None = None
    try:
        while True:
            with contextlib.suppress(FileNotFoundError, ConnectionRefusedError, BlockingIOError):
                return connected_socket(directory)
            start = start or _Start(directory, idle_s)
            must_wait = start.go_on()
            if real_s() > end:
                raise _unusable(directory, f"no server answered within {patience_s:g} seconds")
            # An `if` statement could leave the lock held (locks.py), and before 3.13, so could `continue`.
            yield from [None] if must_wait else []
    except BaseException as error:
        if start is not None:
            start.leave()
        if isinstance(error, OSError):
            raise _unusable(directory, error) from error
        raise
    finally:
        if start is not None:
            try:
                start.close()
            finally:
                # A signal handler may have raised an exception before `close` got that far.
                start.lock.close()


def _unusable(directory: Path, reason: object) -> DirectoryUnusable:
    return DirectoryUnusable(
        f"the directory {directory} cannot be used: {reason}; the command was not run"
    )


def _close_old_pipes() -> None:
    """Close the pipes in `_left` for whose servers nobody waits any more. A program may never start another
    server in the same directory."""
    for key, (_, until_s) in _left.copy().items():
        if key[0] == os.getpid() and real_s() >= until_s and (entry := _left.pop(key, None)):
            os.close(entry[0])


class _Start:
    """Starts a directory's server. Of several clients that try at the same time, only one does so. All
    methods may raise OSError.

    lock     held by the client that starts the server
    chosen   whether this client holds the lock
    process  the process that this client has started
    reason   the pipe on which the process writes why no server can run, or -1
    printed  the last output on such a pipe that was not marked as a reason. Older releases mark none
    starts   the number of processes that this client has started
    owner    the user as whom root starts the first of them. If that fails, for example because this user
             cannot run root's Python, root runs the server itself
    """

    def __init__(self, directory: Path, idle_s: float) -> None:
        self.directory = directory
        self.idle_s = idle_s
        try:
            with suppress_os_errors():  # The server checks this again.
                check_not_nested(directory)
        except BadRequest as error:
            raise _unusable(directory, error) from None
        directory.mkdir(mode=0o700, parents=True, exist_ok=True)
        if kind := network_file_system(directory):
            raise _unusable(
                directory,
                f"it is on a network file system ({kind}); only processes on one machine can share a "
                "directory. For several machines, start a cluster: quoit serve",
            )
        if has_only_backups(directory):
            raise _unusable(
                directory,
                "it has backups, and no store; make a store from them: "
                f"quoit backup restore {directory} NEW_DIRECTORY",
            )
        self.owner = other_owner(directory)
        if self.owner is not None:
            # A restored store lacks the lock's file. In a container, root may lack the right to give it away.
            with suppress_os_errors():
                self.owner.create(directory / "start")
        self.lock = StartLock(directory)
        self.chosen = False
        self.process: subprocess.Popen[bytes] | None = None
        self.reason = -1
        self.printed = ""
        self.starts = 0

    def go_on(self) -> bool:
        """Take the next step: get the lock, start the server, or check whether it has failed. Returns whether
        to pause. A task must not pause between the first two steps: a synchronous client in its thread would
        wait for the lock, and nobody would start the server."""
        if not self.chosen:
            # The caller tries to connect once more before the next step, because another client may already
            # have started the server.
            self.chosen = self.lock.take()
            return not self.chosen
        if self.process is None:
            if not self._is_under_way():
                self._launch()
            return True
        with contextlib.suppress(BlockingIOError):
            self._ended(self._read_reason(self.reason))
        return True

    def leave(self) -> None:
        """Let the next client of this process wait for the server that this one has started. If each command
        with a short time limit started another one, they would slow each other down more and more."""
        if self.process is not None and self.reason >= 0:
            reason, self.reason = self.reason, -1
            _left[os.getpid(), self.directory] = reason, real_s() + _START_S

    def close(self) -> None:
        """Let other clients start a server again."""
        self._forget()
        self.lock.close()

    def _is_under_way(self) -> bool:
        """Whether a server that an earlier client has left is still starting."""
        _close_old_pipes()
        key = os.getpid(), self.directory
        if (entry := _left.pop(key, None)) is None:
            return False
        reason, _ = entry
        try:
            # If it has failed, the cause may be gone by now. The next server will tell.
            self._read_reason(reason)
        except BlockingIOError:
            _left[key] = entry
            return True
        os.close(reason)
        return False

    def _read_reason(self, pipe: int) -> str:
        """Why the server cannot run, or "" if it has closed the pipe without a reason. Raises BlockingIOError
        while it starts."""
        output = os.read(pipe, _REASON_BYTES_MAX)
        if output and REASON_MARK not in output:
            self.printed = output.decode(errors="replace").strip()
            raise BlockingIOError
        return output.partition(REASON_MARK)[2].decode(errors="replace")

    def _launch(self) -> None:
        """Start the server's process. It shares nothing with this process but a pipe."""
        if self.starts == _STARTS_MAX:
            said = f" (its last output: {self.printed})" if self.printed else ""
            raise _unusable(
                self.directory,
                f"its server stops at once{said}; see {_LOG} in the directory, or run it in the foreground: "
                f"quoit serve --data-dir {self.directory}",
            )
        if not (python := _interpreter()):
            raise _unusable(
                self.directory,
                "this program has no Python to start a server with; start one yourself: "
                f"quoit serve --data-dir {self.directory}",
            )
        self.starts += 1
        self.reason, writing = os.pipe()
        os.set_blocking(self.reason, False)
        try:
            with open_log(self.directory / _LOG, self.owner) as log:
                words, options = _command(python, self.owner)
                self._spawn(
                    [*words, self.directory, str(self.idle_s)],
                    stdin=subprocess.DEVNULL,
                    stdout=writing,
                    stderr=log,
                    **options,
                )
        except OSError as error:
            if self.owner is None or isinstance(error, TimeoutError):
                raise
            self._ended("")
        finally:
            os.close(writing)

    def _spawn(self, words: list[str | Path], **options: Any) -> None:
        """Start a process that the terminal cannot stop. If the program handles Ctrl-Z and goes on, no shell
        would continue that process. It inherits this thread's signal mask, which the server clears."""
        stops = {_signal.SIGTSTP, _signal.SIGTTIN, _signal.SIGTTOU}
        stops -= _signal.pthread_sigmask(_signal.SIG_BLOCK, ())
        if _is_popen_of_gevent():
            # Other greenlets run meanwhile, and their children would inherit the mask. This Popen always runs
            # Python after its fork, so `preexec_fn` adds no risk.
            block = partial(_signal.pthread_sigmask, _signal.SIG_BLOCK, stops)
            self.process = subprocess.Popen(words, preexec_fn=block, **options)
            return
        try:
            _signal.pthread_sigmask(_signal.SIG_BLOCK, stops)
            self.process = subprocess.Popen(words, **options)
        finally:
            # The module `signal` wraps this in Python, where a handler's exception could come first.
            _signal.pthread_sigmask(_signal.SIG_UNBLOCK, stops)

    def _ended(self, reason: str) -> None:
        self._forget()
        owner, self.owner = self.owner, None
        if reason and owner is None:
            raise _unusable(self.directory, reason)

    def _forget(self) -> None:
        # The fields change first. After an exception, `leave` must not pass on a closed descriptor.
        if self.reason >= 0:
            reason, self.reason = self.reason, -1
            os.close(reason)
        if self.process is not None:
            # This process ends at once. The server itself is its descendant (see __main__.py).
            process, self.process = self.process, None
            process.wait()


def _command(python: str, owner: Owner | None) -> tuple[list[str], dict[str, Any]]:
    """The first words of the command that starts a server, and the options for Popen.

    Popen usually waits for the end of a pipe, and so for every child that another thread forks meanwhile. It
    uses posix_spawn instead only without options such as `close_fds` and `cwd`. So those are left to a
    launcher, which has no threads."""
    server = [python, "-P", "-m", "quoit.client"]
    environment = {"PYTHONPATH": _module_path()}
    if owner is None:
        # posix_spawn refuses a variable without a name.
        inherited = dict(os.environ)
        inherited.pop("", None)
        # If this program treats warnings as errors, one of them would stop the server of all programs.
        inherited.pop("PYTHONWARNINGS", None)
        launcher = [python, "-P", "-S", "-c", _LAUNCHER]
        return [*launcher, *server], {"env": {**inherited, **environment}, "close_fds": False}
    # A Ctrl-C could end a launcher, and root would then run the server itself.
    return server, {
        "cwd": "/",
        "start_new_session": True,
        "env": environment,  # Another user must not see root's variables.
        "user": owner.user,
        "group": owner.group,
        "extra_groups": owner.groups or (owner.group,),  # gevent ignores an empty list.
    }


def _is_popen_of_gevent() -> bool:
    classes = getattr(subprocess.Popen, "__mro__", ())  # A test may have put a function there.
    return "gevent.subprocess" in [one.__module__ for one in classes]


def _interpreter() -> str:
    """The path of this Python, or "" if there is none. `sys.executable` names the program if one contains
    Python, such as uWSGI, and that would understand the words for Python in its own way. A bundle of
    PyInstaller would run the program itself again, but other bundles bring a real Python."""
    program = os.path.basename(sys.executable or "")
    is_bundle = getattr(sys, "frozen", False) and not re.fullmatch(r"python[\d.]*", program)
    if is_bundle or not program.startswith(("python", "pypy")):
        name = f"python{sys.version_info.major}.{sys.version_info.minor}"
        for prefix in (sys.prefix, sys.base_prefix):
            path = os.path.join(prefix, "bin", name)
            if os.access(path, os.X_OK):
                return path
    return "" if is_bundle else sys.executable


def _module_path() -> str:
    """Where the server finds the same modules as this process. The standard library comes first, because the
    server would otherwise run a file of the program that has a name such as resource.py."""
    standard = (_LIBRARY, os.path.join(_LIBRARY, "lib-dynload"))
    paths = []
    for path in sys.path:
        # The working directory may have been removed, and Python ignores entries such as None.
        with contextlib.suppress(FileNotFoundError, TypeError):
            paths.append(os.path.abspath(os.fsdecode(path)))
    # Some programs add the same entry again and again, and Linux limits a variable to 128 KiB.
    return os.pathsep.join(sorted(dict.fromkeys(paths), key=lambda path: path not in standard))


class _Directory:
    """What synchronous and asyncio connections share.

    host, port  what redis-py names in its errors
    """

    host: str
    port: int
    _deadline: Deadline | None

    def _open(self, directory: str, idle_s: float | str) -> str:
        # The path must be absolute, because the process may change its working directory later.
        self.directory = Path(os.path.abspath(directory))
        self.idle_s = in_seconds("idle_s", idle_s)
        self.host = str(self.directory)
        self.port = 0
        # Some releases of redis-py ignore what is assigned to `host`.
        return str(self.directory)


def _forget_address(options: dict[str, Any]) -> None:
    """Remove the address that the pool keeps for other libraries. A path takes its place here."""
    options.pop("host", None)
    options.pop("port", None)


class DirectoryConnection(_Directory, Careful, UnixDomainSocketConnection):
    """A connection for redis.Redis."""

    def __init__(self, directory: str = "", idle_s: float | str = IDLE_S, **options: Any) -> None:
        options = {"retry": sync_retry(), "socket_timeout": TIMEOUT_S, **options}
        _forget_address(options)
        super().__init__(path=self._open(directory, idle_s), **options)
        # redis-py 5.0 drops the time-out of a Unix socket.
        deadline = self._deadline
        self.socket_timeout = options["socket_timeout"] if deadline is None else deadline.reply_s

    def _connect(self) -> Any:
        steps = _reach(self.directory, self.idle_s, self._deadline)
        with contextlib.closing(steps):
            while True:
                try:
                    next(steps)
                except StopIteration as end:
                    end.value.settimeout(self.socket_timeout)
                    return end.value
                time.sleep(_PAUSE_S)


class AsyncDirectoryConnection(_Directory, AsyncCareful, AsyncUnixConnection):
    """A connection for redis.asyncio.Redis."""

    def __init__(self, directory: str = "", idle_s: float | str = IDLE_S, **options: Any) -> None:
        options = {"retry": async_retry(), "socket_timeout": TIMEOUT_S, **options}
        _forget_address(options)
        super().__init__(path=self._open(directory, idle_s), **options)

    async def connect_check_health(self, *args: Any, **options: Any) -> None:
        try:
            await super().connect_check_health(*args, **options)
        except redis.ConnectionError as error:
            # redis-py has wrapped the error in one after which the client would try again.
            if isinstance(error.__cause__, DirectoryUnusable):
                raise error.__cause__ from None
            raise

    async def _connect(self) -> None:
        steps = _reach(self.directory, self.idle_s, self._deadline)
        with contextlib.closing(steps):
            while True:
                try:
                    next(steps)
                except StopIteration as end:
                    self._reader, self._writer = await asyncio.open_unix_connection(sock=end.value)
                    return
                await asyncio.sleep(_PAUSE_S)
