"""Follows what a task of `once` does to its connection: whether it still watches its keys, which database it
is in, and how often it was lost."""

import asyncio
import inspect
import logging
import re
import sys
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any, NoReturn

import redis
import redis.asyncio
from redis.client import NEVER_DECODE

from quoit.client.clock import real_s
from quoit.client.errors import in_seconds
from quoit.client.kinds import name_of
from quoit.client.plain_cache import uncached
from quoit.client.rule import Rule
from quoit.client.versions import without_decoding

__all__ = ["Attempts", "Reads", "Turns"]

_logger = logging.getLogger("quoit")
_DUMP = ("DUMP",)
_INFO = ("CLIENT", "INFO")
_RAW = {NEVER_DECODE: True}
_BREAKS_MAX = 10
"""How many attempts may lose their connection. A task that causes this may do so every time."""
_PAUSE_S = 0.1
"""The time between attempts, once _BREAKS_MAX in a row could not read the task's key."""
_LATE_EVERY = 4
"""A task with other watches watches its key late in only one of so many attempts. Such an attempt takes
longer, so it loses against rivals for the same keys. It also raises no error if its key's shard is down."""
_CONFLICT = "Watched variable changed"
"""What a WatchError of redis-py says if the connection is not its reason."""
_LOST = re.compile("while watching one or more keys|; begin it again$")
"""Matches the WatchErrors with which redis-py and rule.py report a lost connection."""


class Attempts:
    """Limits the attempts in which a task loses the connection. Conflicts may come any number of times.

    _number   that of the present attempt, from 1
    _had_conflict  whether a commit has failed because of a watch
    _failure  the first error of a read in the latest attempt, other than an error reply; or one that says
              that the connection was closed; or that of the commit; or None
    _breaks   how many attempts have lost their connection after such a failure
    _commit   the error of the latest commit that has failed without a conflict, or None
    _begun    the number of the latest attempt that has read the task's key, or 0
    _unread_s  when the first attempt after that one ended
    """

    def __init__(self) -> None:
        self._number = 1
        self._had_conflict = False
        self._failure: BaseException | None = None
        self._breaks = 0
        self._commit: BaseException | None = None
        self._begun = 0
        self._unread_s = 0.0

    def watches_late(self, *, has_watches: bool) -> bool:
        """Whether this attempt watches the task's key only for the commit. The watch of a missing key also
        fails if certain other keys are deleted (data/deletions.py), so a slow task might never commit."""
        return self._had_conflict and (not has_watches or self._number % _LATE_EVERY == 0)

    def begin(self) -> None:
        """Raise redis.ConnectionError if there were too many. Call this after reading the task's key, which
        proves that none of them has committed."""
        self._begun = self._number
        if self._breaks >= _BREAKS_MAX:
            if self._commit is not None:
                # With plain redis-py, an EXEC may still be on its way.
                raise redis.ConnectionError(
                    f"the task has not committed in {self._breaks} attempts, and it is safe to try again "
                    f"later: {self._commit}"
                ) from self._commit
            raise redis.ConnectionError(
                f"in {self._breaks} attempts, a read from tx failed or was cancelled, or the client was "
                "closed, and the watched keys were lost with the connection; nothing was changed. If the "
                "task expects a read to fail, let it read from the client instead of tx"
            ) from self._failure
        self._failure = None

    def note_failure(self, error: BaseException) -> None:
        """Remember why the present attempt may have lost its connection."""
        if self._failure is None:
            self._failure = error

    @contextmanager
    def committing(self, tx: Any) -> Iterator[None]:
        """For the EXEC. redis-py raises WatchError as well if that loses the connection or finds no leader,
        which can happen every time although the watched keys can be read."""
        connection = _unwrapped(tx.connection)
        repetitions = _repetitions(connection)
        try:
            yield
        except redis.WatchError as error:
            if _CONFLICT not in str(error):
                self._commit = error.__context__ or error
                self.note_failure(error)
                raise
            self._had_conflict = True
            if _repetitions(connection) == repetitions:
                raise
            # A repeated EXEC has no WATCH any more, so the node answers as after a conflict.
            self._commit = lost = redis.WatchError("the commit lost its connection or its leader")
            self.note_failure(lost)
            raise lost from error

    @property
    def is_last(self) -> bool:
        """Whether no attempt follows if this one loses its connection."""
        return self._breaks + 1 >= _BREAKS_MAX

    def end(self, reason: redis.WatchError, db: Any) -> float:
        """End an attempt that has not committed, and return the seconds to pause before the next one. It
        counts for the limit if it has reached `begin`, unless a conflict was the reason. Raises
        redis.ConnectionError if no attempt has reached `begin` for as long as the client's `wait`."""
        unread = self._number - self._begun
        if unread == 1:
            self._unread_s = real_s()
        elif unread > 1:
            # A Redis server that is loading, or has lost its master, accepts WATCH and refuses GET.
            wait_s = in_seconds("wait", db.connection_pool.connection_kwargs.get("wait") or 0)
            if 0 < wait_s <= real_s() - self._unread_s:
                cause = reason.__context__ or reason
                raise redis.ConnectionError(
                    f"the task's key could not be read for {wait_s:g} s, and it is safe to try again "
                    f"later: {cause}"
                ) from cause
        if self._begun == self._number and _LOST.search(str(reason)):
            # The task may have a transaction of its own, on another connection.
            self.note_failure(reason)
        self._number += 1
        # Until `begin`, the failure is that of an earlier attempt.
        self._breaks += not unread and self._failure is not None and _CONFLICT not in str(reason)
        return _PAUSE_S if unread >= _BREAKS_MAX else 0.0


class Reads:
    """Runs the commands that `writes` sends before `tx.multi()`.

    has_lost_watch  whether the connection broke during one of them. redis-py then forgets the watched keys
                    and the queued writes. `writes` may have caught the error, or never have awaited it
    has_new_socket  whether the socket was closed or replaced during a watch. Plain redis-py does that
                    silently after a failed health check, after a read that was cancelled or could not be
                    decoded, and when somebody closes the client
    db              the database of the task's key. The pool gets the connection back in no other one
    selection       the SELECT with which the connection may have left `db`, or ()
    _has_asked      whether the server was asked for `db`. Until then, that is where the connection opens
    _may_differ     whether one of the commands may have changed which keys are watched
    _socket         the connection's socket at the latest look, or None
    _queued         the pipeline's list of commands. `tx.reset()` replaces it, and leaves this one as it is
    """

    def __init__(self, tx: Any, attempts: Attempts) -> None:
        self._tx, self._attempts = tx, attempts
        self._run, self._reset = tx.immediate_execute_command, tx.reset
        self._execute_command = tx.execute_command
        self.db = _unwrapped(tx.connection).db or 0
        self._socket = _socket(tx.connection)
        self._queued = tx.command_stack
        self.selection: tuple[Any, ...] = ()
        self._has_asked = self._may_differ = self.has_lost_watch = self.has_new_socket = False

    def run(self, *args: Any, **options: Any) -> Any:
        """Run one of the task's reads."""
        self.find_db([(args, options)])
        with self._observing(args):
            return uncached(self._tx, self._run, *args, **options)

    def now(self, *args: Any, **options: Any) -> Any:
        """Run a command at once, even after `tx.multi()`. It takes the same way as the first WATCH, because a
        subclass of the pipeline may rename keys."""
        with self._without_queuing():
            return self._execute_command(*args, **options)

    @contextmanager
    def _without_queuing(self) -> Iterator[None]:
        has_begun, self._tx.explicit_transaction = self._tx.explicit_transaction, False
        try:
            yield
        finally:
            self._tx.explicit_transaction = has_begun

    def dump(self, keys: tuple[str | bytes, ...]) -> list[Any] | None:
        """The values of keys of any type, or None if the user lacks the right. A lost connection counts for
        the limit of attempts, because a large value may cause that every time."""
        with suppress(redis.ResponseError), self._observing(_DUMP):
            return [self.now("DUMP", key, **_RAW) for key in keys]
        return None

    def watch_again(self, keys: tuple[str | bytes, ...]) -> list[Any] | None:
        """Watch `keys` and dump them. Returns None if the task may have watched others as well."""
        if self._may_differ:
            return None
        self.now("WATCH", *keys)
        return self.dump(keys)

    def find_db(self, commands: list[Any]) -> None:
        """Ask for the connection's database if `commands` are the first that may leave it. The program may
        have selected one, which not all kinds of connections notice."""
        if not self._has_asked and _has_select(commands):
            # The user may lack the right.
            with suppress(redis.ResponseError), self._observing(_INFO):
                self._note_db(self._run(*_INFO))
            self._has_asked = True

    def _note_db(self, info: object) -> None:
        if found := re.search(r" db=(\d+)", repr(info)):
            self.db = int(found[1])

    def has_same_watches(self) -> bool:
        """Whether the connection watches just the keys that it watched before the task."""
        return bool(self._tx.watching) and not self._may_differ

    def may_have_unwatched(self) -> bool:
        """Whether `writes` may have ended the watch of the key, with `tx.unwatch()`, `tx.reset()` or a read
        that failed. A later WATCH of other keys would hide the first two.

        Plain redis-py also opens another connection when a health check fails, and that may still happen
        just before MULTI. The commands that watch the key again get this check instead."""
        connection = _unwrapped(self._tx.connection)
        may_ping = getattr(connection, "health_check_interval", 0) and not isinstance(
            connection, Rule
        )
        return not self._tx.watching or self._may_differ or self.has_new_socket or bool(may_ping)

    def select_again(self) -> None:
        """Call this when the connection is back in `db`. It lets the queued writes run in the database that
        `writes` has selected, and what follows them in `db`, where the next delivery looks for the key."""
        queued = self._tx.command_stack
        if self.selection:
            queued.insert(0, (self.selection, {}))
            self.selection = ()
        if _has_select(queued):
            self._tx.pipeline_execute_command("SELECT", self.db)

    def reset(self) -> Any:
        """Replaces `tx.reset` after a SELECT. However an attempt ends, the pool gets its connection back in
        this way. Closing it undoes the SELECT without a command that could fail and hide an exception."""
        if self.selection and self._tx.connection:
            self._tx.connection.disconnect()
            self._undo_select()
        self._reset()

    def _undo_select(self) -> None:
        """Let the closed connection open in `db`."""
        connection = _unwrapped(self._tx.connection)
        if hasattr(connection, "forget_choice"):
            connection.forget_choice()
        connection.db, self.selection = self.db, ()

    @contextmanager
    def before_commit(self) -> Iterator[None]:
        """For the commands between the task and its MULTI. A lost connection counts for the limit of
        attempts even if no read has failed, because the task may close its client every time."""
        if self._queued and self._queued is not self._tx.command_stack:
            # The task may mean to do that, so it is no error.
            _logger.warning(
                "a task has dropped its queued writes, by tx.reset() or an exception in `with tx`; it will "
                "count as done without them"
            )
        try:
            with self._noting_new_socket():
                yield
        finally:
            if self.has_new_socket:
                self._attempts.note_failure(
                    redis.ConnectionError("the connection was closed or replaced during the task")
                )

    @contextmanager
    def _noting_new_socket(self) -> Iterator[None]:
        was_watching = self._tx.watching
        self._note_socket(was_watching)
        try:
            yield
        finally:
            self._note_socket(was_watching)

    def _note_socket(self, was_watching: bool) -> None:
        before, self._socket = self._socket, _socket(self._tx.connection)
        self.has_new_socket |= was_watching and self._socket is not before

    @contextmanager
    def _observing(self, args: tuple[Any, ...]) -> Iterator[None]:
        name, was_watching, selection = name_of(args[0]), self._tx.watching, self.selection
        # redis-py notices the end of a watch only in one spelling.
        self._may_differ |= name in ("WATCH", "UNWATCH", "DISCARD", "RESET")
        if name == "SELECT":
            self._tx.reset, self.selection = self.reset, args
        try:
            with self._noting_new_socket():
                yield
        except BaseException as error:
            self.has_lost_watch |= was_watching and not self._tx.watching
            if not isinstance(error, redis.ResponseError):
                self._attempts.note_failure(error)
            if isinstance(error, redis.ResponseError | redis.DataError):
                self.selection = selection
            raise


class Turns(Reads):
    """Lets the reads of a task wait for each other. Reads that overlap, as those of asyncio.gather do, would
    close the transaction's connection, and it would begin again for ever.

    If one part of `gather` fails, the others go on. So the end of the context waits for the reads that have
    begun, and from then on `tx.execute_command` refuses everything. A command that joined a transaction
    which was sent already would make redis-py wait for its reply, and then send the transaction again.

    _reader  the task whose read is under way. If the context is cancelled, it cancels that task as well,
             because the pool must not get a connection from which somebody still reads
    _cancellations  how many requests to cancel the calling task were open before the context
    """

    def __init__(self, tx: Any, attempts: Attempts) -> None:
        super().__init__(tx, attempts)
        self._turn = asyncio.Lock()
        self._reader: asyncio.Task[Any] | None = None
        self._has_ended = False
        self._cancellations = 0

    async def run_in_turn(self, *args: Any, **options: Any) -> Any:
        """Like `run`, after the earlier reads."""
        async with self._turn:
            if self._has_ended:
                _refuse_late(*args)
            self._reader = asyncio.current_task()
            try:
                await self.find_db_async([(args, options)])
                with self._observing(args):
                    return await self._run(*args, **options)
            finally:
                self._reader = None

    async def now(self, *args: Any, **options: Any) -> Any:
        """Like `Reads.now`. The `execute_command` of a subclass may do nothing until it is awaited."""
        with self._without_queuing():
            return await self._execute_command(*args, **options)

    async def dump_async(self, keys: tuple[str | bytes, ...]) -> list[Any] | None:
        """Like `dump`."""
        with (
            suppress(redis.ResponseError),
            self._observing(_DUMP),
            without_decoding(self._tx.connection),
        ):
            return [await self.now("DUMP", key, **_RAW) for key in keys]
        return None

    async def watch_again_async(self, keys: tuple[str | bytes, ...]) -> list[Any] | None:
        """Like `watch_again`."""
        if self._may_differ:
            return None
        await self.now("WATCH", *keys)
        return await self.dump_async(keys)

    async def find_db_async(self, commands: list[Any]) -> None:
        """Like `find_db`."""
        if not self._has_asked and _has_select(commands):
            with suppress(redis.ResponseError), self._observing(_INFO):
                self._note_db(await self._run(*_INFO))
            self._has_asked = True

    async def reset(self) -> None:
        """Like `Reads.reset`."""
        if self.selection and self._tx.connection:
            await self._tx.connection.disconnect(nowait=True)
            self._undo_select()
        await self._reset()

    async def queue_key(self, key: bytes, value: str, keep_s: int | None) -> None:
        """Queue the task's SET after the end of the context. It has to take the same way as the GET, because
        a subclass of the pipeline may rename keys. It may also queue a command only when that is awaited."""
        caller = asyncio.current_task()

        def execute_command(*args: Any, **options: Any) -> Any:
            run = self._execute_command if asyncio.current_task() is caller else _refuse_late
            return run(*args, **options)

        self._tx.execute_command = execute_command
        count = len(self._tx.command_stack)
        try:
            queued = self._tx.set(key, value, ex=keep_s)
            # A write that is queued already may return a future of its reply, which only EXEC resolves.
            is_queued = any(_stores(args, key, value) for args, _ in self._tx.command_stack[count:])
            if inspect.iscoroutine(queued) or (inspect.isawaitable(queued) and not is_queued):
                await queued
        finally:
            self._tx.execute_command = _refuse_late

    async def __aenter__(self) -> None:
        if (task := asyncio.current_task()) is not None:
            self._cancellations = task.cancelling()

    async def __aexit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        try:
            if isinstance(error, Exception | None):
                async with self._turn:
                    pass
        finally:
            self._has_ended = True
            self._tx.execute_command = _refuse_late
            if self._reader is not None:
                self._reader.cancel()
                async with self._turn:
                    pass
        if self.has_lost_watch and isinstance(error, ExceptionGroup):
            # A TaskGroup has wrapped the read's error, which has to begin another attempt.
            _, others = error.split(redis.WatchError)
            if others is None and not self._has_lost_cancellation():
                raise redis.WatchError from error

    def _has_lost_cancellation(self) -> bool:
        """Whether a failed TaskGroup has discarded the program's request to cancel the calling task, as it
        does before Python 3.13. Another attempt would commit although the program has given up.

        Such a group may also leave a request of its own, which this withdraws. An `asyncio.timeout` around
        `once` would otherwise raise CancelledError instead of TimeoutError."""
        task = asyncio.current_task()
        if sys.version_info >= (3, 13) or task is None or task.cancelling() <= self._cancellations:
            return False
        return task.uncancel() > self._cancellations


def _unwrapped(connection: Any) -> Any:
    """A cache wraps each connection in a proxy."""
    return getattr(connection, "_conn", connection)


def _socket(connection: Any) -> object:
    """What a connection of either kind sends to, or None if it is closed."""
    connection = _unwrapped(connection)
    return getattr(connection, "_sock", None) or getattr(connection, "_writer", None)


def _repetitions(connection: Any) -> int:
    """How often the connection has repeated a write. Plain redis-py repeats no transaction with a WATCH."""
    return connection.numbers.repetitions if isinstance(connection, Rule) else 0


def _stores(args: tuple[Any, ...], key: bytes, value: str) -> bool:
    """Whether a command has this value and this key, to which a subclass may have added a prefix."""
    name = args[1] if len(args) > 1 else None
    name = name.encode(errors="replace") if isinstance(name, str) else name
    return isinstance(name, bytes) and key in name and any(one is value for one in args[2:])


def _has_select(commands: list[Any]) -> bool:
    """Whether there is a SELECT among `commands`, which are pairs of words and options."""
    return any(name_of(args[0]) == "SELECT" for args, _ in commands)


def _refuse_late(*args: Any, **options: Any) -> NoReturn:
    raise RuntimeError(f"{args[0]} came after the end of its task, and was not run")
