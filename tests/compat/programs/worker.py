"""Starts the workers of the libraries, and waits for their results."""

import contextlib
import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator

STORE = os.environ["STORE"]
"""The address of the store, for the program and its worker."""
PATIENCE_S = 120.0


@contextlib.contextmanager
def worker(*arguments: str) -> Iterator[subprocess.Popen[bytes]]:
    """Run `python -m ARGUMENTS` until the block ends."""
    process = subprocess.Popen(
        [sys.executable, "-m", *arguments], env={**os.environ, "STORE": STORE}
    )
    try:
        yield process
    finally:
        process.terminate()
        try:
            # RQ can need 60 s, if its subscriber gets the reply to UNSUBSCRIBE before it is told to stop.
            process.wait(PATIENCE_S)
        except subprocess.TimeoutExpired:
            process.kill()
            raise


def until(happened: Callable[[], object]) -> None:
    """Wait until this returns something true."""
    end_s = time.monotonic() + PATIENCE_S
    while not happened():
        assert time.monotonic() < end_s, "this took too long"
        time.sleep(0.05)
