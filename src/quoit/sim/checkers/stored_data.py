"""Compares everything that an engine stores for a shard with what the shard's living keys need.

 * Every page belongs to a key, and reading the key's whole value needs it.
 * Reading a whole collection finds as many elements as its record says, and both parts of a sorted set agree.
 * No two keys have pages of the same generation.
 * The expiry index has an entry for each key and each hash with an expiry time. Otherwise nobody would ever
   delete them.
 * The shard's counts are those of its keys.

Entries of the expiry index that no key needs are no problem, but each of them stays until its time comes.
"""

from bisect import bisect_left
from collections.abc import Callable, Iterator, Mapping

from quoit.data.collections import Hash, List, Map, SortedSet, Stream, Text
from quoit.data.collections.database import RING_PAGES
from quoit.data.keys import (
    GENERATION_BYTES,
    MAIN,
    PAGE,
    generation_prefix,
    index_key,
    shard_ranges,
    split_physical,
)
from quoit.data.record import (
    COMMITS_PART,
    HASH,
    LIST,
    SET,
    SORTED_SET,
    STREAM,
    STRING,
    TYPE,
    TYPE_NAMES,
    expiry_of,
    field_expiry_of,
    generation_of,
)
from quoit.data.scripts.library import libraries_range
from quoit.data.view import View
from quoit.shard.splitting import Census
from quoit.shard.state import ShardState

__all__ = ["check_stored_data"]

_FIRST_ID, _LAST_ID = bytes(16), b"\xff" * 16


def check_stored_data(records: Mapping[bytes, bytes], state: ShardState) -> list[str]:
    """What is wrong with the data of a shard. `records` is everything in the engine, including the expiry
    index and the data of other shards."""
    reader = _Reader(records)
    mine = [pair for low, high in shard_ranges(state.slot_low, state.slot_high)
            for pair in reader.scan(low, high)]  # fmt: skip
    problems = _check_counts(mine, state)
    owners: dict[bytes, str] = {}
    for physical, raw in mine:
        if physical[:1] != MAIN:
            continue
        db, key = split_physical(physical)
        name = f"{TYPE_NAMES[raw[0] & TYPE].decode()} {key!r} in database {db}"
        for expire_ms in (expiry_of(raw), field_expiry_of(raw)):
            if expire_ms and index_key(expire_ms, physical) not in records:
                problems.append(f"{name}: the expiry index has no entry for {expire_ms}")
        if generation_of(raw):
            prefix = generation_prefix(physical, generation_of(raw))
            if prefix in owners:
                problems.append(f"{name}: its pages have the generation of {owners[prefix]}")
            owners[prefix] = name
        problem = _READERS[raw[0] & TYPE](reader.view, db, key)
        if problem:
            problems.append(f"{name}: {problem}")
    return problems + _find_leftover_pages(mine, reader.seen, owners, state)


class _Reader:
    """Reads keys as commands do, at a time when nothing has expired.

    view  a view over the records
    seen  the engine keys that were read through the view
    """

    def __init__(self, records: Mapping[bytes, bytes]) -> None:
        self._records = records
        self._keys = sorted(records)
        self.seen: set[bytes] = set()
        self.view = View(self._get, self.scan, 0, 16383)
        self.view.begin_read(lambda: 0)

    def _get(self, key: bytes) -> bytes | None:
        self.seen.add(key)
        return self._records.get(key)

    def scan(self, low: bytes, high: bytes) -> Iterator[tuple[bytes, bytes]]:
        for key in self._keys[bisect_left(self._keys, low) : bisect_left(self._keys, high)]:
            yield key, self._records[key]


def _check_counts(pairs: list[tuple[bytes, bytes]], state: ShardState) -> list[str]:
    census = Census(iter(pairs))
    census.step(len(pairs) + 1)
    if census.total() == state.counts:
        return []
    return [f"the keys amount to the counts {census.total()}, but the state has {state.counts}"]


def _find_leftover_pages(
    pairs: list[tuple[bytes, bytes]], seen: set[bytes], owners: dict[bytes, str], state: ShardState
) -> list[str]:
    low, high = libraries_range(state.slot_low)
    leftover: dict[tuple[str, int], int] = {}
    for address, _ in pairs:
        if address[:1] == PAGE and address not in seen and not low <= address < high:
            owner = owners.get(address[:GENERATION_BYTES], "")
            place = owner, address[GENERATION_BYTES]
            leftover[place] = leftover.get(place, 0) + 1
    return [
        f"{owner}: nothing refers to {count} pages of its part {part}"
        if owner
        else f"{count} pages belong to no key"
        for (owner, part), count in leftover.items()
    ]


# One function for each type reads a whole value. It returns what is wrong with the value, or "".


def _differs(what: str, found: int, recorded: int) -> str:
    return "" if found == recorded else f"found {found} {what} instead of {recorded}"


def _read_string(view: View, db: int, key: bytes) -> str:
    view.get_string(db, key)
    # A list of commits stays with its string, even if it no longer counts (collections/database.py).
    pages = Text(view, db, key).pages
    for number in range(1 + RING_PAGES):
        pages.load(COMMITS_PART, number)
    return ""


def _read_list(view: View, db: int, key: bytes) -> str:
    values = List(view, db, key)
    return _differs("elements", sum(1 for _ in values.walk()), len(values))


def _read_set(view: View, db: int, key: bytes) -> str:
    members = Map(view, db, key, SET)
    return _differs("members", sum(1 for _ in members.items()), len(members))


def _read_hash(view: View, db: int, key: bytes) -> str:
    fields = Hash(view, db, key)
    names = [name for name, _ in fields.items()]
    timed = sorted((fields.expiry(name) or 0, name) for name in names if fields.expiry(name))
    if timed != list(fields.expiring()):
        return "the order of expiring fields does not match the fields"
    if fields.field_expire_ms != (timed[0][0] if timed else 0):
        return f"the first field expires at {timed[:1]}, not at {fields.field_expire_ms}"
    return _differs("fields", len(names), len(fields))


def _read_sorted_set(view: View, db: int, key: bytes) -> str:
    members = SortedSet(view, db, key)
    ordered = list(members.walk())
    place, scores = members.scan(0, len(members) + 1)
    while place:
        place, more = members.scan(place, len(members) + 1)
        scores |= more
    if dict(ordered) != scores:
        return "the order of members does not match their scores"
    return _differs("members", len(ordered), len(members))


def _read_stream(view: View, db: int, key: bytes) -> str:
    stream = Stream(view, db, key)
    problem = _differs("entries", sum(1 for _ in stream.walk(_FIRST_ID, _LAST_ID)), len(stream))
    for group in stream.groups():
        consumers = group.listed()
        problem = problem or _differs("consumers", len(consumers), group.consumers)
        pending = [entry.consumer for _, entry in group.walk(_FIRST_ID)]
        problem = problem or _differs("pending entries", len(pending), len(group.pending))
        for name, consumer in consumers:
            found = pending.count(name)
            problem = problem or _differs(f"entries pending for {name!r}", found, consumer.pending)
    return problem


_READERS: dict[int, Callable[[View, int, bytes], str]] = {
    STRING: _read_string,
    LIST: _read_list,
    SET: _read_set,
    HASH: _read_hash,
    SORTED_SET: _read_sorted_set,
    STREAM: _read_stream,
}
