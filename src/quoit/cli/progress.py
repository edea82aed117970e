"""Shows how far long work is: with a bar on a terminal, and with a line now and then elsewhere."""

import io
import sys
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any

from quoit.cli.cluster_client import size

__all__ = ["say", "showing"]

_LINE_S = 10.0


def say(line: str) -> None:
    """Write a line to standard error if that is possible. A full disk there must not end the work."""
    with suppress(OSError):
        print(line, file=sys.stderr, flush=True)


class _Terminal(io.FileIO):
    """Drops what it cannot write, because a command in the background can outlive its terminal."""

    def write(self, data: Any, /) -> int:
        with suppress(OSError):
            return super().write(data)
        return len(data)


@contextmanager
def showing(what: str, *, quiet: bool = False) -> Iterator[Callable[[float, int], None]]:
    """A function that takes the part of the work that is done, from 0 to 1, and its size in bytes. It writes
    to standard error. With `quiet`, only a terminal gets something."""
    if sys.stderr.isatty():
        from rich.console import Console
        from rich.progress import Progress

        terminal = _Terminal(sys.stderr.fileno(), "w", closefd=False)
        file = io.TextIOWrapper(terminal, sys.stderr.encoding, sys.stderr.errors)
        with Progress(console=Console(file=file), transient=True) as bar:
            task = bar.add_task(what, total=1)
            yield lambda part, done: bar.update(
                task, completed=part, description=f"{what} {size(done)}"
            )
        return
    next_s = time.monotonic() + _LINE_S

    def write_line(part: float, done: int) -> None:
        nonlocal next_s
        if not quiet and time.monotonic() >= next_s:
            next_s = time.monotonic() + _LINE_S
            say(f"{what}: {part:.0%}, {size(done)}")

    yield write_line
