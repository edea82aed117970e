"""Lets other signals end a command as Ctrl-C does."""

import signal
from collections.abc import Iterator
from contextlib import contextmanager, nullcontext

__all__ = ["interrupted_by", "interruptible"]


@contextmanager
def interrupted_by(number: signal.Signals) -> Iterator[None]:
    """Let this signal raise KeyboardInterrupt, so that unfinished files are removed."""
    before = signal.signal(number, signal.default_int_handler)
    try:
        yield
    finally:
        signal.signal(number, before)


@contextmanager
def interruptible() -> Iterator[None]:
    """The same for SIGTERM, and for SIGHUP unless the command runs under nohup."""
    has_nohup = signal.getsignal(signal.SIGHUP) == signal.SIG_IGN
    with (
        interrupted_by(signal.SIGTERM),
        nullcontext() if has_nohup else interrupted_by(signal.SIGHUP),
    ):
        yield
