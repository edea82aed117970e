"""Connection pools for all kinds of stores. `quoit.connect` uses them, and so can frameworks that take a URL
and a pool class, such as Django's cache.
"""

import asyncio
import contextlib
import functools
import logging
import os
import threading
import weakref
from typing import Any, TypeVar

import msgspec
import redis
import redis.asyncio

# A signal handler that interrupted the first use of `quoit.once` would find its module unfinished.
import quoit.client.once  # noqa: F401
from quoit.client import place as places
from quoit.client.errors import explaining_options
from quoit.client.loop_locks import replace_locks
from quoit.client.max_age import milliseconds
from quoit.client.place import Place
from quoit.client.quick import QuickPool, forget_lost
from quoit.client.selection import inherit_db
from quoit.client.single import AsyncSingleClient, SingleClient
from quoit.client.versions import ASYNC_OPTIONS, NAMELESS, OPENS_UNDER_LOCK, OPTIONS, AsyncPoolBase

__all__ = ["AsyncPool", "Pool"]

_PoolType = TypeVar("_PoolType", bound="Pool")
_AsyncPoolType = TypeVar("_AsyncPoolType", bound="AsyncPool")
_NO_LOCK = contextlib.nullcontext()


class Pool(QuickPool):
    """Connections to one store."""

    @classmethod
    def from_url(cls: type[_PoolType], url: str, **options: Any) -> _PoolType:
        """The pool for a store's address (see place.py). Raises ValueError if the address is invalid."""
        place, options = _suitable(places.parse(url), options)
        return cls(**{**OPTIONS, **_address(place), **_sync(place), **options, **place.options})

    @classmethod
    def client(
        cls, url: str, *, single_connection_client: bool = False, **options: Any
    ) -> redis.Redis:
        """A client with a pool of its own, which is closed with the client."""
        return client_of(cls.from_url(url, **options), single=single_connection_client)

    def re_auth_callback(self, token: Any) -> None:
        """Close the idle connections, so that they log in with their provider's new credentials. redis-py
        would send AUTH and read its reply as two commands, which looks like an interruption."""
        self._checkpid()
        with self._lock:
            for connection in list(self._available_connections):
                connection.disconnect()
            for connection in list(self._in_use_connections):
                connection.set_re_auth_token(token)


class AsyncPool(AsyncPoolBase):
    """Like Pool, for asyncio.

    _thread  for each thread, the event loop that has used the pool last, and the lock of that loop
    _kept    the connections that were handed out, except those that were found to be lost. `forget_lost`
             empties this set for a moment. In redis-py's own set, other threads would then miss the
             connections that they release, so that one has weak references
    """

    def __init__(self, *args: Any, **options: Any) -> None:
        self._thread = threading.local()
        super().__init__(*args, **options)
        self._kept: set[Any] = set()
        self._in_use_connections: Any = weakref.WeakSet()
        if (events := getattr(self, "_event_dispatcher", None)) is not None:
            # This lock has the same defect as `_lock`, and only guards the copying of a list.
            events._async_lock = _NO_LOCK

    @property
    def _lock(self) -> Any:
        """No lock, because no task waits while it changes the pool, and the exception of a signal handler
        could leave one locked.

        Older releases get a lock for each event loop. redis-py has only one. Once a task has waited for it,
        it raises RuntimeError in other loops, even after a write was applied."""
        if not OPENS_UNDER_LOCK:
            return _NO_LOCK
        thread, loop = self._thread, asyncio._get_running_loop()
        if getattr(thread, "loop", self) is not loop:
            thread.lock, thread.loop = asyncio.Lock(), loop
        return thread.lock

    @_lock.setter
    def _lock(self, unused: asyncio.Lock) -> None:
        """Do nothing."""

    @classmethod
    def from_url(cls: type[_AsyncPoolType], url: str, **options: Any) -> _AsyncPoolType:
        place, options = _suitable(places.parse(url), options)
        found = {**ASYNC_OPTIONS, **_address(place), **_async(place)}
        return cls(**{**found, **options, **place.options})

    @classmethod
    def client(
        cls, url: str, *, single_connection_client: bool = False, **options: Any
    ) -> redis.asyncio.Redis:
        return async_client_of(cls.from_url(url, **options), single=single_connection_client)

    def make_connection(self) -> Any:
        """Create a connection. Raises TypeError if it does not accept one of the options."""
        with explaining_options():
            return super().make_connection()

    def get_available_connection(self) -> Any:
        """Take a connection that may not be open yet."""
        if len(self._in_use_connections) >= self.max_connections:
            forget_lost(self._kept)
            if not self._available_connections and self._has_room_in_child():
                self._available_connections.append(self.make_connection())
        connection = super().get_available_connection()
        self._kept.add(connection)
        return connection

    def _has_room_in_child(self) -> bool:
        """Whether the pool is full only because of connections that a parent process was using when it
        forked. Its tasks usually never run here, so nobody releases them. Call this if none is idle."""
        inherited: int = sum(
            hasattr(one, "_is_inherited") and one._is_inherited() for one in list(self._kept)
        )
        return inherited > 0 and len(self._in_use_connections) - inherited < self.max_connections

    def _successor(self, spent: Any) -> Any:
        """A new connection that is in use instead of `spent`, or `spent` if that is not in use."""
        if spent not in self._in_use_connections:
            return spent
        made = self.make_connection()
        inherit_db(made, spent)
        spent.is_spent = True
        self._kept.discard(spent)
        self._in_use_connections.remove(spent)
        self._in_use_connections.add(made)
        return made

    async def release(self, connection: Any) -> None:
        """Put a connection back after its command."""
        # If Python collects a task with this pool, it clears weak references before it ends the task.
        is_collected = (
            connection not in self._in_use_connections
            and connection in self._kept
            and connection not in self._available_connections
        )
        if is_collected:
            return
        try:
            if connection.should_reconnect():
                # redis-py would wait for the end, and not count the connection meanwhile.
                await connection.disconnect(nowait=True)
        finally:
            await super().release(connection)

    async def re_auth_callback(self, token: Any) -> None:
        """See Pool."""
        async with self._lock:
            for connection in list(self._available_connections):
                await connection.disconnect(nowait=True)
            for connection in list(self._in_use_connections):
                connection.set_re_auth_token(token)

    def reset(self) -> None:
        """Forget all connections."""
        super().reset()
        self._kept = set()


# Libraries look at the signature, which depends on the release of redis-py.
functools.update_wrapper(AsyncPool.__init__, AsyncPoolBase.__init__)


def client_of(pool: Pool, *, single: bool) -> redis.Redis:
    """The client that owns `pool`. If it is `single`, it uses one connection for all its commands."""
    kind = SingleClient if single else redis.Redis
    client = kind(connection_pool=pool, single_connection_client=single, **_shared(pool))
    client.auto_close_connection_pool = True
    _make_singles_with(SingleClient, client)
    return client


def async_client_of(pool: AsyncPool, *, single: bool) -> redis.asyncio.Redis:
    """Like `client_of`, for asyncio."""
    kind = AsyncSingleClient if single else redis.asyncio.Redis
    client = kind(connection_pool=pool, single_connection_client=single, **_shared(pool))
    client.auto_close_connection_pool = True
    if not single:
        replace_locks(client)
    _make_singles_with(AsyncSingleClient, client)
    return client


def _make_singles_with(kind: type[SingleClient | AsyncSingleClient], db: Any) -> None:
    """Let `db.client()` return a `kind`, although a client with a pool keeps redis-py's own class."""
    # A strong reference would keep `db` and its connections until the garbage collector runs.
    parent, first_pool = weakref.ref(db), db.connection_pool

    def client() -> SingleClient | AsyncSingleClient:
        # The program may have given `db` another pool, or dropped it, as in `connect(url).client()`.
        pool = getattr(parent(), "connection_pool", first_pool)
        return kind(connection_pool=pool, single_connection_client=True)

    db.client = client


def _shared(pool: Pool | AsyncPool) -> dict[str, Any]:
    """The options of `pool` that its client needs as well."""
    events = pool.connection_kwargs.get("event_dispatcher")
    return {} if events is None else {"event_dispatcher": events}


def _suitable(place: Place, options: dict[str, Any]) -> tuple[Place, dict[str, Any]]:
    """`place` and the options for its connections.

    Programs often have the same options for all their stores. redis.Redis ignores those for TLS without
    ssl=True, and a store on this machine has no use for those of networks. Its data are never old."""
    _warn_of_other_store(place, {**options, **place.options})
    age_ms = milliseconds({**options, **place.options}.get("max_age"))
    options = _without(without_unset(options), "max_age")
    place = msgspec.structs.replace(place, options=_without(place.options, "max_age"))
    if age_ms and place.kind == places.NODES:
        options["max_age"] = age_ms / 1000
    if place.kind == places.DIRECTORY:
        # The pool may open further connections after the process has changed its working directory.
        place = msgspec.structs.replace(place, name=os.path.abspath(place.name))
    if place.kind != places.NODES:
        place = msgspec.structs.replace(place, options=_local(place.options, place.kind))
        return place, _local(options, place.kind)
    tls = place.tls or bool(options.get("ssl"))
    # A certificate without any `ssl` stays an error, because the program may believe that it uses TLS.
    is_chosen = "ssl" in options
    rest = {
        name: value
        for name, value in options.items()
        if name != "ssl" and (tls or not (name.startswith("ssl_") and (is_chosen or value is None)))
    }
    return msgspec.structs.replace(place, tls=tls), rest


def _warn_of_other_store(place: Place, options: dict[str, Any]) -> None:
    """An option can lead the connections to another store than the address names. That is probably a
    mistake, but a program may have its data there."""
    option = "name" if place.kind == places.MEMORY else "directory"
    if not place.name or option not in options:
        return
    normal: Any = str if place.kind == places.MEMORY else os.path.abspath
    if normal(options[option]) != normal(place.name):
        logging.getLogger("quoit").warning(
            "the option %s replaces the store of the address with %s; name that one in the address instead",
            option, options[option],
        )  # fmt: skip


def _local(options: dict[str, Any], kind: str) -> dict[str, Any]:
    """The options that apply to a store of this kind on this machine."""
    return {
        name: value
        for name, value in options.items()
        if not name.startswith(("ssl", "socket_keepalive"))
        and not (name == "wait" and kind == places.MEMORY)
    }


def without_unset(options: dict[str, Any]) -> dict[str, Any]:
    """The options without those for which redis.Redis accepts None, and its connections do not."""
    names = (
        "retry_on_error", "unix_socket_path", "connection_pool", "auto_close_connection_pool", "charset",
        "errors", "maint_notifications_config",
    )  # fmt: skip
    return {
        name: value for name, value in options.items() if value is not None or name not in names
    }


def _without(options: dict[str, Any], name: str) -> dict[str, Any]:
    return {other: value for other, value in options.items() if other != name}


def _address(place: Place) -> dict[str, Any]:
    """The server's address as redis-py keeps it. Other libraries read it from the pool's
    `connection_kwargs`. The connections have their own way to find the server."""
    if place.kind == places.NODES:
        host, port = place.hosts[0]
        return {"host": host, "port": port, "db": 0}
    return {"host": f"{place.kind}:{place.name}", "port": 0, "db": 0}


# These functions import only the kind that is used: a cluster's client, for example, needs no node.


def _sync(place: Place) -> dict[str, Any]:
    """The class of the connections to `place`, and the arguments for them."""
    if place.kind == places.MEMORY:
        from quoit.client.memory import MemoryConnection

        # Finding out the version of redis-py takes 10 ms, and a store in memory does not need it.
        return {"connection_class": MemoryConnection, "name": place.name, **NAMELESS}
    if place.kind == places.DIRECTORY:
        from quoit.client.directory import DirectoryConnection

        return {"connection_class": DirectoryConnection, "directory": place.name}
    from quoit.client.nodes import arguments

    return arguments(place)


def _async(place: Place) -> dict[str, Any]:
    """Like `_sync`, for asyncio."""
    if place.kind == places.MEMORY:
        from quoit.client.memory_async import AsyncMemoryConnection

        return {"connection_class": AsyncMemoryConnection, "name": place.name, **NAMELESS}
    if place.kind == places.DIRECTORY:
        from quoit.client.directory import AsyncDirectoryConnection

        return {"connection_class": AsyncDirectoryConnection, "directory": place.name}
    from quoit.client.nodes import async_arguments

    # asyncio would import this during the first command, and a child that is forked then could hang. Python
    # refuses the import once the main thread has ended.
    with contextlib.suppress(RuntimeError):
        import concurrent.futures.thread  # noqa: F401

    return async_arguments(place)
