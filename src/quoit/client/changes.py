"""A consumer of the change feed (node/services/feed.py) whose offset commits together with its results.

The key `changes:NAME` has the ID of the last change that was committed. A commit succeeds only if that is
still the ID that this consumer saw last. So of several consumers with one name, only one commits a change,
and the others go on behind the stored ID."""

import asyncio
import re
from bisect import bisect_right, insort
from collections import deque
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

import redis
import redis.asyncio
from redis.client import NEVER_DECODE

from quoit.client.commit_order import AsyncCommits, ThreadCommits, UnbegunCommits, numbers_of
from quoit.client.errors import ChangesGone
from quoit.client.kinds import is_word
from quoit.client.locks import reentrant_lock
from quoit.client.once import Writes, commit_if, commit_if_async
from quoit.client.plain_cache import uncached
from quoit.client.pool import AsyncPool, Pool
from quoit.client.versions import AsyncPoolBase, without_decoding

__all__ = ["Change", "Changes", "changes"]

_OFFSETS = b"changes:"
_COUNT = 200
_PROGRESS_MS = 60_000
_BLOCK_MS = 2000
"""A client that does not come from `quoit.connect` gives up after 5 seconds, by default of redis-py 8."""
_ENCODED = re.compile(r"[^\0-\x7f]+|[\[\\].*", re.DOTALL)
"""The parts of a pattern that may depend on its encoding. So may everything after a `[` or a backslash."""


@dataclass(frozen=True, slots=True)
class Change:
    """One change. Keys and values are bytes, unless the client decodes responses and they are valid text.

    id     its ID in the stream
    key    None if `type` is `flush`
    type   the key's type as TYPE names it, `none` after a deletion or expiry, or `flush`
    value  of a string of up to 4 KiB, otherwise None
    slots  after FLUSHDB or FLUSHALL, the slots whose keys were deleted
    """

    id: str
    key: Any
    type: str
    value: Any
    slots: range | None
    _consumer: "Changes" = field(repr=False, compare=False)
    _round: int = field(repr=False, compare=False)

    def commit(self, writes: Writes = lambda tx: None, *watches: str | bytes) -> Any:
        """Commit the commands that `writes(tx)` queues, and that this change and all earlier ones are done.
        Returns False, and changes nothing, if the stored offset has moved. The loop then goes on behind that.
        `watches` are as in `quoit.once`. With a client for asyncio, await the result.

        After a commit has raised an exception, this also returns False for every change that the loop has
        handed out so far. Those that are not done come again, unless you `skip` them."""
        return self._consumer.commit(self.id, self._round, writes, watches)

    def skip(self) -> Any:
        """Give this change up. This is `commit` without writes, but even if that returns False, as after a
        failed commit, this loop does not get the change again. Other loops can, until this one has stored
        the offset. With a client for asyncio, await the result."""
        self._consumer.leave_out(self.id)
        return self.commit()


class _RawClient(redis.asyncio.Redis):
    """Decodes no replies. With redis-py 5.0.1, plain connections for asyncio ignore NEVER_DECODE."""

    async def parse_response(self, connection: Any, command_name: Any, **options: Any) -> Any:
        with without_decoding(connection):
            return await super().parse_response(connection, command_name, **options)


class Changes:
    """What `changes` returns: an iterator, or an asynchronous one for a client for asyncio.

    _filters  if the stream's pattern is too wide, a key must also pass one of these
    _needs_end  whether a call that has read only refused keys stops at the present ID. The wider stream may
              never be empty
    _start    where to go on if the store has no offset. FLUSHDB deletes it, so this follows the offset
    _present  the ID that the node has given for `+`, or None. Asking again would skip the changes since then
    _stored   the offset in the store, as far as this consumer knows. An empty one counts as none
    _after    the ID behind which to read; None if the offset has to be read first
    _may_lag  whether the client's `max_age` could show an offset from before this consumer
    _entries  (ID, fields) that were read and not handed out yet. No fields if the filters refuse the key
    _is_raw   whether the client has failed to decode a reply, or the filters need bytes. Each word is then
              decoded by itself
    _handed   the ID of the latest change that was handed out since the offset was read
    _given_up  the IDs of skipped changes that the loop may still read, in their order
    _unbegun  the asynchronous commits that have not run yet
    _round    how often the offset was found to have moved. Changes from earlier rounds cannot commit
    _commits  those of the latest event loop. A later change must not overtake one whose commit has begun
    _threads  the same for a client for threads
    _lock     guards these fields. Nobody holds it while a command or `writes` runs. It does not keep out
              the garbage collector, which begins a new round when it ends the commit of a closed event loop
    """

    def __init__(
        self, db: Any, pattern: str | bytes, name: str | None, start: str, block: bool
    ) -> None:
        self._db, self._block = db, _block_ms(db.connection_pool) if block else None
        self._is_async = isinstance(db, redis.asyncio.Redis)
        options = db.connection_pool.connection_kwargs
        number = int(options.get("db") or 0)
        pattern, self._filters = _encode(pattern, options)
        self._needs_end = bool(self._filters) and not block
        self._stream = b"__keyspace@%d__:%b" % (number, pattern)
        self._key = b"" if name is None else _OFFSETS + name.encode()
        # Unlike `$`, `+` is answered with an ID, so nothing is missed between two reads.
        self._start = "+" if _text(start) == "$" else _text(start)
        self._present: str | None = None
        self._stored: str | None = None
        self._after = None if self._key else self._start
        self._may_lag = bool(self._key and options.get("max_age"))
        self._entries: deque[tuple[str, dict[str, Any]]] = deque()
        self._is_raw = bool(self._filters)
        self._handed: str | None = None
        self._given_up: list[str] = []
        self._unbegun = UnbegunCommits()
        self._round = 0
        self._commits: AsyncCommits | None = None
        self._lock = reentrant_lock()
        self._threads = ThreadCommits()

    def __iter__(self) -> Iterator[Change]:
        if self._is_async:
            raise TypeError("with a client for asyncio, use `async for`")
        return self

    def __aiter__(self) -> AsyncIterator[Change]:
        if not self._is_async:
            raise TypeError("`async for` needs a client from quoit.connect_async")
        return self

    def __next__(self) -> Change:
        read_round, end = None, None
        while True:
            round, after = self._place()
            if self._may_lag:
                self._catch_up()
            elif after is None:
                self._resume(self._read_offset())
            elif not self._entries:
                was_raw = self._is_raw
                try:
                    if self._needs_end and read_round == round:
                        end = end or uncached(self._db, self._read, "+")
                        if _has_reached(after, end) and self._place() == (round, after):
                            raise StopIteration
                    if not self._take((round, after), uncached(self._db, self._read, after)):
                        raise StopIteration
                    read_round = round
                except redis.ResponseError as error:
                    self._failed(error, self._read_offset() if self._key else None)
                except UnicodeDecodeError:
                    if was_raw:
                        raise
                    self._is_raw = True
            elif isinstance(found := self._next(), Change):
                return found
            elif found:
                self.commit(found, round, lambda tx: None, ())

    async def __anext__(self) -> Change:
        read_round, end = None, None
        while True:
            round, after = self._place()
            if self._may_lag:
                await self._catch_up_async()
            elif after is None:
                self._resume(await self._db.get(self._key))
            elif not self._entries:
                was_raw = self._is_raw
                try:
                    if self._needs_end and read_round == round:
                        end = end or await self._read("+")
                        if _has_reached(after, end) and self._place() == (round, after):
                            raise StopAsyncIteration
                    if not self._take((round, after), await self._read(after)):
                        raise StopAsyncIteration
                    read_round = round
                except redis.ResponseError as error:
                    self._failed(error, await self._db.get(self._key) if self._key else None)
                except UnicodeDecodeError:
                    if was_raw:
                        raise
                    self._is_raw = True
            elif isinstance(found := self._next(), Change):
                return found
            elif found:
                await self.commit(found, round, lambda tx: None, ())

    # Reading

    def _catch_up(self) -> None:
        """Make sure that the next read of the offset is current. After WATCH, the leader answers a read, and
        the node shows nothing older afterwards.

        An XREAD with `+` does the same without further rights, and can wait for a leader. It is only the
        second choice, because it affects all keys: a node that is cut off just then refuses all old reads."""
        try:
            with self._db.pipeline() as tx:
                tx.watch(self._key)
                tx.get(self._key)
                try:
                    tx.unwatch()
                except redis.exceptions.NoPermissionError:
                    # The end of `with` would fail, too, and leave the key watched.
                    tx.connection.disconnect()
        except redis.RedisError:
            with suppress(UnicodeDecodeError):  # The reply contains the pattern.
                while not self._read("+") and self._block is not None:
                    pass
        self._may_lag = False

    async def _catch_up_async(self) -> None:
        try:
            async with self._db.pipeline() as tx:
                await tx.watch(self._key)
                await tx.get(self._key)
                try:
                    await tx.unwatch()
                except redis.exceptions.NoPermissionError:
                    await tx.connection.disconnect(nowait=True)
        except redis.RedisError:
            with suppress(UnicodeDecodeError):
                while not await self._read("+") and self._block is not None:
                    pass
        self._may_lag = False

    def _resume(self, stored: str | bytes | None) -> None:
        with self._lock:
            if self._after is None:  # Another thread or task may have been faster.
                self._stored, self._handed = None if stored is None else _text(stored), None
                self._after = self._start = self._stored or self._start
                if not self._stored and self._start == self._present:
                    # A successor with this name has to begin there, too.
                    self._entries.append((self._start, {"progress": ""}))

    def _read_offset(self) -> Any:
        return uncached(self._db, self._db.get, self._key)

    def _read(self, after: str) -> Any:
        if not self._is_raw:
            return self._db.xread({self._stream: after}, count=_COUNT, block=self._block)
        block = () if self._block is None else ("BLOCK", self._block)
        words = ("XREAD", "COUNT", _COUNT, *block, "STREAMS", self._stream, after)
        db, pool = self._db, self._db.connection_pool
        if self._is_async and redis.__version__ == "5.0.1" and not isinstance(pool, AsyncPoolBase):
            db = _RawClient(connection_pool=pool)
        return db.execute_command(*words, **{NEVER_DECODE: True})

    def _decoded(self, word: Any) -> Any:
        """`word` as the client would decode it, or as it is if it is no text, such as a bitmap."""
        try:
            return self._db.get_encoder().decode(word) if self._is_raw else word
        except UnicodeDecodeError:
            return word

    def _place(self) -> tuple[int, str | None]:
        with self._lock:
            return self._round, self._after

    def _take(self, place: tuple[int, str | None], reply: Any) -> bool:
        """Keep the entries of a reply to an XREAD that was sent at `place`. Returns whether to go on."""
        with self._lock:
            if place != self._place():
                # Somebody else has read them meanwhile, or a commit has failed and they would skip it.
                return True
            if not reply:
                return self._block is not None
            for id, fields in _entries_of(reply):
                if self._after == "+":
                    self._start = self._present = _text(id)
                self._after = _text(id)
                key = fields.get(b"key") if self._filters else None
                if key is not None and not self._is_wanted(key):
                    fields = {}
                self._entries.append(
                    (self._after, {_text(one): self._decoded(fields[one]) for one in fields})
                )
            if self._round != place[0]:
                self._start_again()  # The new round must not go on with the rest of this reply.
            return True

    def _is_wanted(self, key: bytes) -> bool:
        return any(matches(key) for matches in self._filters)

    def _failed(self, error: redis.ResponseError, stored: str | bytes | None) -> None:
        """Raise the error, unless another consumer has got further meanwhile."""
        if not str(error).startswith("GONE"):
            raise error
        if _text(stored or "") == (self._stored or ""):
            advice = (
                "; `start` counts only after you have deleted the key changes:NAME"
                if stored
                else ""
            )
            raise ChangesGone(f"{error}{advice}") from None
        self._start_again()

    def _next(self) -> Change | str | None:
        """Take the next entry. Returns its change, or an ID to commit, or None."""
        with self._lock:
            round = self._round  # The entry belongs to this one, even if another begins meanwhile.
            if not self._entries:
                return None  # Another thread was faster.
            id, fields = self._entries.popleft()
            is_skipped = not fields or self._is_offset(fields.get("key", ""))
            # The node reports no progress while such keys match the pattern.
            is_due = is_skipped and self._lag_ms(id) >= _PROGRESS_MS
            if "progress" in fields or is_due or self._is_given_up(id):
                # The offset must not pass a change that the program has not committed.
                return id if self._key and self._handed is None else None
            if is_skipped:
                return None
            if "type" not in fields:
                raise redis.ResponseError(f"the key {self._stream!r} hides the changes; delete it")
            self._handed = id
            slots = None
            if "slots" in fields:
                low, high = map(int, _text(fields["slots"]).split("-"))
                slots = range(low, high + 1)
            kind = _text(fields["type"])
            return Change(id, fields.get("key"), kind, fields.get("value"), slots, self, round)

    def _is_offset(self, key: str | bytes) -> bool:
        """Whether this consumer leaves out the changes of `key`, because it is the offset of a consumer.
        Otherwise each commit would cause another change."""
        return bool(self._key) and is_word(key[: len(_OFFSETS)], _OFFSETS.decode())

    def _lag_ms(self, id: str) -> int:
        """How far the stored offset is behind `id`."""
        return numbers_of(id)[0] - numbers_of(self._stored or "0")[0]

    # Committing

    def leave_out(self, id: str) -> None:
        """See Change.skip."""
        if self._key:
            with self._lock:
                if not self._is_given_up(id):
                    insort(self._given_up, id, key=numbers_of)

    def _is_given_up(self, id: str) -> bool:
        if not self._given_up:
            return False
        return self._given_up[self._count_given_up(id) - 1] == id

    def _count_given_up(self, id: str) -> int:
        """How many of the skipped changes are at or before `id`."""
        return bisect_right(self._given_up, numbers_of(id), key=numbers_of)

    def commit(self, id: str, round: int, writes: Writes, watches: tuple[str | bytes, ...]) -> Any:
        """See Change.commit."""
        if not self._key:
            raise ValueError("only a consumer with a name can commit; nothing was changed")
        if self._is_async:
            if round == self._round:
                self._unbegun.add(id)
            return self._commit_async(id, round, writes, watches)

        def commit() -> bool:
            with self._lock:
                if not self._is_open(id, round):
                    return False
                stored = self._stored
            done = commit_if(self._db, self._key, stored, id, writes, watches)
            self._committed(id, done)
            return done

        return self._threads.in_turn(id, commit, self._start_again)

    async def _commit_async(
        self, id: str, round: int, writes: Writes, watches: tuple[str | bytes, ...]
    ) -> bool:
        if self._commits is None or self._commits.loop is not asyncio.get_running_loop():
            if self._commits is not None and self._commits.unfinished:
                # Their loop may never run again, so their changes have to come again.
                self._start_again()
            self._commits = AsyncCommits()
        commits = self._commits  # Another loop may replace them during the pause.

        async def commit() -> bool:
            if not self._is_open(id, round):
                return False
            done = await commit_if_async(self._db, self._key, self._stored, id, writes, watches)
            self._committed(id, done)
            return done

        try:
            commits.unfinished.add(commit)
            if round == self._round:
                await self._unbegun.begin(id)
            return await commits.in_turn(commit)
        except BaseException:
            # This includes a cancellation during the wait, or the next commit would pass this change.
            self._start_again()
            raise
        finally:
            commits.unfinished.discard(commit)

    def _is_open(self, id: str, round: int) -> bool:
        return round == self._round and numbers_of(id) > numbers_of(self._stored or "0")

    def _committed(self, id: str, done: bool) -> None:
        """After a failure, only the store knows whether the change has to come again."""
        if not done:
            self._start_again()
            return
        with self._lock:
            # If another commit has failed meanwhile, the loop reads from the previous offset again.
            del self._given_up[: self._count_given_up(self._stored or "0")]
            self._stored = self._start = id
            if self._handed == id:
                self._handed = None

    def _start_again(self) -> None:
        with self._lock:
            self._after = None
            self._entries.clear()
            self._unbegun = UnbegunCommits()
            self._round += 1


def changes(
    db: redis.Redis | redis.asyncio.Redis,
    pattern: str | bytes = "*",
    *,
    name: str | None = None,
    start: str | None = "0",
    block: bool = True,
) -> Changes:
    """The changes of the keys that match `pattern`, for `for` or, with a client for asyncio, `async for`.

    name   lets changes commit. The consumer goes on behind the last change that was committed with this name
    start  where to begin otherwise: `0` at the oldest change that is kept, `$` with new ones, or behind an ID
    block  whether to wait for more changes. If not, the loop ends when it has had all

    The loop raises ChangesGone if the store no longer has the changes that would come next."""
    # None comes from a program that has not saved an ID yet.
    return Changes(db, pattern, name, "0" if start is None else start, block)


def _encode(pattern: str | bytes, options: Any) -> tuple[bytes, list[Callable[[bytes], bool]]]:
    """The pattern for the node, and the filters for its keys. Text matches in UTF-8 and in `encoding`,
    because only clients for asyncio follow that option when they write a key."""
    if not isinstance(pattern, str):
        return pattern, []
    utf8 = other = pattern.encode(errors=options.get("encoding_errors") or "strict")
    with suppress(UnicodeError, LookupError):
        other = pattern.encode(options.get("encoding") or "utf-8", "surrogateescape")
    if other == utf8 or pattern.isascii():
        return utf8, []
    from quoit.data.glob import Glob  # Its package loads all commands, which few clients need.

    return _ENCODED.sub("*", pattern).encode(), [Glob(utf8).matches, Glob(other).matches]


def _block_ms(pool: Any) -> int:
    """How long one read waits for changes. Unlike our pools, redis-py counts that towards its time-out."""
    timeout_s = pool.connection_kwargs.get("socket_timeout")
    if not timeout_s or isinstance(pool, Pool | AsyncPool):
        return _BLOCK_MS
    return max(1, int(min(_BLOCK_MS, timeout_s * 1000 / 2)))


def _entries_of(reply: Any) -> Any:
    entries = next(iter(reply.values())) if isinstance(reply, dict) else reply[0][1]
    # Some releases of redis-py wrap the entries in another list for RESP3.
    return entries[0] if isinstance(entries[0][0], tuple | list) else entries


def _has_reached(id: str, end: Any) -> bool:
    """Whether `id` is at or behind the ID in `end`, which is the reply to an XREAD with `+`."""
    return bool(end) and numbers_of(id) >= numbers_of(_text(_entries_of(end)[0][0]))


def _text(word: str | bytes) -> str:
    return word.decode() if isinstance(word, bytes) else word
