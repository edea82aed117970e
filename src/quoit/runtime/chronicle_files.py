"""Keeps the chronicle (cluster/chronicle.py) in the folder `chronicle` of the data directory.

Each series has the file NAME, to which records are appended, and NAME.old. When NAME is full, it replaces
NAME.old. A record is:

    4 bytes  "\\xc1QC1"
    4 bytes  length of the payload, little-endian
    4 bytes  CRC-32 of the payload, little-endian
    payload  MessagePack

A reader skips whatever is no valid record and goes on at the next mark, so damage costs only the records that
it hits. Nothing is synced: a kill loses nothing that was written, and a power cut loses the last seconds.
Older releases never look into the folder. All methods block.
"""

import os
import struct
import zlib
from collections.abc import Iterator, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import BinaryIO

import msgspec

from quoit.base import limits
from quoit.cluster.chronicle import SERIES, Chronicle, Record, series_of

__all__ = ["ChronicleFiles", "has_chronicle"]

_FOLDER = "chronicle"
_MARK = b"\xc1QC1"
_HEAD = struct.Struct("<4sII")
_BLOCK_BYTES = 4096


def _bytes_max(series: str) -> int:
    if series == "scenes":
        return limits.CHRONICLE_SCENE_BYTES_MAX
    return limits.CHRONICLE_FILE_BYTES_MAX


def _content(file: BinaryIO, bytes_max: int) -> bytes:
    """The beginning of a file, without the blocks that the disk cannot read."""
    with suppress(OSError):
        return file.read(bytes_max) or b""
    blocks = []
    for at in range(0, min(os.fstat(file.fileno()).st_size, bytes_max), _BLOCK_BYTES):
        with suppress(OSError):
            blocks.append(os.pread(file.fileno(), _BLOCK_BYTES, at))
    return b"".join(blocks)


def _cut_unreadable_end(descriptor: int) -> None:
    """The kernel cannot write a part of an unreadable block, so nothing could ever follow it."""
    size = os.fstat(descriptor).st_size
    if rest := size % _BLOCK_BYTES:
        try:
            os.pread(descriptor, 1, size - 1)
        except OSError:
            os.ftruncate(descriptor, size - rest)


def _records(data: bytes, kind: type[Record]) -> Iterator[Record]:
    decode = msgspec.msgpack.Decoder(kind).decode
    view = memoryview(data)
    at = data.find(_MARK)
    while 0 <= at <= len(data) - _HEAD.size:
        _, size, checksum = _HEAD.unpack_from(data, at)
        payload = view[at + _HEAD.size : at + _HEAD.size + size]
        is_whole = len(payload) == size and zlib.crc32(payload) == checksum
        if is_whole:
            # Another release may have written it.
            with suppress(msgspec.MsgspecError, ValueError):
                yield decode(payload)
        at = data.find(_MARK, at + (_HEAD.size + size if is_whole else 1))


def has_chronicle(directory: Path) -> bool:
    """Whether `quoit serve` has recorded anything in this data directory. The server of `file:` does not."""
    return os.path.isdir(directory / _FOLDER)


class ChronicleFiles:
    """`directory` is a descriptor of the data directory, which stays right if that is moved."""

    def __init__(self, directory: int) -> None:
        self._directory = directory
        self._opener = partial(self._open, directory)

    @staticmethod
    def _open(directory: int, path: str, flags: int) -> int:
        return os.open(path, flags | os.O_NOFOLLOW | os.O_NONBLOCK, 0o600, dir_fd=directory)

    def read(self) -> Chronicle:
        """All records that can be read."""
        chronicle = Chronicle()
        for series, kind in SERIES.items():
            for path in (f"{_FOLDER}/{series}.old", f"{_FOLDER}/{series}"):
                with suppress(OSError), open(path, "rb", opener=self._opener) as file:
                    for record in _records(_content(file, _bytes_max(series)), kind):
                        chronicle.add(record)
        return chronicle

    def append(self, records: Sequence[Record]) -> None:
        """Write the records. Raises OSError, after it has written the series that can be written."""
        with suppress(FileExistsError):
            os.mkdir(_FOLDER, 0o700, dir_fd=self._directory)
        parts: dict[str, list[bytes]] = {}
        for record in records:
            payload = msgspec.msgpack.encode(record)
            head = _HEAD.pack(_MARK, len(payload), zlib.crc32(payload))
            parts.setdefault(series_of(record), []).append(head + payload)
        failure = None
        for series, some in parts.items():
            try:
                self._append(series, b"".join(some))
            except OSError as error:
                failure = error
        if failure is not None:
            raise failure

    def _append(self, series: str, data: bytes) -> None:
        path, here, most = f"{_FOLDER}/{series}", self._directory, _bytes_max(series)
        with suppress(FileNotFoundError):
            if os.stat(path, dir_fd=here).st_size + len(data) > most:
                os.replace(path, f"{path}.old", src_dir_fd=here, dst_dir_fd=here)
        with open(path, "a+b", opener=self._opener) as file:
            _cut_unreadable_end(file.fileno())
            file.write(data[-most:])
