"""Runs a blocking call in a thread for which the process does not wait when it ends."""

import asyncio
import threading
from collections.abc import Callable
from concurrent.futures import Future
from typing import TypeVar

__all__ = ["in_daemon_thread"]

_Result = TypeVar("_Result")


async def in_daemon_thread(call: Callable[[], _Result]) -> _Result:
    """Like `asyncio.to_thread`, but for a call that may hang, as the lookup of a name can. The process may
    end in the middle of the call, so it must not write any files."""
    outcome: Future[_Result] = Future()

    def run() -> None:
        if outcome.set_running_or_notify_cancel():
            try:
                outcome.set_result(call())
            except BaseException as error:
                outcome.set_exception(error)

    threading.Thread(target=run, name="quoit-request", daemon=True).start()
    return await asyncio.wrap_future(outcome)
