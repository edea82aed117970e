"""How commands start further Python processes."""

import os
import sys
from contextlib import suppress

__all__ = ["python"]


def python() -> list[str]:
    """The first words of a command line that runs this Python. With `-m` or `-c` alone, a file in the working
    directory with a name such as queue.py would run in place of the real module. So that directory counts
    only if quoit itself is there."""
    with suppress(OSError):
        if os.path.samefile("quoit/cli/interpreter.py", __file__):
            return [sys.executable]
    return [sys.executable, "-P"]
