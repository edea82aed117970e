"""Remembers what a damaged engine has lost, so that a read of it gets an error and never `nil`.

After `salvage`, the damaged files are in `data.damaged-N`, and `lost.json` there has the gaps. Nobody knows
the names of the keys in a bad block. But if a key in a gap does not exist in the new engine, a read of the
damaged files shows whether its value was in the block: then it fails again. RocksDB's filters are wrong for
one percent of the keys that never existed, so these seem to be lost, too.

A bad block may become readable again, which shows when a scan can begin inside its gap. Then each missing
key that the damaged files have there counts as lost, because nothing says which ones the salvage has copied.

A lost key can be written and deleted like any other one. A deletion leaves a mark in the engine:

    "#" N(u8) engine key -> empty
        the key or page has been deleted since
    "#" N(u8) first key of a range -> end of the range
        the range has been deleted since
    "#" N(u8) key of a shard's state record -> that record at the time of the loss
        collections of later generations have lost nothing

If the expiry index still says when a lost key would have expired, the key ends then like any other one.

Whoever deletes `data.damaged-N` accepts the loss: from the next start on, its keys do not exist.
"""

import contextlib
import time
from bisect import bisect_right
from collections.abc import Callable, Iterator
from functools import partial
from pathlib import Path

import msgspec
import structlog

from quoit.base.errors import Corruption, DiskFault
from quoit.base.words import count
from quoit.data.effects import WHOLE
from quoit.data.errors import LOST, CommandError
from quoit.data.keys import GENERATION_BYTES, MAIN, PAGE, index_key, is_library, split_index_key
from quoit.data.record import STRING, encode_record
from quoit.runtime.disk import RealDisk, Shortage, patiently, survived
from quoit.runtime.gaps import Gap, can_seek, without
from quoit.runtime.manifest import check_manifest
from quoit.runtime.paths import matching
from quoit.runtime.salvage import INDEX_RANGE, USER_RANGES
from quoit.runtime.spares import SparedEngine
from quoit.shard.state import decode_state
from quoit.storage.api import LOSSES, Engine, Group
from quoit.storage.buffered import BufferedEngine
from quoit.storage.engine import RocksEngine
from quoit.storage.kept_file import KeptFile

__all__ = ["Loss", "LossyEngine", "kept_at", "marks_of", "next_kept", "note_loss", "open_engine"]

_KEPT = "data.damaged-"
_MOST = 255
_MAIN_BYTE, _PAGE_BYTE = MAIN[0], PAGE[0]
_SHOWN = 5
_PAGE_MARKS_MAX = 100_000
"""Pages get no more marks once a loss has this many. A busy queue in a gap deletes new pages without end, and
some of them seem to be lost."""

logger = structlog.get_logger("quoit")


class _Note(msgspec.Struct):
    """The content of `lost.json`: why, and the hexadecimal ends of each gap."""

    reason: str = ""
    gaps: list[tuple[str, str]] = []


def _decode(data: bytes) -> tuple[str, list[Gap]]:
    try:
        note = msgspec.json.decode(data, type=_Note)
        return note.reason, [(bytes.fromhex(low), bytes.fromhex(high)) for low, high in note.gaps]
    except (msgspec.MsgspecError, ValueError) as error:
        raise Corruption(f"lost.json cannot be read: {error}") from error


_FILE = KeptFile("lost.json", _decode)


def marks_of(number: int) -> bytes:
    """The common prefix of the marks that belong to `data.damaged-N`."""
    return LOSSES[0] + bytes((number,))


class Loss:
    """What one damaged engine has lost.

    number  the N of its directory
    gaps    in order. They do not overlap
    old     the damaged engine; None if it cannot be opened. Then everything in the gaps counts as lost. So
            does a key whose read fails, for example because RocksDB cannot open a table that it now needs
    marks   keys in the gaps that were deleted since
    newest  (first slot, last slot, newest generation at that time) of each shard
    """

    def __init__(self, number: int, gaps: list[Gap], old: Engine | None) -> None:
        self.number = number
        self.gaps = sorted(gaps)
        self.old = old
        self.marks: set[bytes] = set()
        self.newest: list[tuple[int, int, int]] = []
        self.prefix = marks_of(number)

    def covers(self, key: bytes) -> bool:
        """Whether `key` is in a gap."""
        at = bisect_right(self.gaps, (key, b"\xff")) - 1
        return at >= 0 and self.gaps[at][0] <= key < self.gaps[at][1]

    def has(self, key: bytes) -> bool:
        """Whether the value of `key` was lost. Ask only about keys that do not exist. Lost function libraries
        count as missing, because no command could replace or delete them otherwise."""
        if not self.covers(key) or key in self.marks or is_library(key):
            return False
        if key[0] == _PAGE_BYTE and self._is_newer(key):
            return False
        if self.old is None:
            return True
        try:
            return self.old.get(key) is not None and can_seek(self.old, key)
        except (Corruption, DiskFault):
            return True

    def needs_mark(self, key: bytes) -> bool:
        """Whether the deletion of a record or page has to leave a mark. Hash tables and strings delete their
        empty pages, and read them again later."""
        if key[0] == _PAGE_BYTE:
            return len(self.marks) < _PAGE_MARKS_MAX and self.has(key)
        return key[0] == _MAIN_BYTE and self.has(key)

    def _is_newer(self, page: bytes) -> bool:
        """Whether a page belongs to a collection that did not exist at the time of the loss."""
        slot = int.from_bytes(page[2:4], "big")
        generation = int.from_bytes(page[4:GENERATION_BYTES], "big")
        return any(first <= slot <= last and generation > seq for first, last, seq in self.newest)

    def touches(self, low: bytes, high: bytes) -> bool:
        """Whether a part of this range was lost. It contains pages of one generation."""
        if not any(start < high and low < end for start, end in self.gaps):
            return False
        slot, generation = (
            int.from_bytes(low[2:4], "big"),
            int.from_bytes(low[4:GENERATION_BYTES], "big"),
        )
        if any(first <= slot <= last and generation > seq for first, last, seq in self.newest):
            return False
        old = self.old
        if old is None:
            return True
        try:
            return any(self.covers(page) and can_seek(old, page) for page, _ in old.scan(low, high))
        except (Corruption, DiskFault):
            return True

    def cut(self, low: bytes, high: bytes) -> bool:
        """Forget a range, because it was deleted. Returns whether something in it was lost."""
        kept = [part for gap in self.gaps for part in without(gap, low, high)]
        changed, self.gaps = kept != self.gaps, kept
        return changed

    def load(self, marks: Iterator[tuple[bytes, bytes]]) -> None:
        """Take over the marks in the engine."""
        for mark, end in marks:
            key = mark[len(self.prefix) :]
            if key[:1] == b"!":
                state = decode_state(end)
                # A removed or incomplete replica counts no writes, and another shard may have its slots.
                if not state.removed and not state.incomplete:
                    self.newest.append((state.slot_low, state.slot_high, state.seq))
            elif end:
                self.cut(key, end)
            else:
                self.marks.add(key)


class LossyEngine(BufferedEngine):
    """A BufferedEngine that knows what is missing in it.

    _ends  when lost keys expire, in Unix milliseconds, as far as the expiry index says it
    """

    __slots__ = ("_ends", "losses")

    def __init__(
        self, engine: Engine, cache_bytes: int, buffer_bytes: int, losses: list[Loss]
    ) -> None:
        super().__init__(engine, cache_bytes, buffer_bytes)
        self.losses = losses
        for loss in losses:
            loss.load(engine.scan(loss.prefix, loss.prefix + b"\xff"))
        self._ends: dict[bytes, int] = {}
        for entry, what in engine.scan(*INDEX_RANGE):
            expire_ms, key = split_index_key(entry)
            if what == WHOLE and any(loss.covers(key) for loss in losses) and not engine.get(key):
                self._ends[key] = expire_ms

    def _missing(self, key: bytes) -> bytes | None:
        """What a read of a key that does not exist finds: None, or an expired record if the key was lost and
        has expired since. Raises CommandError if it was lost and has not."""
        if not any(loss.has(key) for loss in self.losses):
            return None
        expire_ms = self._ends.get(key, 0)
        # The time of a running batch may be behind this clock. Its view then raises the error itself.
        if 0 < expire_ms < time.time_ns() // 1_000_000:
            return encode_record(STRING, 0, expire_ms, b"")
        raise CommandError(LOST)

    def read(self, key: bytes) -> bytes | None:
        """See Engine."""
        value = self.get(key)
        return self._missing(key) if value is None else value

    def get_many(self, keys: list[bytes]) -> Iterator[bytes | None]:
        """See Engine."""
        for key, value in zip(keys, super().get_many(keys), strict=True):
            yield self._missing(key) if value is None else value

    def walk(self, low: bytes, high: bytes) -> Iterator[tuple[bytes, bytes]]:
        """See Engine. Skips lost keys and function libraries, but does not leave out a part of a value."""
        is_value = low[0] == _PAGE_BYTE and any(low[4:GENERATION_BYTES])
        if is_value and any(loss.touches(low, high) for loss in self.losses):
            raise CommandError(LOST)
        return super().walk(low, high)

    def write(self, groups: list[Group]) -> None:
        """See Engine."""
        marks: dict[bytes, bytes | None] = {}
        for ranges, items in groups:
            for loss in self.losses:
                for low, high in ranges:
                    if loss.cut(low, high):
                        marks[loss.prefix + low] = high
                for key, value in items.items():
                    if value is None and loss.needs_mark(key):
                        loss.marks.add(key)
                        marks[loss.prefix + key] = b""
        if outdated := self._take_outdated(groups):
            # These go first, because a new value may have the same time.
            groups = [([], outdated), *groups]
        super().write([*groups, ([], marks)] if marks else groups)

    def _take_outdated(self, groups: list[Group]) -> dict[bytes, bytes | None]:
        """Forget the times of the lost keys that these groups write or delete, and return the deletions of
        their index entries. The caller cannot derive these without the old records, and after another loss,
        they would pass for the times of the new values."""
        ends = self._ends
        keys = (key for _, items in groups for key in items if key in ends) if ends else ()
        return {index_key(ends.pop(key), key): None for key in keys}

    def close(self) -> None:
        """See Engine."""
        for loss in self.losses:
            if loss.old is not None:
                loss.old.close()
        super().close()


def open_engine(
    path: str,
    cache_bytes: int,
    buffer_bytes: int,
    free_bytes: Callable[[], int] = lambda: 1 << 62,
) -> tuple[BufferedEngine, Callable[[], None], str]:
    """Open the engine in the directory `path`. Returns it with the function that keeps its spare copies up to
    date, and a text about what earlier damage has taken, or ""."""
    engine = SparedEngine(path, free_bytes, is_paced=True)
    losses, lost = find_losses(Path(path).parent)
    if losses:
        return LossyEngine(engine, cache_bytes, buffer_bytes, losses), engine.keep, lost
    return BufferedEngine(engine, cache_bytes, buffer_bytes), engine.keep, lost


def _numbers(directory: Path) -> list[int]:
    names = [path.name[len(_KEPT) :] for path in matching(directory, f"{_KEPT}*")]
    return sorted(int(name) for name in names if name.isdecimal() and int(name) <= _MOST)


def kept_at(directory: Path, number: int) -> Path:
    """Where the damaged engine N is."""
    return directory / f"{_KEPT}{number}"


def next_kept(directory: Path) -> tuple[int, Path]:
    """The next N, and where to keep that damaged engine. Raises DiskFault if there are too many."""
    number = max(_numbers(directory), default=0) + 1
    if number > _MOST:
        raise DiskFault(f"delete the directories {directory / _KEPT}* that are no longer needed")
    return number, kept_at(directory, number)


def note_loss(data: Path, reason: str, gaps: list[Gap]) -> None:
    """Note in the directory of a damaged engine what was lost."""
    note = _Note(reason, [(low.hex(), high.hex()) for low, high in gaps])
    _FILE.write(RealDisk(str(data)), msgspec.json.encode(note))


def find_losses(directory: Path) -> tuple[list[Loss], str]:
    """What earlier damage has taken from the data in this directory, and a text about it for people."""
    losses = []
    texts = []
    for number in _numbers(directory):
        kept = kept_at(directory, number)
        try:
            note = _FILE.read(RealDisk(str(kept)))
        except (Corruption, DiskFault) as error:
            logger.warning("loss_note_unreadable", reason=survived(error))
            note = survived(error), list(USER_RANGES)
        if note is None:
            continue  # Nothing was lost.
        reason, gaps = note
        old = None
        with contextlib.suppress(Corruption, DiskFault, OSError, Shortage):
            # These files stay on a disk that has damaged them once already. An earlier manifest may lack
            # the table with the bad block.
            check_manifest(kept, must_be_newest=True)
            old = patiently(partial(RocksEngine, str(kept), read_only=True))
        losses.append(Loss(number, gaps, old))
        texts.append(f"{_places(gaps)} ({reason}; the damaged files are in {kept})")
    return losses, "; ".join(texts)


def _places(gaps: list[Gap]) -> str:
    """The databases and slots in which keys were lost."""
    found = []
    for low, high in gaps:
        first, last = _place(low), _place(high) if high[0] == low[0] else "the end"
        found.append(first if first == last else f"{first} to {last}")
    found = list(dict.fromkeys(found))
    more = f" and {count(len(found) - _SHOWN, 'more place')}" if len(found) > _SHOWN else ""
    return "some keys in " + "; ".join(found[:_SHOWN]) + more


def _place(key: bytes) -> str:
    db, slot = key[1:2], key[2:4].ljust(2, b"\0")
    return f"database {int.from_bytes(db, 'big')}, slot {int.from_bytes(slot, 'big')}"
