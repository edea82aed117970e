"""Lets other signals end a command as Ctrl-C does."""

import signal
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from math import inf
from time import monotonic

__all__ = ["interrupted_by", "interruptible"]

_TOGETHER_S = 1.0
"""Signals within this time count as one. When a terminal closes, both the shell and the kernel send SIGHUP,
and the second one would interrupt the removal of files."""


@contextmanager
def interrupted_by(
    number: signal.Signals, handler: Callable[..., object] = signal.default_int_handler
) -> Iterator[None]:
    """Let this signal raise KeyboardInterrupt, so that unfinished files are removed."""
    before = signal.signal(number, handler)
    try:
        yield
    finally:
        signal.signal(number, before)


@contextmanager
def interruptible() -> Iterator[None]:
    """The same for SIGTERM and SIGHUP. An ignored signal, such as SIGHUP under nohup, stays ignored."""
    last_s = -inf

    def interrupt(*_: object) -> None:
        nonlocal last_s
        if monotonic() - last_s >= _TOGETHER_S:
            last_s = monotonic()
            raise KeyboardInterrupt

    with ExitStack() as stack:
        for number in (signal.SIGTERM, signal.SIGHUP):
            if signal.getsignal(number) != signal.SIG_IGN:
                stack.enter_context(interrupted_by(number, interrupt))
        yield
