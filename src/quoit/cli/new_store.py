"""What `quoit backup restore` and `quoit rescue` do around the building of a new store."""

import os
import shlex
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from quoit.cli.interruption import interruptible
from quoit.client.directory_server import log_to
from quoit.runtime.paths import expanded, unambiguous

__all__ = ["building", "print_next"]


@contextmanager
def building() -> Iterator[None]:
    """Send the new node's log to standard error, and let signals end the work in an orderly way."""
    output = log_to(sys.stderr)
    try:
        with interruptible():
            yield
    finally:
        output.finish()


def print_next(directory: str, *, needed_tls: bool, was_encrypted: bool) -> None:
    """Say which protection the new store lacks, and how to start it."""
    if was_encrypted:
        print("the new directory is not encrypted")
    try:
        os.getcwd()
    except FileNotFoundError:
        print("the new directory has replaced the current one, so enter it again:")
        print('  cd "$PWD"')
    directory = expanded(directory)
    if ".." in Path(directory).parts:
        # A relative path has no real form once the current directory has been replaced.
        with suppress(FileNotFoundError):
            directory = str(unambiguous(Path(directory)))
    print(f"  quoit serve --data-dir {shlex.quote(directory)}")
    if needed_tls:
        print("unlike the old store, this one accepts connections without TLS")
        print("when it runs and has certificates, refuse them again:")
        print("  quoit settings plain off")
