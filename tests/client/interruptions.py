"""Does something in the middle of a call: raises an exception, sends a signal, or calls a function.

Python lets signal handlers and finalizers run where a function begins or has just returned. A trace function
sees exactly these places, and their order is the same in every run."""

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import FrameType
from typing import Any

__all__ = ["interrupted", "is_entering_lock"]


def is_entering_lock(frame: FrameType, event: str) -> bool:
    """Whether a lock of client/locks.py returns to its `with`. No signal handler runs there, as
    tests/sql/test_interrupted_locks.py shows with real signals."""
    return event == "return" and frame.f_code.co_qualname == "_GuardedLock.__enter__"


@contextmanager
def interrupted(place: int, do: Callable[[], Any]) -> Iterator[None]:
    """Call `do` when the block has come to the place with this number. It can raise an exception there."""
    left = place

    def trace(frame: FrameType, event: str, argument: Any) -> Any:
        nonlocal left
        frame.f_trace_lines = False
        if event != "exception" and not is_entering_lock(frame, event):
            left -= 1
            if not left:
                # Without this, Python would not trace what `do` raises and what comes after it.
                sys.settrace(None)
                do()
        return trace

    before = sys.gettrace()
    sys.settrace(trace)
    try:
        yield
    finally:
        sys.settrace(before)
