"""Threads for blocking calls, where the event loop's own executor does not fit."""

import asyncio
import errno
import os
import threading
import time
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import TypeVar

__all__ = ["NO_THREADS", "check_threads", "got_no_thread", "in_daemon_thread", "started_thread"]

NO_THREADS = (
    "the system allows no more threads; raise `ulimit -u` or the container's `pids.max`, or stop other "
    "programs of this user"
)

_EXIT_S = 1.0
"""How long `check_threads` waits for the system to release its threads."""

_Result = TypeVar("_Result")


def got_no_thread(error: RuntimeError) -> bool:
    """Whether `error` says that a thread could not start. Python has no class for that."""
    return str(error) == "can't start new thread"


def check_threads(count: int) -> None:
    """Raise RuntimeError, as `Thread.start` does, unless the system allows `count` more threads now."""
    done = threading.Event()
    started = []
    try:
        for _ in range(count):
            thread = threading.Thread(target=done.wait, name="quoit-check", daemon=True)
            thread.start()
            started.append(thread)
    finally:
        done.set()
    end_s = time.monotonic() + _EXIT_S
    for thread in started:
        thread.join()
        # A thread counts against the limits for a moment after `join`.
        while os.path.exists(f"/proc/self/task/{thread.native_id}") and time.monotonic() < end_s:
            time.sleep(0.001)


def started_thread(name: str) -> ThreadPoolExecutor:
    """An executor whose only thread runs already. Otherwise its first job would raise RuntimeError if other
    programs have used up the threads of the user or container by then."""
    executor = ThreadPoolExecutor(1, thread_name_prefix=name)
    executor.submit(lambda: None)
    return executor


async def in_daemon_thread(call: Callable[[], _Result]) -> _Result:
    """Like `asyncio.to_thread`, but for a call that may hang, as the lookup of a name can. The process may
    end in the middle of the call, so it must not write any files. Raises OSError if the system allows no
    more threads now."""
    outcome: Future[_Result] = Future()

    def run() -> None:
        if outcome.set_running_or_notify_cancel():
            try:
                outcome.set_result(call())
            except BaseException as error:
                outcome.set_exception(error)

    try:
        threading.Thread(target=run, name="quoit-request", daemon=True).start()
    except RuntimeError as error:
        raise OSError(errno.EAGAIN, str(error)) from error
    return await asyncio.wrap_future(outcome)
