"""A stream: entries ordered by ID, with consumer groups.

    record   [next page number and root of the entries' tree, last ID, greatest deleted ID, number of entries
              ever added, number of names, bytes and pages of the map in part 1, next free number of part 2]
    part 0   the entries (tree.py):  id(16) [field, value, ...]
    part 1   groups and consumers (buckets.py):
             0(4) group           -> [number, last ID, entries read, consumers, root of its tree in part 2]
             number(4) consumer   -> [last seen, last active, pending entries]
    part 2   for each group a tree of its pending entries:  id(16) [consumer, last delivered, deliveries]

An ID is a Unix time in milliseconds and a sequence number. Both have 64 bits and are big-endian, so that IDs
sort as bytes. The page numbers of the trees in part 2 and the numbers of the groups come from one sequence.
"""

from collections.abc import Iterator
from itertools import islice

import msgspec

from quoit.data.collections.buckets import Buckets
from quoit.data.collections.consumers import Consumer, Pending, decode_consumer, decode_pending
from quoit.data.collections.pages import INLINE_BYTES, NUMBERS, PAGE_BYTES, Collection
from quoit.data.collections.tree import Inner, Leaf, Tree
from quoit.data.deadline import counted, sorted_in_runs
from quoit.data.errors import BatchFull
from quoit.data.record import STREAM
from quoit.data.view import View

__all__ = ["ID_BYTES", "MAX_ID", "UNKNOWN", "ZERO_ID", "Group", "Stream", "shifted_page"]

ID_BYTES = 16
ZERO_ID = bytes(ID_BYTES)
MAX_ID = b"\xff" * ID_BYTES
UNKNOWN = -1
"""Replaces a number of entries that cannot be computed, because entries in between were deleted."""

_COUNT_MAX = (1 << 63) - 1
"""Clients read no larger integer."""
_GROUPS = bytes(4)
_SAMPLED_GROUPS = 4
"""An estimate reads pending entries of only so many groups: those that have the most. These entries differ
little in size, because they contain no fields."""
_AFTER = b"\xff"
"""Greater than the part of an entry after the ID, which is a msgpack array."""

_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(
    tuple[int, Leaf | Inner, bytes, bytes, int, int, int, int, int]
).decode
_decode_fields = msgspec.msgpack.Decoder(list[bytes]).decode
_decode_group = msgspec.msgpack.Decoder(tuple[int, bytes, int, int, Leaf | Inner]).decode
_decode_names = msgspec.msgpack.Decoder(dict[bytes, bytes]).decode
_decode_node = msgspec.msgpack.Decoder(Leaf | Inner).decode

_REAL_MS = 1 << 32
"""Earlier times, in January and February 1970, stand for no moment. All later ones are encoded with the same
length, so the map of part 1 keeps its size when times change."""


class Stream(Collection):
    """Do not change the stream while iterating over it.

    last     the greatest ID that an entry ever had; new IDs must be greater
    deleted  the greatest ID that was deleted individually, not by trimming
    added    number of entries that were ever added
    numbers  the next free number of part 2
    names    the map of part 1
    """

    __slots__ = ("_first", "_tree", "added", "deleted", "last", "names", "numbers")

    def __init__(self, view: View, db: int, key: bytes) -> None:
        """Raises CommandError if the key holds another type."""
        super().__init__(view, db, key, STREAM)
        next_, root = 1, None
        self.last = self.deleted = ZERO_ID
        self.added = 0
        self.numbers = 1
        names, size, width = 0, 0, 1
        if self.payload:
            (next_, root, self.last, self.deleted, self.added, names, size, width, self.numbers) = (
                _decode(self.payload)
            )
        self._tree = Tree(self.pages, 0, next_, root, sorted_=True)
        self.names = Buckets(self.pages, 1, names, size, width)
        self._first: bytes | None = None

    @property
    def exists(self) -> bool:
        """Whether the key exists. Unlike other collections, a stream may be empty."""
        return bool(self.payload)

    def __len__(self) -> int:
        return len(self._tree)

    def least_bytes(self) -> int:
        """See Collection."""
        return len(self) * ID_BYTES if isinstance(self._tree.root, Inner) else 0

    def numbers_used(self) -> int:
        """See Collection."""
        return self._tree.next + self.numbers

    def stored_pages(self) -> Iterator[tuple[bytes, bytes]]:
        """See Collection."""
        yield from self._tree.stored_pages()
        yield from self.names.stored_pages()
        for group in self.groups():
            yield from group.pending.stored_pages()

    def about_bytes(self) -> int:
        """See Collection."""
        trees = sorted((group.pending for group in self.groups()), key=len)
        sampled = trees[-_SAMPLED_GROUPS:]
        entry_bytes = sum(map(Tree.about_bytes, sampled)) / max(sum(map(len, sampled)), 1)
        pending = round(entry_bytes * sum(map(len, trees)))
        return self._tree.about_bytes() + self.names.about_bytes() + pending

    # Reading

    @property
    def first(self) -> bytes:
        """The ID of the first entry, or ZERO_ID if the stream is empty."""
        if self._first is None:
            self._first = next(self._tree.walk(), ZERO_ID)[:ID_BYTES]
        return self._first

    def get(self, id_: bytes) -> list[bytes] | None:
        """The alternating fields and values of an entry, or None if the entry does not exist."""
        entry = self._tree.get(id_)
        return None if entry is None else _decode_fields(entry[ID_BYTES:])

    def walk(self, first: bytes, last: bytes) -> Iterator[tuple[bytes, list[bytes]]]:
        """(ID, alternating fields and values) of the entries between two IDs, both included."""
        for entry in self._tree.walk(self._tree.rank(first)):
            if entry[:ID_BYTES] > last:
                return
            yield entry[:ID_BYTES], _decode_fields(entry[ID_BYTES:])

    def walk_back(self, last: bytes, first: bytes) -> Iterator[tuple[bytes, list[bytes]]]:
        """Like `walk`, in reverse order."""
        for entry in self._tree.walk_back(self._tree.rank(last + _AFTER) - 1):
            if entry[:ID_BYTES] < first:
                return
            yield entry[:ID_BYTES], _decode_fields(entry[ID_BYTES:])

    def count_below(self, id_: bytes) -> int:
        """The number of entries with smaller IDs."""
        return self._tree.rank(id_)

    def has_gap_after(self, id_: bytes) -> bool:
        """Whether an entry may have been deleted individually at or after an ID."""
        return len(self) > 0 and self.deleted != ZERO_ID and max(self.first, id_) <= self.deleted

    def count_until(self, id_: bytes) -> int:
        """The number of entries that were ever added up to an ID, or UNKNOWN if it cannot be computed."""
        if not self.added or id_ == self.last or (not len(self) and id_ < self.last):
            return self.added
        gap = self.deleted != ZERO_ID and self.deleted >= self.first
        if gap or id_ > self.first or ZERO_ID != id_ < self.deleted:
            return UNKNOWN
        return self.added - len(self) + (id_ == self.first)

    # Writing

    def add(self, id_: bytes, fields: list[bytes]) -> None:
        """Add an entry. Its ID must be greater than `last`."""
        self._tree.add(id_ + _encode(fields))
        self.last = id_
        self.added = min(self.added + 1, _COUNT_MAX)
        self._touch()

    def remove(self, id_: bytes) -> bool:
        """Remove an entry. Returns False if it does not exist."""
        if self._tree.get(id_) is None:
            return False
        self._tree.remove(id_, is_key=True)
        self.deleted = max(self.deleted, id_)
        self._touch()
        return True

    def trim(self, count: int) -> None:
        """Remove the first `count` entries."""
        if count:
            self._tree.splice(0, count, [])
            self._touch()

    def _touch(self) -> None:
        self.changed = True
        self._first = None

    def save(self) -> None:
        """Write all changes. Changed groups must be saved first with `Group.save`."""
        if not self.changed:
            return
        tree, names = self._tree, self.names
        names.pack()
        root = tree.pack(PAGE_BYTES if self.pages.generation else INLINE_BYTES)
        head = (tree.next, msgspec.Raw(root), self.last, self.deleted, self.added)
        self._put(_encode((*head, names.count, names.size, names.width, self.numbers)))

    # Groups

    def group(self, name: bytes) -> "Group | None":
        """A consumer group, or None if it does not exist."""
        raw = self.names.get(_GROUPS + name)
        return None if raw is None else Group(self, name, *_decode_group(raw))

    def groups(self) -> list["Group"]:
        """All groups, ordered by name."""
        found = counted(self.listed(_GROUPS), self.view.spend)
        return [Group(self, name, *_decode_group(raw)) for name, raw in found]

    def groups_with_consumers(self) -> list[tuple["Group", list[tuple[bytes, Consumer]]]]:
        """All groups, each with what `Group.listed` returns. That would read the names of all groups and
        consumers again for each group."""
        found: dict[bytes, list[tuple[bytes, Consumer]]] = {}
        for name, raw in counted(self.listed(b""), self.view.spend):
            if not name.startswith(_GROUPS):
                found.setdefault(name[:4], []).append((name[4:], decode_consumer(raw)))
        return [(group, found.get(group.prefix, [])) for group in self.groups()]

    def listed(self, prefix: bytes) -> list[tuple[bytes, bytes]]:
        """The items of `names` with a prefix, ordered by name and without the prefix."""
        size = len(prefix)
        items = (
            (name[size:], raw)
            for page in self.names.walk()
            for name, raw in page.items()
            if name.startswith(prefix)
        )
        return sorted_in_runs(items, self.view.spend)

    def create_group(self, name: bytes, last: bytes, read: int) -> "Group":
        """A new group. `Group.save` stores it."""
        # See Tree.next: these numbers, too, begin again in the end.
        taken = [0]
        if self.numbers >= NUMBERS:
            taken += [group.number for group in self.groups()]
        while self.numbers % NUMBERS in taken:
            self.numbers += 1
        self.numbers += 1
        return Group(self, name, (self.numbers - 1) % NUMBERS, last, read, 0, Leaf([]))

    def destroy_group(self, group: "Group") -> None:
        """Remove a group with its consumers and pending entries."""
        group.pending.splice(0, len(group.pending), [])
        group.pending.pack(PAGE_BYTES)  # deletes its pages
        for name, _ in self.listed(group.prefix):
            self.names.remove(group.prefix + name)
        self.names.remove(_GROUPS + group.name)
        self.changed = True


class Group:
    """A consumer group. To write changes, save the group and then the stream.

    last       the greatest delivered ID
    read       number of entries that were ever added to the stream up to `last`, or UNKNOWN
    consumers  number of consumers
    pending    entries that were delivered but not acknowledged: the ID followed by an encoded `Pending`

    _opened    consumers that were loaded, by name
    _written   bytes of the consumers' names in the pending entries that this command has written
    """

    __slots__ = (
        "_opened",
        "_written",
        "consumers",
        "last",
        "name",
        "number",
        "pending",
        "prefix",
        "read",
        "stream",
    )

    def __init__(
        self,
        stream: Stream,
        name: bytes,
        number: int,
        last: bytes,
        read: int,
        consumers: int,
        root: Leaf | Inner,
    ) -> None:
        self.stream = stream
        self.name = name
        self.number = number
        self.prefix = number.to_bytes(4, "big")
        self.last = last
        self.read = read
        self.consumers = consumers
        self.pending = Tree(stream.pages, 2, stream.numbers, root, sorted_=True)
        self._opened: dict[bytes, Consumer] = {}
        self._written = 0

    def save(self) -> None:
        """Store the group and its loaded consumers in the stream, which must be saved afterwards."""
        names = self.stream.names
        root = msgspec.Raw(self.pending.pack(PAGE_BYTES))
        self.stream.numbers = self.pending.next
        group = (self.number, self.last, self.read, self.consumers, root)
        names.set(_GROUPS + self.name, _encode(group))
        for name, consumer in self._opened.items():
            names.set(self.prefix + name, _encode(consumer))
        self.stream.changed = True

    # Consumers

    def consumer(self, name: bytes) -> Consumer | None:
        """A consumer, or None if it does not exist."""
        found = self._opened.get(name)
        if found is None:
            raw = self.stream.names.get(self.prefix + name)
            if raw is not None:
                found = self._opened[name] = decode_consumer(raw)
        return found

    def join(self, name: bytes) -> Consumer:
        """A consumer that was seen now. Creates it if it does not exist."""
        now_ms = self.stream.view.now_ms
        found = self.consumer(name)
        if found is None:
            found = Consumer(now_ms)
            self.add_consumer(name, found)
        found.seen_ms = now_ms
        return found

    def add_consumer(self, name: bytes, consumer: Consumer) -> None:
        """Add a consumer. Its name must be unused."""
        self._opened[name] = consumer
        self.consumers += 1

    def listed(self) -> list[tuple[bytes, Consumer]]:
        """(name, consumer) of all saved consumers, ordered by name."""
        found = counted(self.stream.listed(self.prefix), self.stream.view.spend)
        return [(name, decode_consumer(raw)) for name, raw in found]

    def remove_consumer(self, name: bytes) -> int:
        """Remove a consumer with its pending entries and return their number."""
        if self.consumer(name) is None:
            return 0
        gone = [id_ for id_, _ in self.walk_own(name)]
        for id_ in gone:
            self.pending.remove(id_, is_key=True)
        del self._opened[name]
        self.stream.names.remove(self.prefix + name)
        self.consumers -= 1
        return len(gone)

    # Pending entries

    def walk(self, first: bytes, last: bytes = MAX_ID) -> Iterator[tuple[bytes, Pending]]:
        """The pending entries between two IDs, both included."""
        for entry in self.pending.walk(self.pending.rank(first)):
            if (id_ := entry[:ID_BYTES]) > last:
                return
            yield id_, decode_pending(entry[ID_BYTES:])

    def walk_own(
        self, name: bytes, first: bytes = ZERO_ID, last: bytes = MAX_ID
    ) -> Iterator[tuple[bytes, Pending]]:
        """The pending entries of a consumer between two IDs. Ends after its last one, because others may
        have many more. Most consumers that ask have none."""
        consumer = self.consumer(name)
        own = (pair for pair in self.walk(first, last) if pair[1].consumer == name)
        return islice(own, 0 if consumer is None else consumer.pending)

    def first_of_each(
        self, consumers: list[tuple[bytes, Consumer]], most: int | None
    ) -> dict[bytes, list[tuple[bytes, Pending]]]:
        """The first pending entries of each consumer, up to `most`, in one pass over all of them. `consumers`
        are all of the group. There may be thousands, for instance if each process has a new name."""
        found: dict[bytes, list[tuple[bytes, Pending]]] = {name: [] for name, _ in consumers}
        missing = sum(
            one.pending if most is None else min(one.pending, most) for _, one in consumers
        )
        for pair in self.walk(ZERO_ID) if missing else ():
            own = found[pair[1].consumer]
            if most is None or len(own) < most:
                own.append(pair)
                missing -= 1
                if not missing:
                    break
        return found

    def get(self, id_: bytes) -> Pending | None:
        """A pending entry, or None if it does not exist."""
        entry = self.pending.get(id_)
        return None if entry is None else decode_pending(entry[ID_BYTES:])

    def assign(self, id_: bytes, name: bytes, delivered_ms: int, deliveries: int) -> None:
        """Make an entry pending for a consumer, and no longer for any other. Raises BatchFull."""
        self._require_room(len(name))
        entry = id_ + _encode(Pending(name, delivered_ms, min(deliveries, _COUNT_MAX)))
        old = self.get(id_)
        if old is None:
            self.pending.add(entry)
        else:
            self.pending.replace(id_, entry)
            self._count(old.consumer, -1)
        self._count(name, 1)

    def deliver(self, ids: list[bytes], name: bytes) -> None:
        """Make entries pending that a consumer receives for the first time. Raises BatchFull."""
        now_ms = self.stream.view.now_ms
        pending = self.pending
        top = next(pending.walk_back(len(pending) - 1), b"")[:ID_BYTES]
        newest = [id_ for id_ in ids if id_ > top]
        self._require_room(len(name) * len(newest))
        # Most new entries come after all pending ones, and adding these together is faster than `assign`.
        body = _encode(Pending(name, now_ms, 1))
        pending.splice(len(pending), 0, [id_ + body for id_ in newest])
        self._count(name, len(newest))
        for id_ in ids[: len(ids) - len(newest)]:
            self.assign(id_, name, now_ms, 1)

    def _require_room(self, size: int) -> None:
        """Raise BatchFull if no batch has room for `size` more bytes of names. Each pending entry contains
        its consumer's name, so a long one could fill the memory before `save` notices that."""
        self._written += size
        if self._written > self.stream.view.bytes_max:
            raise BatchFull

    def acknowledge(self, id_: bytes) -> bool:
        """Remove an entry from the pending ones. Returns False if it was not pending."""
        old = self.get(id_)
        if old is None:
            return False
        self.pending.remove(id_, is_key=True)
        self._count(old.consumer, -1)
        return True

    def _count(self, name: bytes, change: int) -> None:
        consumer = self.consumer(name)
        if consumer is not None:
            consumer.pending += change

    # Progress of the group

    def advance(self, ids: list[bytes]) -> None:
        """Update `last` and `read` after entries were delivered, which must be ordered by ID."""
        stream = self.stream
        for id_ in ids:
            stream.view.spend(1)
            if id_ > self.last:
                follows = self.last >= stream.first and not stream.has_gap_after(self.last)
                if self.read != UNKNOWN and follows:
                    self.read = min(self.read + 1, _COUNT_MAX)
                else:
                    self.read = stream.count_until(id_)
                self.last = id_

    def lag(self) -> int:
        """The number of entries that the group has not read yet. Redis estimates it from counters, so after
        some deletions it answers null or too much."""
        return len(self.stream) - self.stream.count_below(self.last + _AFTER)


def shifted_page(part: int, number: int, page: bytes, by_ms: int) -> bytes:
    """A page of a stream with `by_ms` added to the times that are stored for consumers. The IDs of entries
    stay, because clients know them."""
    if part == 1:
        names = _decode_names(page)
        for name, raw in names.items():
            names[name] = _shifted_name(name, raw, by_ms)
        return _encode(names)
    return _encode(_shifted_pending(_decode_node(page), by_ms)) if part == 2 else page


def _shifted_name(name: bytes, raw: bytes, by_ms: int) -> bytes:
    """The value of a group or a consumer in part 1."""
    if name.startswith(_GROUPS):
        *facts, root = _decode_group(raw)
        return _encode((*facts, _shifted_pending(root, by_ms)))
    consumer = decode_consumer(raw)
    consumer.seen_ms = _shifted_time(consumer.seen_ms, by_ms)
    consumer.active_ms = _shifted_time(consumer.active_ms, by_ms)
    return _encode(consumer)


def _shifted_pending(page: Leaf | Inner, by_ms: int) -> Leaf | Inner:
    if isinstance(page, Leaf):
        for at, entry in enumerate(page.entries):
            pending = decode_pending(entry[ID_BYTES:])
            pending.delivered_ms = _shifted_time(pending.delivered_ms, by_ms)
            page.entries[at] = entry[:ID_BYTES] + _encode(pending)
    return page


def _shifted_time(time_ms: int, by_ms: int) -> int:
    return time_ms if time_ms < _REAL_MS else max(time_ms + by_ms, _REAL_MS)
