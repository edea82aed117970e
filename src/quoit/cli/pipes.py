"""Lets a command read a file repeatedly, even if that is a pipe such as a shell's `<(...)`."""

import os
from collections.abc import Callable
from stat import S_ISFIFO
from threading import Lock
from typing import TypeVar

__all__ = ["remembering_pipes"]

T = TypeVar("T")


def remembering_pipes(read: Callable[[str], T]) -> Callable[[str], T]:
    """`read`, but each pipe is read only once. A second read would find nothing, or wait for ever. Ordinary
    files are read each time, so that a long command notices their changes."""
    contents: dict[tuple[str, int], T] = {}
    lock = Lock()

    def remembering(path: str) -> T:
        try:
            status = os.stat(path)
        except OSError:
            status = None  # `read` reports the error.
        if status is None or not S_ISFIFO(status.st_mode):
            return read(path)
        pipe = (path, status.st_ino)
        with lock:
            if pipe not in contents:
                contents[pipe] = read(path)
            return contents[pipe]

    return remembering
