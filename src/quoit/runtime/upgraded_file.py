"""`upgraded.json` in a data directory: since when no older release has used it (cluster/levels.py).

A node of any release changes the modification time of the file `lock` when it opens a directory. This
release writes down the time that it leaves there. If the next process finds another one, a release that does
not know this file was here in between, and the wait begins anew. So it does if the file is lost.
"""

import msgspec

from quoit.base.errors import DiskFault
from quoit.base.seams import Disk
from quoit.storage.small_file import read_file, replace_file
from quoit.wire.handshake import PROTOCOL

__all__ = ["read_upgraded", "write_upgraded"]

_NAME = "upgraded.json"
_FIRST_MS = 1_577_836_800_000
"""The beginning of 2020. No release that writes this file is older, so an earlier time is that of a clock
that was not set yet."""


class _Upgraded(msgspec.Struct):
    """protocol  the newest that the release reads which wrote the file
    since_ms  Unix time; 0 if no older release has ever used the directory
    lock_ns   the modification time of `lock` since this release took it
    """

    protocol: int
    since_ms: int
    lock_ns: int


def read_upgraded(disk: Disk, found_ns: int, now_ms: int) -> int:
    """Since when no older release has used the directory, as Unix time in milliseconds. `found_ns` is the
    modification time of `lock` before this process took it."""
    try:
        known = msgspec.json.decode(read_file(disk, _NAME) or b"", type=_Upgraded)
    except (msgspec.MsgspecError, ValueError, DiskFault):
        return now_ms
    if known.protocol != PROTOCOL or known.lock_ns != found_ns:
        return now_ms
    if 0 < known.since_ms < _FIRST_MS:
        return now_ms
    return min(known.since_ms, now_ms)  # The clock may have been set back.


def write_upgraded(disk: Disk, since_ms: int, lock_ns: int) -> None:
    """Replace the file atomically and durably. Raises DiskFault."""
    replace_file(disk, _NAME, msgspec.json.encode(_Upgraded(PROTOCOL, since_ms, lock_ns)))
