"""Checks whether a record and its pages form a valid collection.

Commands rely on that without looking. It is in doubt only after entries of the log were lost, when some pages
may be older than the record (shard/bridging.py). An older page that fits in every respect cannot be noticed.
"""

from collections import Counter
from collections.abc import Callable, Mapping, Sized
from functools import lru_cache
from itertools import pairwise
from typing import TypeVar

import msgspec

from quoit.data.collections.buckets import LinearHash
from quoit.data.collections.consumers import decode_consumer, decode_pending
from quoit.data.collections.expiring import Expiring
from quoit.data.collections.pages import Pages
from quoit.data.collections.stream import ID_BYTES
from quoit.data.collections.tree import Inner, Leaf
from quoit.data.record import (
    CHUNK_BYTES,
    FIELDS_EXPIRE,
    LIST,
    SORTED_SET,
    STREAM,
    STRING,
    TYPE,
    decode_record,
    field_expiry_of,
    generation_of,
)
from quoit.data.view import View

__all__ = ["unused_pages"]

_Node = Leaf | Inner
_Value = TypeVar("_Value", bound=Sized)
_GROUPS = bytes(4)

_decode_node = msgspec.msgpack.Decoder(_Node).decode
_decode_tree = msgspec.msgpack.Decoder(tuple[int, _Node]).decode
_decode_map = msgspec.msgpack.Decoder(tuple[int, int, int]).decode
_decode_sorted_set = msgspec.msgpack.Decoder(tuple[int, int, int, int, _Node]).decode
_decode_stream = msgspec.msgpack.Decoder(
    tuple[int, _Node, bytes, bytes, int, int, int, int, int]
).decode
_decode_group = msgspec.msgpack.Decoder(tuple[int, bytes, int, int, _Node]).decode
_decode_names = msgspec.msgpack.Decoder(dict[bytes, bytes]).decode
_decode_fields = msgspec.msgpack.Decoder(dict[bytes, bytes | Expiring]).decode


class _Unsound(Exception):
    """The pages contradict each other or the record."""


def _require(condition: bool) -> None:
    if not condition:
        raise _Unsound


def unused_pages(physical: bytes, raw: bytes, pages: Mapping[bytes, bytes]) -> list[bytes] | None:
    """The addresses in `pages` that do not belong to the collection, or None if it is not valid. `raw` is the
    record of the engine key `physical`, and `pages` are all pages of its generation."""
    unused = dict.fromkeys(pages)

    def read(address: bytes) -> bytes | None:
        unused.pop(address, None)
        return pages.get(address)

    check = _Check(Pages(View(read, lambda low, high: (), 0, 0), physical, generation_of(raw)))
    try:
        check.value(raw)
    except _Unsound:
        return None
    return list(unused)


class _Check:
    """Reads all pages of one collection. Its methods raise _Unsound.

    seen  (part, number) of the pages of trees that were read
    """

    def __init__(self, pages: Pages) -> None:
        self.pages = pages
        self.seen: set[tuple[int, int]] = set()

    def value(self, raw: bytes) -> None:
        record = decode_record(raw)
        payload = record.payload[16 if record.type & FIELDS_EXPIRE else 8 :]
        type_ = record.type & TYPE
        if type_ == STRING:
            for number in range(-(-int.from_bytes(payload, "big") // CHUNK_BYTES)):
                self.pages.load(0, number)
        elif type_ == LIST:
            self._tree(0, _decode_tree(payload)[1], sorted_=False)
        elif type_ == SORTED_SET:
            count, size, width, _, root = _decode_sorted_set(payload)
            scores = self._table(_decode_names, 0, count, size, width)
            order = sorted([score + member for member, score in scores.items()])
            _require(self._tree(1, root) == order)
        elif type_ == STREAM:
            self._stream(payload)
        else:
            self._map(payload, field_expiry_of(raw))

    def _map(self, payload: bytes, first_expiry_ms: int) -> None:
        fields = self._table(_decode_fields, 0, *_decode_map(payload))
        order = sorted(
            value.expire_ms.to_bytes(8, "big") + name
            for name, value in fields.items()
            if isinstance(value, Expiring)
        )
        _require(first_expiry_ms == (int.from_bytes(order[0][:8], "big") if order else 0))
        if order:
            head = self.pages.load(1, 0)
            _require(head is not None and self._tree(1, _decode_tree(head)[1]) == order)

    def _stream(self, payload: bytes) -> None:
        _, root, _, _, _, count, size, width, _ = _decode_stream(payload)
        self._tree(0, root)
        by_group: dict[bytes, dict[bytes, bytes]] = {}
        for name, raw in self._table(_decode_names, 1, count, size, width).items():
            by_group.setdefault(name[:4], {})[name[4:]] = raw
        for group in by_group.pop(_GROUPS, {}).values():
            number, _, _, consumers, root = _decode_group(group)
            own = by_group.pop(number.to_bytes(4, "big"), {})
            owed = Counter({name: decode_consumer(raw).pending for name, raw in own.items()})
            pending = Counter(
                decode_pending(one[ID_BYTES:]).consumer for one in self._tree(2, root)
            )
            _require(len(own) == consumers and pending == owed)
        _require(not by_group)

    def _table(
        self,
        decode: Callable[[bytes], dict[bytes, _Value]],
        part: int,
        count: int,
        size: int,
        width: int,
    ) -> dict[bytes, _Value]:
        """The names and values of a hash table."""
        table = LinearHash(lru_cache(1)(decode), self.pages, part, count, size, width)
        found: dict[bytes, _Value] = {}
        for page in table.walk():
            _require(all(name not in found and table.get(name) is not None for name in page))
            found |= page
        _require(len(found) == count)
        _require(sum(map(len, found)) + sum(map(len, found.values())) == size)
        return found

    def _tree(self, part: int, node: _Node, *, sorted_: bool = True) -> list[bytes]:
        """The entries below a page of a tree."""
        if isinstance(node, Leaf):
            _require(not sorted_ or all(one < other for one, other in pairwise(node.entries)))
            return node.entries
        entries: list[bytes] = []
        for separator, number, count in zip(
            node.separators, node.numbers, node.counts, strict=True
        ):
            raw = self.pages.load(part, number)
            if raw is None or (part, number) in self.seen:
                raise _Unsound
            self.seen.add((part, number))
            below = self._tree(part, _decode_node(raw), sorted_=sorted_)
            _require(len(below) == count > 0)
            _require(not (sorted_ and entries) or entries[-1] < separator <= below[0])
            entries += below
        return entries
