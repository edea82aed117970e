"""The small files without which a data directory cannot be used, or which say what it may delete.

Each exists twice, as NAME and as NAME.copy, so that one bad block does not stop a store that has no peers.
Whoever removes NAME removes both, unless the caller knows better and asks for `left_behind`.

The last line of each is the checksum of the others, written as 32 spaces and tabs. The others are JSON, and
JSON may end with such a line, so older releases read these files, too. What they write has no checksum, and
counts unless it cannot be decoded. They do not replace the copy, so it never counts instead of such a file.
"""

import contextlib
from collections.abc import Callable
from typing import Generic, TypeVar

import msgspec

from quoit.base.checksum import crc32c
from quoit.base.errors import Corruption, DiskFault
from quoit.base.seams import Disk
from quoit.storage.small_file import read_file, replace_file

__all__ = ["KeptFile"]

_T = TypeVar("_T")
_BITS = 32
_LETTERS = b" \t"


class KeptFile(Generic[_T]):
    """name    of the file in the directory
    decode  returns its content, and raises Corruption if that cannot be read
    """

    def __init__(self, name: str, decode: Callable[[bytes], _T]) -> None:
        self.name = name
        self._decode = decode

    def read(self, disk: Disk) -> _T | None:
        """The content, or None if the file does not exist. Raises Corruption or DiskFault if neither copy can
        be read."""
        found = self._find(disk)
        return None if found is None else self._decode(found)

    def left_behind(self, disk: Disk) -> bytes | None:
        """The bytes of the copy, if it is whole and the file itself is missing."""
        name, copy = self._names()
        with contextlib.suppress(Corruption, DiskFault):
            if name not in disk.list() and (data := read_file(disk, copy)) is not None:
                self._check(data)
                return data
        return None

    def write(self, disk: Disk, text: bytes) -> None:
        """Replace the content. Atomic, and durable on return. Raises DiskFault."""
        data = _with_line(text)
        for name in self._names():
            replace_file(disk, name, data)

    def replaced(self, disk: Disk) -> str:
        """Why the copy counts instead of the file, or "" if the file is whole or missing."""
        try:
            data = read_file(disk, self.name)
            if data is not None:
                self._check(data)
        except (Corruption, DiskFault) as error:
            return str(error)
        return ""

    def mend(self, disk: Disk, text: bytes | None = None) -> None:
        """Write both copies again if one is missing, damaged or without a checksum, and if the disk lets us.
        Only the node that owns the directory may do this. `text` is the content if the caller has read it
        already. Otherwise this raises what `read` raises."""
        data = text or self._find(disk)
        if data is not None and any(_bytes(disk, n) != _with_line(data) for n in self._names()):
            with contextlib.suppress(DiskFault):
                self.write(disk, data)

    def _names(self) -> tuple[str, str]:
        return self.name, self.name + ".copy"

    def _find(self, disk: Disk) -> bytes | None:
        """The first copy that is whole."""
        errors: list[Corruption | DiskFault] = []
        for name in self._names():
            data = None
            try:
                data = read_file(disk, name)
                if data is None:
                    break
                self._check(data)
                return data
            except (Corruption, DiskFault) as error:
                errors.append(error)
                if data is not None and self._was_written_alone(disk, data):
                    break  # An older release wrote it, or somebody edited it, so the copy may be outdated.
        if errors:
            raise errors[0]
        return None

    def _was_written_alone(self, disk: Disk, data: bytes) -> bool:
        """Whether `data` ends like a file without a checksum, and is not the copy, cut or extended."""
        copy = _bytes(disk, self._names()[1]) or b""
        is_resized = bool(copy) and (copy.startswith(data) or data.startswith(copy))
        return data.rstrip(b"\n").endswith(b"}") and not is_resized

    def _check(self, data: bytes) -> None:
        text, last = data[: -_BITS - 1], data[-_BITS - 1 :]
        if text.endswith(b"\n") and not last.strip() and last != _line(text):
            raise Corruption(f"{self.name} fails its checksum; do not edit it by hand")
        try:
            self._decode(data)
        except (UnicodeDecodeError, msgspec.DecodeError) as error:
            raise Corruption(f"{self.name} cannot be read: {error}") from None


def _bytes(disk: Disk, name: str) -> bytes | None:
    try:
        return read_file(disk, name)
    except DiskFault:
        return None


def _with_line(text: bytes) -> bytes:
    text = text.rstrip() + b"\n"
    return text + _line(text)


def _line(text: bytes) -> bytes:
    crc = crc32c(text)
    return bytes(_LETTERS[crc >> bit & 1] for bit in range(_BITS)) + b"\n"
