"""Adjusts the interpreter and the process for a node."""

import asyncio
import contextlib
import faulthandler
import os
import signal
import socket
import stat
import sys
from collections.abc import Coroutine, Iterator
from functools import partial
from importlib import import_module
from typing import Any, NoReturn, TypeVar

from quoit.runtime.descriptors import raise_limit
from quoit.runtime.threads import in_daemon_thread

__all__ = [
    "ignore_hangup",
    "is_started_again",
    "private_files",
    "run_process",
    "show_stacks_on_sigquit",
    "sigquit_blocked",
    "start_again",
]

_SWITCH_INTERVAL_S = 0.0005
_NEEDED_LATER = ("lupa.lua51", "quoit.paxos.paxos")
"""Modules that a node imports inside functions, so that stores in memory can do without them."""
_AGAIN = "_QUOIT_STARTED_AGAIN"
"""`start_again` puts the process id into this environment variable. Its name must not begin with `QUOIT_`,
because older releases would refuse it as an unknown setting."""

_Result = TypeVar("_Result")


def run_process(work: Coroutine[Any, Any, _Result]) -> _Result:
    """Run a node in an event loop until it ends, and return the result."""
    raise_limit()
    # Users install another release while the node runs. A module may then be missing, or not fit the others.
    for name in _NEEDED_LATER:
        with contextlib.suppress(ImportError):  # The node may never need it.
            import_module(name)
    # The log thread needs the interpreter for a few microseconds after each sync. With the default interval
    # of 5 ms, a busy event loop would delay every write.
    sys.setswitchinterval(_SWITCH_INTERVAL_S)
    with private_files(), asyncio.Runner(loop_factory=_new_loop) as runner:
        return runner.run(work)


@contextlib.contextmanager
def private_files() -> Iterator[None]:
    """Let only this user read the files that the process creates meanwhile. RocksDB takes their mode from the
    umask, and its folder may be open to others if the node has not created it."""
    before = os.umask(0o077)
    try:
        yield
    finally:
        os.umask(before)


class _FewThreads(asyncio.AbstractEventLoop):
    """Lets an event loop go on if other programs have used up the threads of the user or container."""

    async def getaddrinfo(self, host: Any, port: Any, **options: Any) -> Any:
        """uvloop calls this in `sock_connect`, even for a numeric address. Its own method would start the
        threads of libuv, which aborts the process if it gets none."""
        look_up = partial(socket.getaddrinfo, host, port, **options)
        with contextlib.suppress(socket.gaierror):
            return look_up(flags=options.get("flags", 0) | socket.AI_NUMERICHOST)
        return await in_daemon_thread(look_up)

    async def shutdown_default_executor(self, *args: Any, **options: Any) -> None:
        """This needs a new thread. Without one, the interpreter waits for the executor when it ends."""
        loop: Any = super()
        with contextlib.suppress(RuntimeError):
            await loop.shutdown_default_executor(*args, **options)


def _new_loop() -> asyncio.AbstractEventLoop:
    base: type[asyncio.AbstractEventLoop] = asyncio.SelectorEventLoop
    with contextlib.suppress(ImportError):
        import uvloop

        base = uvloop.Loop
    loop: asyncio.AbstractEventLoop = type("Loop", (_FewThreads, base), {})()
    return loop


def ignore_hangup() -> None:
    """Go on when the terminal is closed. SIGHUP would end the node at once, without handing over."""
    signal.signal(signal.SIGHUP, signal.SIG_IGN)


def show_stacks_on_sigquit() -> None:
    """Let SIGQUIT write the stacks of all threads to standard error, even if it came while it was blocked."""
    faulthandler.register(signal.SIGQUIT, _descriptor_for_stacks())
    signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGQUIT])


def _descriptor_for_stacks() -> int:
    """Standard error, opened again without blocking if it is a pipe. The signal's handler interrupts the
    event loop, which must not wait for a reader."""
    descriptor = sys.stderr.fileno()
    with contextlib.suppress(OSError):  # The pipe may belong to another user.
        if stat.S_ISFIFO(os.fstat(descriptor).st_mode):
            return os.open(f"/proc/self/fd/{descriptor}", os.O_WRONLY | os.O_NONBLOCK)
    return descriptor


@contextlib.contextmanager
def sigquit_blocked() -> Iterator[None]:
    """A node that this thread starts meanwhile gets SIGQUIT only after `show_stacks_on_sigquit`. The signal
    would kill it until then."""
    signal.pthread_sigmask(signal.SIG_BLOCK, [signal.SIGQUIT])
    try:
        yield
    finally:
        # Do not restore the earlier mask, because another task may have blocked the signal in it.
        signal.pthread_sigmask(signal.SIG_UNBLOCK, [signal.SIGQUIT])


def start_again() -> NoReturn:
    """Replace the process by a new run of the same command. This is a restart for nodes that have no
    supervisor. The kernel closes sockets, files and the directory's lock (PEP 446)."""
    for stream in (sys.stdout, sys.stderr):
        with contextlib.suppress(OSError, ValueError):
            stream.flush()
    os.environ[_AGAIN] = str(os.getpid())
    os.execv(sys.executable, [sys.executable, *sys.orig_argv[1:]])


def is_started_again() -> bool:
    """Whether this process comes from `start_again`."""
    return os.environ.get(_AGAIN) == str(os.getpid())
