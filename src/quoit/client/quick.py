"""A connection pool that is faster for stores in memory, and that survives forks and exceptions.

For every command, redis-py's pool counts its connections for OpenTelemetry and checks for expired
credentials. A store in memory needs neither, and together they take a quarter of the time of a GET.

redis-py's pool has two defects that concern all stores. In a child process it can wait for ever for a lock
that a thread of the parent held. And it loses a connection whenever an exception comes at a bad moment, until
it refuses to make new ones.
"""

import gc
import os
from typing import Any
from weakref import ref

from quoit.client.errors import explaining_options
from quoit.client.locks import NEEDS_GUARD, PoolLock, reentrant_lock
from quoit.client.selection import inherit_db
from quoit.client.versions import PoolBase, locking_entries

__all__ = ["QuickPool", "forget_lost"]

_process_id = os.getpid()
"""The number of this process. Asking the system each time takes longer."""


def _forked() -> None:
    global _process_id
    _process_id = os.getpid()


os.register_at_fork(after_in_child=_forked)


def forget_lost(used: set[Any]) -> None:
    """Remove the connections that nobody but the pool refers to."""
    # The list is complete before a finalizer can release a connection.
    references = [ref(connection) for connection in list(used)]
    used.clear()
    used.update(filter(None, [reference() for reference in references]))


class QuickPool(PoolBase):
    """redis-py's pool, with a short path for connections that have the method `is_ready`.

    quick  whether the short path can be used: the connections have that method, and redis-py's client-side
           cache is off
    """

    quick = False
    if NEEDS_GUARD:
        _lock: Any = PoolLock()

    def __init__(self, *args: Any, **options: Any) -> None:
        super().__init__(*args, **options)
        self.quick = self.cache is None and hasattr(self.connection_class, "is_ready")
        self._replace_locks(options)

    def _replace_locks(self, options: dict[str, Any]) -> None:
        """Replace the locks of what the pool has created. What the program has passed may be in use."""
        if options.get("event_dispatcher") is None:
            # In redis-py 7, this lock is not reentrant, and a signal handler or a finalizer can release a
            # connection while its thread releases another one.
            events: Any = self._event_dispatcher
            events._lock = reentrant_lock()
        is_own = options.get("cache") is None and options.get("cache_factory") is None
        if NEEDS_GUARD and is_own and (entries := locking_entries(self.cache)) is not None:
            entries._lock = reentrant_lock()

    def reset(self) -> None:
        """Forget all connections. redis-py calls this before it uses the pool in a child process."""
        # uWSGI forks without calling the functions of os.register_at_fork.
        if hasattr(self, "pid") and self.pid != os.getpid():
            # Another thread of the parent may have held these locks, and it does not exist here.
            self._lock = reentrant_lock()
            events: Any = self._event_dispatcher
            events._lock = reentrant_lock()
            if (entries := locking_entries(self.cache)) is not None:
                entries._lock = reentrant_lock()
        if (cache := getattr(self, "cache", None)) is not None:
            # Only the connections that are forgotten here hear of changes of its values.
            cache.flush()
        super().reset()

    def make_connection(self) -> Any:
        """Create a connection. redis-py holds the lock."""
        if self._created_connections >= self.max_connections:
            self._find_lost()
        with explaining_options():
            made: Any = super().make_connection()
        if self.cache is not None:
            from quoit.client.caching import Caching

            Caching.adopt(made, self)
        return made

    def _find_lost(self) -> None:
        """Stop counting the connections that nobody will release. redis-py loses one when a signal handler
        raises an exception just after the pool has handed it out."""
        if self._forget_lost():
            return
        # An exception that refers to itself can keep the connection. Such garbage is young. A full collection
        # can take a second, and every caller that finds the pool exhausted would wait for one.
        gc.collect(1)
        self._forget_lost()

    def _forget_lost(self) -> bool:
        """Forget the connections that were freed. Returns whether there is room for another one."""
        forget_lost(self._in_use_connections)
        self._created_connections = len(self._available_connections) + len(self._in_use_connections)
        return self._created_connections < self.max_connections

    def get_connection(self, command_name: Any = None, *keys: Any, **options: Any) -> Any:
        """Take a connection that is ready for a command."""
        # After a fork, `reset` must first replace the lock.
        if self.quick and self.pid == _process_id:
            with self._lock:
                idle = self._available_connections
                if idle:
                    # A finalizer may use the pool at any moment, so take the connection before looking at it.
                    connection = idle.pop()
                    if connection.is_ready():
                        self._in_use_connections.add(connection)
                        return connection
                    idle.append(connection)
        if self.cache is not None:
            self._pass_over_reader()
        return super().get_connection()

    def _pass_over_reader(self) -> None:
        """Keep a signal handler or a finalizer from getting the connection whose news its thread is reading.
        Both would use one buffer, so a later command could get a copy of the handler's reply."""
        lock: Any = self._lock
        idle: list[Any] = self._available_connections
        if lock._is_owned() and idle and idle[-1]._conn.reads_news:
            idle.append(idle.pop(-2) if len(idle) > 1 else self.make_connection())

    def without_cache(self, proxy: Any) -> Any:
        """Close a connection of the cache that is in use, and return a plain one in its place."""
        proxy.disconnect()
        plain = self.connection_class(**self.connection_kwargs)
        inherit_db(plain, proxy._conn)
        plain.is_spent = True
        with self._lock:
            self._in_use_connections.discard(proxy)
            self._in_use_connections.add(plain)
        return plain

    def _successor(self, spent: Any) -> Any:
        """A new connection that is in use instead of `spent`, or `spent` if that is not in use."""
        self._checkpid()
        with self._lock:
            if spent not in self._in_use_connections:
                return spent
            self._in_use_connections.remove(spent)
            self._created_connections -= 1
            made = self.make_connection()
            inherit_db(getattr(made, "_conn", made), getattr(spent, "_conn", spent))
            self._in_use_connections.add(made)
            return made

    def release(self, connection: Any) -> None:
        """Put a connection back after its command."""
        if getattr(connection, "is_spent", False):
            connection = self._successor(connection)
        if self.quick and self.pid == _process_id:
            with self._lock:
                if connection in self._in_use_connections and not connection.should_reconnect():
                    self._in_use_connections.remove(connection)
                    self._available_connections.append(connection)
                    return
        if getattr(connection, "was_subscriber", False):
            # Before redis-py 8.2, its listener hears of later subscriptions only on the same connection.
            connection.was_subscriber = False
        elif getattr(getattr(connection, "_conn", connection), "is_failing", False):
            # A pipeline that loses its WATCH releases the connection from inside the retry policy. When that
            # ends, it would forget that the write of the next thread is in doubt.
            connection = self._successor(connection)
        super().release(connection)
