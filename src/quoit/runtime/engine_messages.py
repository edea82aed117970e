"""Limits the disk space of the file `LOG`, to which RocksDB adds messages with each flush.

RocksDB can rotate the file itself, but crashes if it cannot create the next one. So the node truncates it.
RocksDB keeps writing at its old offset, which makes the file sparse.
"""

import os
from contextlib import suppress
from pathlib import Path

__all__ = ["HEAD_BYTES", "EngineMessages"]

HEAD_BYTES = 64 * 1024
"""The first messages stay, because they name the session, which table_end.py needs."""
_GROWTH_BYTES = 4 * 1024 * 1024


class EngineMessages:
    """The messages of the open engine in `data`.

    _cut_at  the length of the file before it was last cut off, or 0
    """

    def __init__(self, data: Path) -> None:
        self._path = data / "LOG"
        self._cut_at = 0

    def trim(self) -> None:
        """Truncate the file if it has grown by `_GROWTH_BYTES`. If that fails, the next call tries again."""
        with suppress(OSError):
            found = self._path.stat()
            # A file system without holes would write zeros for all earlier messages each time.
            is_filled = self._cut_at > 0 and found.st_blocks * 512 >= found.st_size
            if found.st_size > self._cut_at + _GROWTH_BYTES and not is_filled:
                os.truncate(self._path, HEAD_BYTES)
                self._cut_at = found.st_size
