"""The file `unheard` beside the log's segments exists while no peer knows anything of this process.

Peers remember how far a node's log was, and refuse a node whose log has not got there (rollback_guard.py).
But each start writes a record. So an old copy of a disk would get there if its node starts often enough while
its peers cannot be reached. Therefore such starts do not count:

    segment u64 | sequence u64 | crc u32

    segment   the newest segment that this process wrote. If the log has a newer one, another process has used
              it since, perhaps one of an older release, and the file means nothing
    sequence  the number of the newest record that a peer can know of
    crc       CRC32C of both

If it is missing or damaged, all records count. It must be gone before a peer learns more.
"""

import struct
from contextlib import closing, suppress

from quoit.base.checksum import crc32c
from quoit.base.errors import DiskFault, DiskFull
from quoit.base.seams import Disk
from quoit.storage.small_file import read_file

__all__ = ["end_unheard", "known_sequence", "note_unheard", "renew_unheard"]

_NAME = "unheard"
_body = struct.Struct(">QQ")
_crc = struct.Struct(">I")


def known_sequence(disk: Disk, segment: int, sequence: int) -> int:
    """The number of the newest record that a peer can know of. `segment` is the log's newest one, and
    `sequence` the number of its newest record."""
    try:
        data = read_file(disk, _NAME) or b""
    except DiskFault:
        return sequence
    body = data[: _body.size]
    if len(body) < _body.size or data[_body.size :] != _crc.pack(crc32c(body)):
        return sequence
    found, known = _body.unpack(body)
    return min(known, sequence) if found == segment else sequence


def note_unheard(disk: Disk, segment: int, known: int) -> None:
    """Write the file, unless the disk is full. This process has just begun `segment`. Raises DiskFault."""
    body = _body.pack(segment, known)
    with suppress(DiskFull):
        is_new = _NAME not in disk.list()
        with closing(disk.open(_NAME, create=True)) as file:
            try:
                file.pread(0, 1)
            except DiskFault:
                file.truncate(0)  # The kernel cannot write a part of an unreadable block.
            file.pwrite(0, body + _crc.pack(crc32c(body)))
            file.sync()
        if is_new:
            disk.sync_directory()


def renew_unheard(disk: Disk, segment: int, known: int) -> None:
    """Let the file name `segment`, which this process has just begun. If that fails, all records count.

    Another thread may call `end_unheard` meanwhile, so this never creates the file."""
    body = _body.pack(segment, known)
    with suppress(FileNotFoundError, DiskFault), closing(disk.open(_NAME)) as file:
        file.pwrite(0, body + _crc.pack(crc32c(body)))
        file.sync()


def end_unheard(disk: Disk) -> None:
    """Remove the file durably. Raises DiskFault."""
    with suppress(FileNotFoundError):
        disk.remove(_NAME)
        disk.sync_directory()
