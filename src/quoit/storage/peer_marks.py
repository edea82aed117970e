"""`peers.json` in a data directory records how far the logs of the other nodes were.

A node cannot notice by itself that its directory was emptied or restored from an old copy, because the data
are consistent. But the other nodes remember how far its log was. If it returns with less, they refuse it,
and both sides record the refusal.
"""

import msgspec

from quoit.base.checksum import crc32c
from quoit.base.errors import DiskFault
from quoit.base.seams import Disk
from quoit.storage.small_file import read_file, replace_file

__all__ = ["PeerMark", "PeerMarks", "read_peer_marks", "write_peer_marks"]

_NAME = "peers.json"


class PeerMark(msgspec.Struct, frozen=True):
    """The last known state of a peer's log.

    directory  the number that its data directory got when it was created
    life       the number of its process, or 0 if this node has only heard of the peer when it joined
    synced     sequence of the newest log record that it reported as durable
    """

    directory: int
    life: int
    synced: int


class PeerMarks(msgspec.Struct):
    """refused: why the other nodes refused this node, or "". A refused node must not start again."""

    marks: dict[int, PeerMark] = {}
    refused: str = ""


class _Stored(msgspec.Struct):
    body: PeerMarks
    crc: int


def read_peer_marks(disk: Disk) -> PeerMarks | None:
    """The content of the file, or None if it is missing or damaged."""
    try:
        stored = msgspec.json.decode(read_file(disk, _NAME) or b"", type=_Stored)
    except (msgspec.MsgspecError, ValueError, DiskFault):
        return None
    good = crc32c(msgspec.json.encode(stored.body)) == stored.crc
    return stored.body if good else None


def write_peer_marks(disk: Disk, marks: PeerMarks) -> None:
    """Replace the file atomically and durably. Raises DiskFault if that fails."""
    data = msgspec.json.encode(_Stored(marks, crc32c(msgspec.json.encode(marks))))
    replace_file(disk, _NAME, data)
