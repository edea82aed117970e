"""Finds the ranges of keys that a scan of a damaged engine cannot reach, and goes on behind them."""

from bisect import bisect_right
from collections.abc import Iterable, Iterator

import structlog

from quoit.base.errors import EngineDamaged
from quoit.storage.api import Engine

__all__ = [
    "END",
    "Gap",
    "can_get",
    "can_seek",
    "common",
    "is_in",
    "next_readable",
    "overlap",
    "readable_pairs",
    "without",
]

Gap = tuple[bytes, bytes]
"""(low, high): no key with low <= key < high could be copied by a scan."""
END = b"\xff"
"""Greater than all engine keys, whose first bytes are letters or punctuation."""
_EDGE_BYTES = 64
"""How many bytes of a key the search for the end of a bad block distinguishes at first."""
_EDGE_BYTES_MAX = 1024
"""It looks at more of them if it has to, but not at more than these."""
_CLOSE = 1 << 8 * (_EDGE_BYTES - 18)
"""No block fits between positions that are so close, because keys differ within 17 bytes (data/keys.py)."""

logger = structlog.get_logger("quoit")


def overlap(gaps: Iterable[Gap], ranges: Iterable[Gap]) -> bool:
    """Whether one of the gaps has a key of one of the ranges."""
    ranges = list(ranges)
    return any(low < end and start < high for low, high in gaps for start, end in ranges)


def common(gaps: list[Gap], ranges: list[Gap]) -> list[Gap]:
    """The parts of the gaps that are in one of the ranges."""
    parts = [(max(low, start), min(high, end)) for low, high in gaps for start, end in ranges]
    return [(low, high) for low, high in parts if low < high]


def readable_pairs(source: Engine, gaps: list[Gap]) -> Iterator[tuple[bytes, bytes]]:
    """All pairs that a scan can reach. Adds the gaps between them to `gaps`."""
    low = b""
    while True:
        try:
            for key, value in source.scan(low, END):
                yield key, value
                low = key + b"\0"
            return
        except EngineDamaged as error:
            logger.warning("data_lost", reason=str(error))
        high = next_readable(source, low)
        # Some pairs with very long keys may be in front of this one.
        first = high
        try:
            for key, value in source.scan(low, high, reverse=True):
                yield key, value
                first = key
        except EngineDamaged:
            pass
        gaps.append((low, first))
        if high >= END:
            return  # Not even an empty scan succeeds while the index of a table is damaged.
        low = high


def next_readable(source: Engine, low: bytes) -> bytes:
    """The first key behind the damage at `low` from which a scan can go on. Keys of more than _EDGE_BYTES_MAX
    bytes may be in front of it."""
    size = _EDGE_BYTES
    bad, good = _first_good(source, *_pass_bad_blocks(source, low), size)
    while size < _EDGE_BYTES_MAX:
        start = bad.to_bytes(size, "big")
        if not can_seek(source, start + b"\xff" * size):
            break
        # Some keys that begin like this can be read, and others cannot.
        size *= 2
        bad = max(_padded(start, size), _padded(low, size))
        good = int.from_bytes(start.ljust(size, b"\xff"), "big")
        bad, good = _first_good(source, bad, good, size)
    key = good.to_bytes(size, "big")
    while key[-1] == 0 and key[:-1] > low and can_seek(source, key[:-1]):
        key = key[:-1]
    return key


def _pass_bad_blocks(source: Engine, low: bytes) -> tuple[int, int]:
    """Two close positions between which the damage at `low` ends. Passes one bad block at a time, because
    a longer step could also pass the good blocks between two bad ones. Each error names its block."""
    last = (1 << 8 * _EDGE_BYTES) - 1
    bad, error = _padded(low, _EDGE_BYTES), _seek_error(source, low)
    close = _CLOSE
    while True:
        start, good = bad, last
        while good - bad > close:
            middle = (good + bad) // 2
            if error and _seek_error(source, middle.to_bytes(_EDGE_BYTES, "big")) == error:
                bad = middle
            else:
                good = middle
        error = _seek_error(source, good.to_bytes(_EDGE_BYTES, "big"))
        if good == last or not error:
            return bad, good
        # The search must also end if a disk returns other garbage each time.
        close = 2 * close if bad == start else _CLOSE
        bad = good


def _padded(key: bytes, size: int) -> int:
    return int.from_bytes(key[:size].ljust(size, b"\0"), "big")


def _first_good(source: Engine, bad: int, good: int, size: int) -> tuple[int, int]:
    """The two neighbours between `bad` and `good` from the second of which a scan can go on."""
    while good - bad > 1:
        middle = (good + bad) // 2
        if can_seek(source, middle.to_bytes(size, "big")):
            good = middle
        else:
            bad = middle
    return bad, good


def can_get(source: Engine, key: bytes) -> bool:
    """Whether a read of `key` needs no bad block."""
    try:
        source.get(key)
    except EngineDamaged:
        return False
    return True


def can_seek(source: Engine, key: bytes) -> bool:
    """Whether a scan can begin at `key`."""
    return not _seek_error(source, key)


def _seek_error(source: Engine, key: bytes) -> str:
    """Why a scan cannot begin at `key`, or ""."""
    try:
        next(source.scan(key, END), None)
    except EngineDamaged as error:
        return str(error)
    return ""


def is_in(key: bytes, gaps: list[Gap]) -> bool:
    """Whether `key` is in one of these gaps, which are in order."""
    at = bisect_right(gaps, key, key=lambda gap: gap[0])
    return at > 0 and key < gaps[at - 1][1]


def without(gap: Gap, low: bytes, high: bytes) -> list[Gap]:
    """The parts of a gap outside of a range."""
    parts = [(gap[0], min(gap[1], low)), (max(gap[0], high), gap[1])]
    return [(start, end) for start, end in parts if start < end]
