"""Threads for blocking calls, where the event loop's own executor does not fit."""

import asyncio
import errno
import threading
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from typing import TypeVar

__all__ = ["NO_THREADS", "got_no_thread", "in_daemon_thread", "started_thread"]

NO_THREADS = (
    "the system allows no more threads; raise `ulimit -u` or the container's `pids.max`, or stop other "
    "programs of this user"
)

_Result = TypeVar("_Result")


def got_no_thread(error: RuntimeError) -> bool:
    """Whether `error` says that a thread could not start. Python has no class for that."""
    return str(error) == "can't start new thread"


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
