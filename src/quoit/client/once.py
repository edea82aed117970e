"""Writes that take effect once, however often a task is delivered. They commit together with a key that has
the task's id, in one MULTI that watches this key."""

import asyncio
import inspect
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from typing import Any, NoReturn, overload

import redis
import redis.asyncio

from quoit.client.kinds import HARMLESS, kind_of, upper

__all__ = ["Writes", "commit_if", "commit_if_async", "once"]

Writes = Callable[[Any], object]
"""Gets a pipeline and queues commands in it."""

_WEEK_S = 7 * 86400
_FOREVER_S = 10**12
"""A server refuses an expiry time that overflows only in EXEC, when the task's writes have taken effect."""


@overload
def once(
    db: redis.Redis, id: str | bytes | int, writes: Writes, *watches: str | bytes, keep_s: int = ...
) -> bool:
    """With a client for threads."""


@overload
def once(
    db: redis.asyncio.Redis,
    id: str | bytes | int,
    writes: Writes,
    *watches: str | bytes,
    keep_s: int = ...,
) -> Coroutine[Any, Any, bool]:
    """With a client for asyncio."""


def once(
    db: Any, id: str | bytes | int, writes: Writes, *watches: str | bytes, keep_s: int = _WEEK_S
) -> Any:
    """Commit the commands that `writes(tx)` queues, together with the key `once:ID`. Returns False, and
    changes nothing, if that was done in the last `keep_s` seconds. So it is safe to call this again after any
    connection error, including OutcomeUnknown.

    With `watches`, `writes` may read these keys first, and has to call `tx.multi()` before it writes. It is
    called again if one of them changes meanwhile. If a command fails, the others take effect, as in any
    MULTI, and the id counts as done. A write before `tx.multi()` raises ValueError, and so do
    `tx.execute()` and `tx.discard()`.

    With a client for asyncio, await the result. `writes` may then be a coroutine function, or return
    another awaitable."""
    if not isinstance(id, str | bytes | int) or id in ("", b""):
        raise ValueError(f"the id of a task must be a number or a string that is not empty: {id!r}")
    if not isinstance(keep_s, int) or keep_s < 1:
        raise ValueError("keep_s must be a whole number of seconds, at least 1")
    key = b"once:" + (id if isinstance(id, bytes) else str(id).encode())
    commit = commit_if_async if isinstance(db, redis.asyncio.Redis) else commit_if
    return commit(db, key, None, "1", writes, watches, min(keep_s, _FOREVER_S))


def commit_if(
    db: Any,
    key: bytes,
    old: str | None,
    new: str,
    writes: Writes,
    watches: tuple[str | bytes, ...],
    keep_s: int | None = None,
) -> bool:
    """Commit `writes` and set `key` to `new`, if its value is `old`. Returns whether it was."""
    while True:
        with db.pipeline() as tx:
            try:
                tx.watch(key, *watches)
                if not _equals(tx.get(key), old):
                    return False
                if not watches:
                    _begin(tx)
                with _guarded(tx, tx.immediate_execute_command) as sent:
                    result = writes(tx)
                _check_finished(result)
                if _may_have_unwatched(tx, sent):
                    tx.immediate_execute_command("WATCH", key)
                    # redis-py's cache refuses a read without `keys`.
                    if not _equals(tx.immediate_execute_command("GET", key, keys=[key]), old):
                        return False
                _begin(tx)
                tx.set(key, new, ex=keep_s).execute()
            except redis.WatchError:
                continue
            return True


async def commit_if_async(
    db: Any,
    key: bytes,
    old: str | None,
    new: str,
    writes: Writes,
    watches: tuple[str | bytes, ...],
    keep_s: int | None = None,
) -> bool:
    """Like `commit_if`, for asyncio."""
    while True:
        async with db.pipeline() as tx:
            try:
                await tx.watch(key, *watches)
                if not _equals(await tx.get(key), old):
                    return False
                if not watches:
                    _begin(tx)
                turns = _Turns(tx)
                with _guarded(tx, turns.run) as sent:
                    async with turns:
                        if inspect.isawaitable(result := writes(tx)):
                            await result
                        else:
                            _check_finished(result)
                if _may_have_unwatched(tx, sent):
                    await tx.immediate_execute_command("WATCH", key)
                    if not _equals(await tx.immediate_execute_command("GET", key), old):
                        return False
                _begin(tx)
                expiry = () if keep_s is None else ("EX", keep_s)
                await tx.pipeline_execute_command("SET", key, new, *expiry).execute()
            except redis.WatchError:
                continue
            return True


class _Turns:
    """Lets the reads of a task wait for each other. Reads that overlap, as those of asyncio.gather do, would
    close the transaction's connection, and it would begin again for ever.

    If one part of `gather` fails, the others go on. So the end of the context waits for the reads that have
    begun, and from then on `tx.execute_command` refuses everything. A command that joined a transaction
    which was sent already would make redis-py wait for its reply, and then send the transaction again."""

    def __init__(self, tx: Any) -> None:
        self._tx = tx
        self._run = tx.immediate_execute_command
        self._turn = asyncio.Lock()
        self._has_ended = False

    async def run(self, *args: Any, **options: Any) -> Any:
        async with self._turn:
            if self._has_ended:
                _refuse_late(*args)
            return await self._run(*args, **options)

    async def __aenter__(self) -> None:
        pass

    async def __aexit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        try:
            if isinstance(error, Exception | None):
                async with self._turn:
                    pass
        finally:
            self._has_ended = True
            self._tx.execute_command = _refuse_late


def _refuse_late(*args: Any, **options: Any) -> NoReturn:
    raise RuntimeError(f"{args[0]} came after the end of its task, and was not run")


@contextmanager
def _guarded(tx: Any, run: Callable[..., Any]) -> Iterator[set[str]]:
    """Refuse writes that would take effect without the key. A write to a watched key would even make the
    transaction begin again for ever. Yields the names of the commands that `run` has run at once."""
    sent: set[str] = set()

    def read(*args: Any, **options: Any) -> Any:
        if kind_of(args[0]) not in HARMLESS:
            raise ValueError(f"call tx.multi() before {args[0]}; nothing was changed")
        sent.add(upper(args[0]))
        return run(*args, **options)

    def execute(*args: Any, **options: Any) -> None:
        raise ValueError("only queue the writes, without tx.execute(); nothing was changed")

    def discard() -> None:
        # redis-py would queue it, and the key would then be set outside the transaction.
        raise ValueError("raise an exception instead of tx.discard(); nothing was changed")

    tx.immediate_execute_command, tx.execute, tx.discard = read, execute, discard
    yield sent
    # After an exception the guards stay, because other parts of a `gather` may still use the pipeline.
    del tx.immediate_execute_command, tx.execute, tx.discard


def _check_finished(result: object) -> None:
    """Raise TypeError if the result of `writes` is work that nobody will do. The task would count as done
    without its writes."""
    if inspect.isawaitable(result):
        if inspect.iscoroutine(result):
            result.close()
        raise TypeError("a coroutine function needs a client for asyncio; nothing was changed")
    if inspect.isgenerator(result) or inspect.isasyncgen(result):
        raise TypeError("queue the writes instead of returning a generator; nothing was changed")


def _may_have_unwatched(tx: Any, sent: set[str]) -> bool:
    """Whether `writes` may have ended the watch of the key, with `tx.unwatch()`, `tx.reset()`, or by catching
    the error of a lost connection. A later WATCH of other keys would hide that."""
    return not tx.watching or "WATCH" in sent


def _begin(tx: Any) -> None:
    """Queue commands from now on. After WATCH, a pipeline runs them at once."""
    if not tx.explicit_transaction:
        tx.multi()


def _equals(stored: str | bytes | None, value: str | None) -> bool:
    return stored == (value.encode() if value and isinstance(stored, bytes) else value)
