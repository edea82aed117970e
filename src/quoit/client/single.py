"""Clients with a single connection, which may be closed while their commands run.

redis-py's `close` puts the connection back into the pool at once, and each command that is under way puts it
back once more. Others would get its replies, and with asyncio a KeyError would replace a pop's element. Here,
the last of these commands puts it back. The pool cannot arrange that, because it does not see the commands
that wait for the client's lock.
"""

import asyncio
import os
import threading
from typing import Any

import redis
import redis.asyncio
from redis.utils import str_if_bytes

from quoit.client.locks import reentrant_lock
from quoit.client.loop_locks import replace_locks
from quoit.client.versions import LOCKS_SINGLE_CLIENTS

__all__ = ["AsyncSingleClient", "SingleClient"]


def _is_in_transaction(connection: Any) -> bool:
    """Whether the pool's next user would inherit a WATCH or MULTI. Its writes would then only be queued."""
    plain = getattr(connection, "_conn", connection)  # The cache has a proxy.
    # The program may have chosen a `connection_class` of its own.
    return hasattr(plain, "is_in_transaction") and plain.is_in_transaction()


class _Watch:
    """Keeps a transaction from going on without its WATCH, which ends when the client is closed."""

    def __init__(self) -> None:
        self._is_on = self._is_lost = False

    def sends(self, args: tuple[Any, ...]) -> None:
        """The client is about to send this command."""
        name = str_if_bytes(args[0]) if args else None
        if not isinstance(name, str):
            return
        name = name.partition(" ")[0].upper()
        if name in ("WATCH", "UNWATCH", "EXEC", "DISCARD", "RESET"):
            self._is_on, self._is_lost = name == "WATCH", False
        elif name == "MULTI" and self._is_lost:
            self._is_lost = False
            raise redis.WatchError("nothing was changed: the client was closed after WATCH")

    def end(self) -> None:
        """The client gives up its connection."""
        if self._is_on:
            self._is_on, self._is_lost = False, True


class SingleClient(redis.Redis):
    """A client that keeps its connection until it is closed and its commands have ended.

    _calls      a token for each command that runs or waits for its turn. Unlike a counter, a set stays right
                if an exception comes before the token was added
    _guard      keeps commands from beginning while the client gives up its connection
    _is_closed  whether `close` was called. As in redis-py, later commands take connections from the pool
    _turns      process -> the lock for its commands, if redis-py has none. A forked child must not wait for a
                thread of its parent
    """

    def __init__(self, *args: Any, **options: Any) -> None:
        self._calls: set[object] = set()
        self._guard = reentrant_lock()
        self._is_closed = False
        self._turns: dict[int, threading.RLock] = {}
        self._watch = _Watch()
        super().__init__(*args, **options)

    def execute_command(self, *args: Any, **options: Any) -> Any:
        call = object()
        try:
            with self._guard:
                self._calls.add(call)
                self._watch.sends(args)
            if LOCKS_SINGLE_CLIENTS or self.connection is None:
                return super().execute_command(*args, **options)
            with self._turns.setdefault(os.getpid(), reentrant_lock()):
                return super().execute_command(*args, **options)
        finally:
            self._calls.discard(call)
            if self._is_closed and (connection := self._give_up_connection()) is not None:
                try:
                    # The pool may have been closed meanwhile, so nobody else would do this.
                    connection.disconnect()
                finally:
                    self.connection_pool.release(connection)

    def _give_up_connection(self) -> Any:
        """The connection, which the caller has to release. None if a command needs it, or if it is gone."""
        with self._guard:
            if self._calls:
                return None
            connection, self.connection = self.connection, None
            if connection is not None:
                self._watch.end()
            return connection

    def close(self) -> None:
        if not hasattr(self, "connection"):
            return  # The constructor has failed.
        self._is_closed = True
        if (connection := self._give_up_connection()) is not None:
            try:
                if _is_in_transaction(connection):
                    connection.disconnect()
            finally:
                self.connection_pool.release(connection)
        if self.connection is None:
            super().close()
        elif self.auto_close_connection_pool:
            self.connection_pool.disconnect()

    def __del__(self) -> None:
        # The exception of a signal handler may have kept a command from removing its token.
        self._calls = set()
        super().__del__()


class AsyncSingleClient(redis.asyncio.Redis):
    """Like SingleClient, for asyncio.

    _calls       token of a command that is under way -> the event loop in which it runs
    _is_closing  whether the last of `_calls` has to release the connection. As in redis-py, a command that
                 begins after `aclose` opens the client again
    """

    def __init__(self, *args: Any, **options: Any) -> None:
        self._calls: dict[object, asyncio.AbstractEventLoop | None] = {}
        self._is_closing = False
        self._watch = _Watch()
        super().__init__(*args, **options)
        replace_locks(self)

    async def execute_command(self, *args: Any, **options: Any) -> Any:
        self._watch.sends(args)
        call = object()
        self._is_closing = False
        try:
            self._calls[call] = asyncio._get_running_loop()
            return await super().execute_command(*args, **options)
        finally:
            self._calls.pop(call, None)
            if self._is_closing:
                await self._finish_closing()

    async def _finish_closing(self) -> None:
        """Release the connection unless a command needs it. This must not wait, or a cancellation could take
        the place of a reply."""
        if self._calls or (connection := self.connection) is None:
            return
        self.connection = None
        self._watch.end()
        try:
            await connection.disconnect(nowait=True)
        finally:
            await self.connection_pool.release(connection)

    def _are_calls_abandoned(self) -> bool:
        """Whether the event loops of all commands are closed, so that none of them will go on."""
        return all(loop is not None and loop.is_closed() for loop in list(self._calls.values()))

    async def aclose(self, close_connection_pool: bool | None = None) -> None:
        if not self._calls:
            # A connection in memory that was closed earlier is in no transaction any more.
            self._watch.end()
            if _is_in_transaction(self.connection):
                await self._finish_closing()
            await super().aclose(close_connection_pool)
            return
        self._is_closing = True
        if self.connection is not None and self._are_calls_abandoned():
            # A pop would take an element for nobody. The commands keep the connection, because redis-py
            # would release it again when Python collects their tasks.
            await self.connection.disconnect(nowait=True)
        if close_connection_pool is None:
            close_connection_pool = self.auto_close_connection_pool
        if close_connection_pool:
            await self.connection_pool.disconnect()
