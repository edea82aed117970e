"""Finds the keys that a transaction uses although they are not among its arguments, before it locks them.

The home's leader runs the commands on the records that it has, and notes which keys were missing. It reads
these from all shards at once, without locks, and runs the commands again. When nothing is missing any more,
it knows all keys. So a script that reads N keys in a loop takes a few rounds and not N (shard/guesses.py).
Other clients may change the records meanwhile, so the commands can see a state that has never existed. Only
their last run counts, for which the keys are locked.

Of the keys that a round wants, only the first one is certainly needed: the others are guesses, or the
commands have used them because they took that one for missing. So only its shard may delay the search for
lack of a leader, and only its size or its loss (runtime/lost.py) may fail the search.
"""

from collections.abc import Callable
from functools import partial

from quoit.base import limits
from quoit.base.seams import Clock
from quoit.data.errors import TOO_MUCH_LENT, KeyElsewhere
from quoit.data.keys import GENERATION_BYTES, MAIN, generation_prefix, physical_key
from quoit.data.record import generation_of, with_generation
from quoit.node.moment import Moments
from quoit.node.router import Router
from quoit.shard.borrowed import Borrowed
from quoit.shard.intents import BORROWED_SEQ, Key, Lent, decode_lent
from quoit.shard.items import Item
from quoit.wire import resp

__all__ = ["TOO_LATE", "Search"]

TOO_LATE = (
    b"-ERR the keys of this script or command are in several shards and were not all found in time, nothing "
    b"was changed; pass the names of its keys as arguments\r\n"
)


class Search:
    """The search for the keys of one transaction.

    borrowed  the records that are known so far
    item      an EXEC
    reader    the internal command that reads the records
    until_us  when to give up
    is_led    whether a shard has a leader that this node can reach
    later     calls a function at the node's next tick
    found     called once when `keys` and `patterns` are complete. `failed` is called with an error instead
    keys      what the commands use
    patterns  (database, pattern) if they use all keys that match. They can only be read when the whole
              database is locked, so the search ends there
    lacked    keys to read even if the commands no longer use them
    bytes     shard -> size of what it has shown
    names     shard -> size of the names that it was asked for
    most      (shard, database) -> how many keys a round reads there, if one of its keys is lost or too large
    owners    generation prefix -> the engine key of the record that these pages were read with
    ended     whether `found` or `failed` was called
    """

    __slots__ = (
        "borrowed", "bytes", "clock", "ended", "failed", "found", "is_led", "item", "keys", "lacked", "later",
        "moments", "most", "names", "owners", "patterns", "reader", "router", "until_us",
    )  # fmt: skip

    def __init__(
        self,
        moments: Moments,
        clock: Clock,
        router: Router,
        is_led: Callable[[int], bool],
        borrowed: Borrowed,
        item: Item,
        until_us: int,
        later: Callable[[Callable[[], None]], None],
        found: Callable[["Search"], None],
        failed: Callable[[bytes], None],
        reader: bytes = b"SHOW",
    ) -> None:
        self.moments = moments
        self.clock = clock
        self.router = router
        self.is_led = is_led
        self.borrowed = borrowed
        self.item = item
        self.until_us = until_us
        self.later = later
        self.found = found
        self.failed = failed
        self.reader = reader
        self.keys: list[Key] = []
        self.lacked: list[Key] = []
        self.patterns: list[tuple[int, bytes | None]] = []
        self.bytes: dict[int, int] = {}
        self.names: dict[int, int] = {}
        self.most: dict[tuple[int, int], int] = {}
        self.owners = {
            generation_prefix(physical, generation): physical
            for physical, raw in borrowed.records.items()
            if physical[:1] == MAIN and (generation := generation_of(raw))
        }
        self.ended = False

    def include(self, keys: list[Key], patterns: list[tuple[int, bytes | None]]) -> None:
        """Read these keys and report these patterns, which a run has lacked, even if the commands take
        another branch now. Otherwise runs and searches could take turns without any progress."""
        self.lacked, self.patterns = keys, patterns

    def go_on(self) -> None:
        """Run the commands, and read what was missing. Wait if scripts have already kept the node from
        sending heartbeats for long."""
        borrowed, clock = self.borrowed, self.clock
        if self.ended:
            return
        if borrowed.runner.context.scripts.must_pause():
            self.later(self.go_on)
            return
        missing: list[Key] = []
        try:
            missing = borrowed.search(self.item, clock.wall_ms(), clock.now_us() // 1000)
        except KeyElsewhere as elsewhere:
            self.keys, self.patterns = elsewhere.keys, self.patterns + elsewhere.patterns
        if not (missing or self.patterns):
            missing = [key for key in self.lacked if physical_key(*key) not in borrowed.lent]
            self.lacked = []
        if not missing:
            self.keys += borrowed.used
            self.ended = True
            self.found(self)
            return
        parts = self._divide(missing)
        for (shard, _), keys in parts.items():
            self.names[shard] = self.names.get(shard, 0) + sum(map(len, keys))
        if max(self.names.values()) > limits.LENT_BYTES_MAX:
            # The names must fit into one frame, now and when the keys are locked.
            self._read_less()
            return
        requests = [(shard, db, [self.reader, *keys]) for (shard, db), keys in parts.items()]
        self.moments.ask(requests, partial(self._answered, parts))

    def _divide(self, missing: list[Key]) -> dict[tuple[int, int], list[bytes]]:
        """(shard, database) -> the keys to read there now. The first key stays the first one."""
        wanted: dict[tuple[int, int], list[bytes]] = {}
        for db, key in missing:
            wanted.setdefault((self.router.shard(db, key), db), []).append(key)
        parts = {}
        for number, (place, keys) in enumerate(wanted.items()):
            most = self.most.get(place, len(keys))
            if number == 0 or (most and self.is_led(place[0])):
                parts[place] = keys[: max(most, 1)]
        return parts

    def _answered(self, parts: dict[tuple[int, int], list[bytes]], replies: list[bytes]) -> None:
        if self.ended:
            return
        errors = []
        for number, ((place, keys), reply) in enumerate(zip(parts.items(), replies, strict=True)):
            # While there are guesses, it is faster to drop all of them (`_read_less`).
            is_large = reply.startswith(b"-ERR too much") and not self.borrowed.ahead
            if (is_large or reply.startswith(b"-LOST")) and (number or len(keys) > 1):
                # The error does not say which key has caused it.
                self.most[place] = len(keys) // 2
            elif reply[:1] == b"-":
                errors.append(reply)
            elif place in self.most and len(keys) >= self.most[place]:
                # The commands may have passed that key, and need many others.
                self.most[place] = 2 * len(keys)
        too_much = any(error.startswith(b"-ERR too much") for error in errors)
        if errors and not too_much:
            self._fail(errors[0])
            return
        for ((shard, db), keys), reply in zip(parts.items(), replies, strict=True):
            self.bytes[shard] = self.bytes.get(shard, 0) + len(reply)
            if not errors and reply[:1] != b"-":
                now_ms = self.clock.now_us() // 1000
                lent = decode_lent(reply)
                # The changes of locked records will be stored, so these must keep their addresses.
                if self.reader == b"SHOW" or not self.borrowed.is_whole(db):
                    self._separate(lent)
                self.borrowed.add([(db, key) for key in keys], lent, now_ms)
        if too_much or max(self.bytes.values()) > limits.LENT_BYTES_MAX:
            self._read_less()
        else:
            self.go_on()

    def _separate(self, lent: Lent) -> None:
        """Give a value another generation if it was already read under another name. RENAME keeps the
        addresses of pages, and two versions of a collection would damage each other there. In `lent`, pages
        must follow their record."""
        prefix = b""
        for place, (physical, raw) in enumerate(lent.records):
            if physical[:1] != MAIN:
                if prefix:
                    lent.records[place] = prefix + physical[GENERATION_BYTES:], raw
                continue
            prefix, old = b"", generation_of(raw)
            if (
                old
                and self.owners.setdefault(generation_prefix(physical, old), physical) != physical
            ):
                # Shards count up from 0, and the commands from BORROWED_SEQ.
                new = BORROWED_SEQ - len(self.owners)
                prefix = generation_prefix(physical, new)
                self.owners[prefix] = physical
                lent.records[place] = physical, with_generation(raw, new)

    def _read_less(self) -> None:
        """Go on with what was locked, and read only what the commands certainly need. Fail if that was
        already too much for one shard."""
        if not self.borrowed.ahead:
            self._fail(resp.error(TOO_MUCH_LENT))
            return
        self.borrowed.forget()
        self.bytes, self.names = {}, {}
        self.go_on()

    def give_up(self, now_us: int) -> bool:
        """Fail if it is too late. Returns whether the search has ended."""
        if not self.ended and now_us >= self.until_us:
            self._fail(TOO_LATE)
        return self.ended

    def _fail(self, error: bytes) -> None:
        self.ended = True
        self.failed(error)
