"""Lends only a few pages of a large collection to commands on several shards.

A pop from a queue with a million jobs needs four of its pages. So the shard lends an *excerpt*: the key's
record, and for a list the pages at both ends. If the commands reach another page, their node fetches it with
PAGES and runs them again. Each change of a page gives its record a new version, so pages that come with the
lent version belong together. If the commands need many pages, they begin again with whole values.
"""

from collections.abc import Iterable
from itertools import chain
from typing import NamedTuple

import msgspec

from quoit.base import limits
from quoit.data.collections import List, open_collection
from quoit.data.errors import TOO_MUCH_LENT, CommandError, KeyElsewhere
from quoit.data.keys import GENERATION_BYTES, generation_prefix, split_physical
from quoit.data.record import (
    LIST,
    PAGED,
    SORTED_SET,
    STREAM,
    STRING,
    TYPE,
    generation_of,
    version_of,
)
from quoit.data.table import INTERNAL, Context, Spec, keys_of
from quoit.data.view import View
from quoit.shard.batch import Transaction

__all__ = ["PAGES", "Excerpts", "Lender", "keys_for_excerpts"]

_Records = list[tuple[bytes, bytes]]

_NEED_NO_PAGES = frozenset((
    "DEL", "EXISTS", "EXPIRE", "EXPIREAT", "EXPIRETIME", "PERSIST", "PEXPIRE", "PEXPIREAT", "PEXPIRETIME",
    "PTTL", "TOUCH", "TTL", "TYPE", "UNLINK", "HLEN", "LLEN", "SCARD", "XLEN", "ZCARD", "LPUSH", "LPUSHX",
    "RPUSH", "RPUSHX", "MGET",
))  # fmt: skip
"""The excerpt is enough for any number of these commands."""
_NEED_FEW_PAGES = frozenset((
    "BLMOVE", "BLMPOP", "BLPOP", "BRPOP", "BRPOPLPUSH", "LINDEX", "LMOVE", "LMPOP", "LPOP", "LRANGE", "LSET",
    "LTRIM", "RPOP", "RPOPLPUSH",
    "HDEL", "HEXISTS", "HGET", "HINCRBY", "HINCRBYFLOAT", "HMGET", "HMSET", "HSET", "HSETNX", "HSTRLEN",
    "SADD", "SISMEMBER", "SMISMEMBER", "SMOVE", "SREM",
    "BZMPOP", "BZPOPMAX", "BZPOPMIN", "ZADD", "ZCOUNT", "ZINCRBY", "ZMPOP", "ZMSCORE", "ZPOPMAX", "ZPOPMIN",
    "ZRANGE", "ZRANGEBYSCORE", "ZRANK", "ZREM", "ZREMRANGEBYRANK", "ZREMRANGEBYSCORE", "ZREVRANGE",
    "ZREVRANGEBYSCORE", "ZREVRANK", "ZSCORE",
    "XACK", "XADD", "XAUTOCLAIM", "XDEL", "XRANGE", "XREAD", "XREADGROUP", "XREVRANGE", "XTRIM",
))  # fmt: skip
"""These usually need a few pages for each argument. None of them draws a member at random."""
_RUN_SCRIPTS = frozenset(("EVAL", "EVAL_RO", "EVALSHA", "EVALSHA_RO", "FCALL", "FCALL_RO"))
"""The keys that these name are lent whole. They seldom use the other keys of their transaction."""
_WORDS_MAX = 32
"""A key is lent whole if such commands have more words for it, because each could take a round trip."""
_LIST_PART = 16
"""A list gets an excerpt at this part of the usual size, because that seldom takes a further round trip."""
_SCANNED_NUMBERS_MAX = 1024
"""A scan is the fastest way to read pages, but it passes over the deleted ones that the engine still has. A
queue leaves ever more of them, so a collection that has had more pages than this is not scanned."""
_QUICK_COMMANDS = 256
"""Up to this many commands can run again without a noticeable delay, unless they are scripts."""
_REPLY_BYTES = 4 << 20
"""A reply of this size gets no further page. The commands read ahead, and may not need the rest."""

_encode = msgspec.msgpack.Encoder().encode
_decode_pages = msgspec.msgpack.Decoder(list[bytes | None] | None).decode


def keys_for_excerpts(transaction: Transaction) -> set[tuple[int, bytes]]:
    """(database, key) of the keys of which the commands probably need few pages. There are none if they have
    used keys that they do not name, because the search for those (node/search.py) needs whole values."""
    if transaction.needs_whole or transaction.more or transaction.patterns:
        return set()
    words: dict[tuple[int, bytes], int] = dict.fromkeys(transaction.watched, 0)
    others = []
    for db, spec, args in transaction.commands:
        if not spec.first_key and spec.name not in _RUN_SCRIPTS:
            return set()
        if spec.name in _NEED_NO_PAGES or spec.name in _NEED_FEW_PAGES:
            keys = keys_of(spec, args)
            more = len(args) // len(keys) if keys and spec.name in _NEED_FEW_PAGES else 0
            for key in keys:
                words[db, key] = words.get((db, key), 0) + more
        else:
            others.append((db, spec, args))
    for db, spec, args in others if words else ():
        for key in keys_of(spec, args):
            words.pop((db, key), None)
    return {key for key, count in words.items() if count <= _WORDS_MAX}


# The shard's side


class Lender:
    """Makes the excerpts for one request.

    _left   how many more bytes of pages it may read to learn that collections are small. After that, it lends
            excerpts of all of them. So the request stays short, and the reply has room for the rest
    _lists  (database, key) of the excerpts that are lists
    """

    __slots__ = ("_left", "_lists")

    def __init__(self) -> None:
        self._left = limits.LENT_BYTES_MAX // 4 * 3
        self._lists: list[tuple[int, bytes]] = []

    def lend(self, view: View, db: int, key: bytes) -> tuple[Iterable[tuple[bytes, bytes]], bool]:
        """What `View.lend` returns, but only the record of a large collection; and whether it is one."""
        pages = view.lend(db, key)
        record = next(pages, None)
        if record is None:
            return (), False
        head = record[1][0]
        type_ = head & TYPE
        if type_ == STRING or not head & PAGED:
            return chain((record,), pages), False
        room = min(limits.WHOLE_BYTES_MAX // (_LIST_PART if type_ == LIST else 1), self._left)
        if type_ in (LIST, SORTED_SET, STREAM):
            collection = open_collection(view, db, key, type_)
            if collection.least_bytes() > room:
                room = -1
            elif collection.numbers_used() > _SCANNED_NUMBERS_MAX:
                pages = collection.stored_pages()
        found: _Records = []
        while room >= 0:
            page = next(pages, None)
            if page is None:
                return [record, *sorted(found)], False
            size = len(page[0]) + len(page[1])
            room -= size
            self._left -= size
            found.append(page)
        if type_ == LIST:
            self._lists.append((db, key))
        return [record], True

    def end_pages(self, view: View, room: int) -> _Records:
        """The pages at the ends of the large lists, or none if they take more than `room` bytes. The commands
        then fetch those that they need."""
        pages = []
        for db, key in self._lists:
            for address, page in List(view, db, key).end_pages():
                room -= len(address) + len(page)
                if room < 0:
                    return []
                pages.append((address, page))
        return pages


def _pages(view: View, args: list[bytes], context: Context) -> bytes:
    _, key, version, *addresses = args
    record = next(view.lend_locked(context.db, key), None)
    if record is None or version_of(record[1]) != int(version):
        return _encode(None)
    pages = []
    size = 0
    for address in addresses:
        pages.append(view.page(address))
        size += len(pages[-1] or b"")
        if size > limits.LENT_BYTES_MAX:
            raise CommandError(TOO_MUCH_LENT)
        if size >= _REPLY_BYTES:
            break
    return _encode(pages)


PAGES = INTERNAL[b"PAGES"] = Spec(name="PAGES", arity=-4, handler=_pages)
"""An internal command: PAGES key version address.... It returns these pages, or the first ones if they are
large, or nil if the key has another version. It ignores locks and expiry times. Releases up to 52d8a66b
refuse it."""


# The side of the node that runs the commands


class _Excerpt(NamedTuple):
    db: int
    key: bytes
    version: int
    records: _Records
    """All that its shard has lent. Further pages are added there."""


class Excerpts:
    """The excerpts on which one transaction runs.

    lent     generation prefix -> the excerpt
    missing  the pages of one of them that the last run lacked; empty if it needed all. None if it lacked none
    _known   the addresses of the pages that were lent, or that their shard does not have either
    _rounds, _pages, _bytes  how much was fetched
    """

    __slots__ = ("_bytes", "_known", "_pages", "_rounds", "lent", "missing")

    def __init__(self) -> None:
        self.lent: dict[bytes, _Excerpt] = {}
        self.missing: list[bytes] | None = None
        self._known: set[bytes] = set()
        self._rounds = self._pages = self._bytes = 0

    def note(self, records: _Records, places: list[int]) -> None:
        """A shard has lent these records and pages. The records at `places` begin excerpts."""
        self._known.update(physical for physical, _ in records)
        for physical, raw in map(records.__getitem__, places):
            prefix = generation_prefix(physical, generation_of(raw))
            self.lent[prefix] = _Excerpt(*split_physical(physical), version_of(raw), records)

    def rehearsal(self, transaction: Transaction) -> Transaction | None:
        """The commands that should run first, without effects, to find the missing pages. Otherwise a slow
        transaction would run again, and could be committed long after its client has got UNKNOWN. None if
        the transaction is quick, or these commands are not."""
        commands = transaction.commands
        if not self.lent or not (
            len(commands) > _QUICK_COMMANDS
            or any(spec.name in _RUN_SCRIPTS for _, spec, _ in commands)
        ):
            return None
        keys = {(one.db, one.key) for one in self.lent.values()} & {
            (db, key)
            for db, spec, args in commands
            if spec.name in _NEED_FEW_PAGES
            for key in keys_of(spec, args)
        }
        some = [
            (db, spec, args)
            for db, spec, args in (commands if keys else ())
            if any((db, key) in keys for key in keys_of(spec, args))
        ]
        return Transaction({}, some) if 0 < len(some) <= _QUICK_COMMANDS else None

    def lacks(self, address: bytes) -> bool:
        """Whether this page belongs to an excerpt and has not been fetched."""
        return address[:GENERATION_BYTES] in self.lent and address not in self._known

    def require(self, addresses: list[bytes]) -> None:
        """Raise KeyElsewhere if an excerpt lacks any of these pages, which belong to one collection."""
        missing = list(filter(self.lacks, addresses))
        if missing:
            self.missing = missing
            raise KeyElsewhere([])

    def require_all(self, prefix: bytes) -> None:
        """Raise KeyElsewhere if the pages with this prefix belong to an excerpt."""
        if prefix[:GENERATION_BYTES] in self.lent:
            self.missing = []
            raise KeyElsewhere([])

    def needs_many(self) -> bool:
        """Whether the missing pages would exceed the usual limits for round trips and pages."""
        pages = self._pages + len(self.missing or ())
        return self._rounds >= limits.FETCH_ROUNDS_MAX or pages > limits.FETCH_PAGES_MAX

    def request(self) -> tuple[int, list[bytes]] | None:
        """The database and the command that fetch the missing pages. None if whole values are needed."""
        if (
            not self.missing
            or len(self.missing) > limits.FETCH_PAGES_MAX
            or self._bytes > limits.LENT_BYTES_MAX
        ):
            return None
        db, key, version, _ = self.lent[self.missing[0][:GENERATION_BYTES]]
        return db, [b"PAGES", key, b"%d" % version, *self.missing]

    def add(self, reply: bytes) -> bool:
        """Add the reply to `request`, which must not be an error. Returns False if the key has changed."""
        pages, addresses, self.missing = _decode_pages(reply), self.missing or [], None
        if pages is None:
            return False
        addresses = addresses[: len(pages)]
        for address, page in zip(addresses, pages, strict=True):
            if page is not None:
                self.lent[address[:GENERATION_BYTES]].records.append((address, page))
        self._known.update(addresses)
        self._rounds += 1
        self._pages += len(addresses)
        self._bytes += len(reply)
        return True
