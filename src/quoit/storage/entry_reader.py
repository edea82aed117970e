"""Reads entries from the segment files, on the event loop."""

from array import array
from collections.abc import Callable
from contextlib import suppress

from quoit.base.errors import Corruption, DiskFault
from quoit.base.ids import Index, ShardId
from quoit.base.seams import Disk, File
from quoit.base.words import shard_text
from quoit.quorum.agreement import ENTRY_HEAD_BYTES, Entry
from quoit.storage import log_format as form

__all__ = ["EntryFiles", "ShardReader"]

_STEP_BYTES = 64 * 1024


class EntryFiles:
    """The segment files that are open for reading, at most one for each segment."""

    __slots__ = ("_disk", "_open")

    def __init__(self, disk: Disk) -> None:
        self._disk = disk
        self._open: dict[int, File] = {}

    def get(self, number: int) -> File:
        """The file of a segment."""
        file = self._open.get(number)
        if file is None:
            try:
                file = self._open[number] = self._open_file(number)
            except FileNotFoundError:
                raise Corruption(
                    f"{form.segment_name(number)} is missing; somebody removed it while the node was running"
                ) from None
        return file

    def _open_file(self, number: int) -> File:
        return self._disk.open(form.segment_name(number))

    def forget(self, number: int) -> None:
        """Close the file of a segment that is about to be removed."""
        file = self._open.pop(number, None)
        if file is not None:
            file.close()

    def close(self) -> None:
        """Close all files."""
        for file in self._open.values():
            file.close()
        self._open = {}


class ShardReader:
    """quorum.agreement.EntryReader over the node's log."""

    __slots__ = ("_files", "_located", "_shard")

    def __init__(
        self,
        shard: ShardId,
        files: EntryFiles,
        located: Callable[[ShardId], tuple[Index, "array[int]"]],
    ) -> None:
        self._shard = shard
        self._files = files
        self._located = located

    def entries(self, low: Index, high: Index, bytes_max: int) -> list[Entry]:
        """The entries from `low` to `high - 1`. Returns fewer if they exceed `bytes_max`, but at least one.
        Raises Corruption if an entry is damaged or missing."""
        base, locations = self._located(self._shard)
        window, start, segment = b"", 0, -1
        found: list[Entry] = []
        total = 0
        for index in range(low, high):
            at = index - base - 1
            if not 0 <= at < len(locations):
                raise Corruption(f"entry {index} of {shard_text(self._shard)} is not in the log")
            number, offset = locations[at] >> 32, locations[at] & 0xFFFFFFFF
            place = offset - start
            size = form.item_size(window, place) if number == segment and place >= 0 else 0
            if not size or place + size > len(window):
                file = self._files.get(number)
                window, start, segment, place = _read(file, offset, _STEP_BYTES), offset, number, 0
                size = form.item_size(window, 0)
                if size > len(window):
                    window = _read(file, offset, size)
            entry = self._parse(number, offset, window, place, index)
            total += len(entry.data) + ENTRY_HEAD_BYTES
            if found and total > bytes_max:
                break
            found.append(entry)
        return found

    def _parse(self, number: int, offset: int, window: bytes, place: int, index: Index) -> Entry:
        item = form.parse_item(number, offset, window, place)
        if item is None or item[0] != form.ENTRY or (item[2], item[3]) != (self._shard, index):
            raise Corruption(
                f"entry {index} of {shard_text(self._shard)} is damaged in {form.segment_name(number)} at "
                f"byte {offset}: keep the data directory, because it may have the only copy of some writes"
            )
        return Entry(item[3], item[4], item[1], item[5])


def _read(file: File, offset: int, size: int) -> bytes:
    """Up to `size` bytes. If the disk cannot read all of them, only the head of the item at `offset`, or
    nothing: a sector behind the item does no harm, and one in it counts as damage."""
    for wanted in (size, form.ITEM_HEAD):
        with suppress(DiskFault):
            return file.pread(offset, wanted)
    return b""
