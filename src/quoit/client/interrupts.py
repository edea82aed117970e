"""Exceptions that a signal handler of the program raises while a command is under way."""

import signal
from types import FrameType
from typing import Any

__all__ = ["is_own", "raise_own"]

_LIBRARIES = ("redis.", "quoit.client.", "asyncio.")


def raise_own(error: BaseException) -> None:
    """If `error` is an exception of the program, or redis-py took one for an error of the socket, raise that
    exception.

    Time limits often raise TimeoutError from a signal handler, and so do sockets that time out.
    """
    if is_own(error):
        raise error
    cause = error.__context__
    while cause is not None and _was_caught_by_a_library(cause):
        if is_own(cause):
            raise cause from None
        cause = cause.__context__


def is_own(error: BaseException) -> bool:
    """Whether a signal handler has raised `error`."""
    handlers = _handlers()
    trace = error.__traceback__
    while trace is not None and trace.tb_next is not None:
        caller, trace = trace.tb_frame, trace.tb_next
        if trace.tb_frame.f_code in handlers or _was_given(trace.tb_frame, caller):
            return True
    return False


def _was_given(frame: FrameType, caller: FrameType) -> bool:
    """Whether a function got its caller's frame as an argument, as signal handlers do. This finds a handler
    that has set another one before it raised."""
    return any(
        value is caller or (type(value) is tuple and any(one is caller for one in value[-1:]))
        for value in list(frame.f_locals.values())
    )


def _was_caught_by_a_library(error: BaseException) -> bool:
    """Whether `error` has not reached the program yet."""
    trace = error.__traceback__
    return trace is not None and trace.tb_frame.f_globals.get("__name__", "").startswith(_LIBRARIES)


def _handlers() -> set[Any]:
    """The code of the program's signal handlers."""
    found = set()
    for number in signal.valid_signals():
        handler: Any = signal.getsignal(number)
        if callable(handler):
            function = getattr(handler, "func", handler)  # functools.partial
            found.add(getattr(function, "__code__", None))
            found.add(getattr(type(function).__call__, "__code__", None))
    return found - {None}
