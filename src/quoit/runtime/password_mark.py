"""`has-password` in a data directory: an empty file that says that the node last ran with a password.

The server that `file:` starts for a stopped node lacks that node's settings. Without this file, it would
store the user `default` with an undecided password. Builds up to 6c6ca3e6 take that for `nopass`, so the node
would let everybody in after going back. The server of 6c6ca3e6 needs the file, too, or it stores `nopass`.
"""

from contextlib import suppress
from functools import partial
from pathlib import Path

from quoit.runtime.disk import patiently
from quoit.runtime.paths import is_file

__all__ = ["had_password", "mark_password"]

_NAME = "has-password"


def mark_password(directory: Path, *, has_one: bool) -> None:
    """Create or delete the file, if the disk allows that. A node with a full disk must still start. Raises
    Shortage."""
    file = directory / _NAME
    with suppress(OSError):
        patiently(partial(file.touch, 0o600, exist_ok=False) if has_one else file.unlink)


def had_password(directory: Path) -> bool:
    """Whether the node has a password, or the disk cannot tell. Older releases leave no mark, but a node
    that has secured itself has the file `password`."""
    try:
        return is_file(directory / _NAME) or is_file(directory / "password")
    except OSError:
        return True
