"""Reads data through the changes of a batch that are not in the engine yet.

These changes are ranges that the batch has deleted, and over them an *overlay*: engine key -> record or page,
or None if it is deleted. The running batch (layers.py) and those in flight (effects.py) have this form.
"""

from bisect import bisect_left
from collections.abc import Iterable, Iterator

from quoit.data.keys import GENERATION_BYTES, PAGE

__all__ = ["apply_overlay", "by_generation", "covered", "without_dropped"]

_PAGE_BYTE = PAGE[0]


def by_generation(
    found: dict[bytes, dict[bytes, None]], addresses: Iterable[bytes]
) -> dict[bytes, dict[bytes, None]]:
    """Add the pages among `addresses` to `found`, under the prefixes of their generations."""
    for address in addresses:
        if address[0] == _PAGE_BYTE:
            found.setdefault(address[:GENERATION_BYTES], {})[address] = None
    return found


def covered(ranges: list[tuple[bytes, bytes]], physical: bytes) -> bool:
    """Whether one of the ranges [low, high) contains the engine key."""
    return any(low <= physical < high for low, high in ranges)


def apply_overlay(
    base: Iterator[tuple[bytes, bytes]],
    overlay: dict[bytes, bytes | None],
    ranges: list[tuple[bytes, bytes]],
    low: bytes,
    high: bytes,
    order: list[bytes] | None = None,
) -> Iterator[tuple[bytes, bytes]]:
    """The pairs of `base` in order, without those in `ranges`, and with the changes of `overlay`. `order` has
    its keys in order, if the caller knows them."""
    if order is None:
        order = sorted(physical for physical in overlay if low <= physical < high)
    at, end = bisect_left(order, low), bisect_left(order, high)
    if any(first <= low and high <= last for first, last in ranges):
        # After a flush, passing over millions of deleted keys would stop the node.
        base = iter(())
    for physical, raw in base:
        while at < end and order[at] < physical:
            value = overlay[order[at]]
            if value is not None:
                yield order[at], value
            at += 1
        if at < end and order[at] == physical:
            continue
        if not (ranges and covered(ranges, physical)):
            yield physical, raw
    for place in range(at, end):
        value = overlay[order[place]]
        if value is not None:
            yield order[place], value


def without_dropped(
    overlay: dict[bytes, bytes | None], first_seq: int
) -> dict[bytes, bytes | None]:
    """The overlay without pages that its batch wrote and later dropped. If their generation began in this
    batch, after the write counter was `first_seq`, its deletion is left out too, because no replica has any
    of its pages."""
    ended = {key for key in overlay if len(key) == GENERATION_BYTES and key[0] == _PAGE_BYTE}
    return {
        key: raw
        for key, raw in overlay.items()
        if key[0] != _PAGE_BYTE
        or (
            int.from_bytes(key[4:], "big") <= first_seq
            if key in ended
            else key[:GENERATION_BYTES] not in ended
        )
    }
