"""Writes that take effect once, however often a task is delivered. They commit together with a key that has
the task's id, in one MULTI that watches this key."""

import asyncio
import inspect
import logging
import time
from collections.abc import Callable, Coroutine
from typing import Any, overload

import redis
import redis.asyncio

from quoit.client.kinds import is_word
from quoit.client.once_guards import check_finished, check_key, guarded
from quoit.client.once_reads import Attempts, Reads, Turns
from quoit.client.plain_cache import uncached

__all__ = ["Writes", "commit_if", "commit_if_async", "once"]

Writes = Callable[[Any], object]
"""Gets a pipeline and queues commands in it."""

_logger = logging.getLogger("quoit")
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
    `tx.execute()`, `tx.discard()`, and `tx.close()` after a write. The end of `with tx` keeps the queued
    writes, unless an exception causes it.

    `writes` is also called again if the connection is lost in one of its reads, even if it catches the error,
    if the client is closed meanwhile, or if the commit loses its connection or finds no leader. After ten
    such attempts, this raises redis.ConnectionError. If plain redis-py has silently reconnected in the last
    one, that one watches the keys again, and commits if they have the same values as at its beginning.

    With a client for asyncio, await the result. `writes` may then be a coroutine function, or return
    another awaitable."""
    if not isinstance(id, str | bytes | int) or is_word(id, ""):
        raise ValueError(f"the id of a task must be a number or a string that is not empty: {id!r}")
    if not isinstance(keep_s, int) or keep_s is True or keep_s < 1:
        raise ValueError("keep_s must be a whole number of seconds, at least 1")
    # For a member of a (str, Enum), `str` gives the name. With its value instead, the tasks in existing
    # stores would run again, and members of different enums with equal values would become one task.
    key = b"once:" + (id if isinstance(id, bytes) else str(id).encode())
    commit = commit_if_async if isinstance(db, redis.asyncio.Redis) else commit_if
    # redis-py would send the repr of an IntEnum, so the task's writes would commit without the key.
    return commit(db, key, None, "1", writes, watches, min(int(keep_s), _FOREVER_S))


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
    check_key(key)
    attempts = Attempts()
    while True:
        with db.pipeline() as tx:
            try:
                is_late = old is None and attempts.watches_late(has_watches=bool(watches))
                tx.watch(*(watches if is_late and watches else (key, *watches)))
                reads = Reads(tx, attempts)
                if not _equals(uncached(tx, tx.get, key), old):
                    return False
                attempts.begin()
                before = reads.dump(watches) if attempts.is_last else None
                if not watches:
                    _begin(tx)
                with guarded(tx, reads, reads.run):
                    result = writes(tx)
                check_finished(result)
                if reads.has_lost_watch:
                    raise redis.WatchError
                _begin(tx)
                with reads.before_commit():
                    reads.find_db(tx.command_stack)
                    if reads.selection:
                        tx.immediate_execute_command("SELECT", reads.db)
                    reads.select_again()
                    if is_late and not watches and reads.has_same_watches():
                        tx.immediate_execute_command("UNWATCH")
                    if is_late or reads.may_have_unwatched():
                        reads.now("WATCH", key)
                        if not _equals(uncached(tx, reads.now, "GET", key, keys=[key]), old):
                            return False
                if reads.has_new_socket and watches:
                    _check_unchanged(before, before and reads.watch_again(watches))
                tx.set(key, new, ex=keep_s)
                with attempts.committing(tx):
                    tx.execute()
            except redis.WatchError as error:
                if pause_s := attempts.end(error, db):
                    time.sleep(pause_s)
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
    check_key(key)
    attempts = Attempts()
    while True:
        async with db.pipeline() as tx:
            try:
                is_late = old is None and attempts.watches_late(has_watches=bool(watches))
                await tx.watch(*(watches if is_late and watches else (key, *watches)))
                turns = Turns(tx, attempts)
                if not _equals(await tx.get(key), old):
                    return False
                attempts.begin()
                before = await turns.dump_async(watches) if attempts.is_last else None
                if not watches:
                    _begin(tx)
                with guarded(tx, turns, turns.run_in_turn):
                    async with turns:
                        if inspect.isawaitable(result := writes(tx)):
                            await result
                        else:
                            check_finished(result)
                if turns.has_lost_watch:
                    raise redis.WatchError
                _begin(tx)
                with turns.before_commit():
                    await turns.find_db_async(tx.command_stack)
                    if turns.selection:
                        await tx.immediate_execute_command("SELECT", turns.db)
                    turns.select_again()
                    if is_late and not watches and turns.has_same_watches():
                        await tx.immediate_execute_command("UNWATCH")
                    if is_late or turns.may_have_unwatched():
                        await turns.now("WATCH", key)
                        if not _equals(await turns.now("GET", key), old):
                            return False
                if turns.has_new_socket and watches:
                    _check_unchanged(before, before and await turns.watch_again_async(watches))
                await turns.queue_key(key, new, keep_s)
                with attempts.committing(tx):
                    await tx.execute()
            except redis.WatchError as error:
                if pause_s := attempts.end(error, db):
                    await asyncio.sleep(pause_s)
                continue
            return True


def _check_unchanged(before: list[Any] | None, after: list[Any] | None) -> None:
    """Plain redis-py has replaced the connection that watched the task's keys. Raise WatchError unless their
    values are known, and the same as before the task. So a task that causes this every time can still get
    done. Only the last attempt asks for the values, because they hide a change that was undone again."""
    if before is None or before != after:
        raise redis.WatchError
    _logger.warning(
        "a task commits after comparing its keys instead of watching them all the time, because redis-py has "
        "replaced its connection in each attempt; it would miss a change that was undone again"
    )


def _begin(tx: Any) -> None:
    """Queue commands from now on. After WATCH, a pipeline runs them at once."""
    if not tx.explicit_transaction:
        tx.multi()


def _equals(stored: str | bytes | None, value: str | None) -> bool:
    return stored == (value.encode() if value is not None and isinstance(stored, bytes) else value)
