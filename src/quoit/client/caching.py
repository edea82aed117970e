"""Makes the connections of redis-py's client-side cache follow the rules of quoit's connections.

With a cache, redis-py wraps each connection in a proxy, and its clients see only that proxy. Import this
module only if there is a cache, because redis-py 5.0 has none.
"""

import contextlib
import copy
import os
from typing import Any
from weakref import ref

import redis.connection
from redis.cache import CacheEntryStatus, CacheKey, DefaultCache
from redis.connection import CacheProxyConnection

from quoit.client.interrupts import raise_own
from quoit.client.locks import call_releasing
from quoit.client.news import NEWS
from quoit.client.versions import (
    cache_can_return,
    cache_options,
    cache_words,
    locking_entries,
    subscriber_behind,
)

__all__ = ["Caching"]

_IMMUTABLE = frozenset({bytes, str, int, float, bool, type(None)})
_NO_HIT = getattr(redis.connection, "_NO_PENDING_HIT", None)


def _copied(reply: Any) -> Any:
    """A deep copy of a reply. `deepcopy` alone would double the time of a large read."""
    kind = type(reply)
    if kind is list:
        return [part if type(part) in _IMMUTABLE else _copied(part) for part in reply]
    if kind is dict:
        return {
            name: part if type(part) in _IMMUTABLE else _copied(part)
            for name, part in reply.items()
        }
    return reply if kind in _IMMUTABLE else copy.deepcopy(reply)


def _can_follow(words: tuple[Any, ...], keys: tuple[Any, ...], encoder: Any) -> bool:
    """Whether the cache can look a command up by its `words`, and would recognize its `keys` in an
    invalidation. The cache assumes that all text is UTF-8, even if `encoder` has decoded it differently."""
    try:
        hash((words, keys))
        for key in keys:
            sent = key.encode() if isinstance(key, str) else key
            if isinstance(heard := encoder.decode(sent), str) and heard.encode() != sent:
                return False
    except (TypeError, ValueError) as error:
        raise_own(error)
        return False
    return True


class _View:
    """The shared cache as one connection sees it. redis-py sets an entry before it sends a read, and puts the
    reply into whichever entry it finds later. If the key has changed meanwhile, that can be the entry of
    another connection, which has the newer value and will get no further news.

    is_reading  whether the present command has set an entry. It then sees no entries of other connections
    may_keep    whether the cache would learn that the reply to the present command is out of date
    """

    def __init__(self, cache: Any, connection: Any) -> None:
        self.cache = cache
        self.connection = connection
        self.is_reading = self.may_keep = False

    def __getattr__(self, name: str) -> Any:
        return getattr(self.cache, name)

    def flush(self) -> Any:
        """Give redis-py's own cache a new map instead of clearing the old one. A signal handler that closes
        the client may have interrupted a search in that OrderedDict, and Python would then crash."""
        count = self.replace_map()
        return self.cache.flush() if count is None else count

    def replace_map(self) -> int | None:
        """Give redis-py's own cache an empty map, and return the size of the old one. Returns None, and does
        nothing, for a cache of another class."""
        # The pool may have wrapped the cache in a proxy.
        for cache in (self.cache, getattr(self.cache, "_cache", None)):
            if type(cache) is DefaultCache:
                old: Any = cache._cache
                new = type(old)()
                if hasattr(old, "_lock"):
                    new._lock = old._lock
                cache._cache = new
                return len(old)
        return None

    def is_cachable(self, key: Any) -> bool:
        # Before 8.2, redis-py raises ValueError for a read whose keys it does not name, such as ZRANK.
        return self.may_keep and bool(self.cache.is_cachable(key))

    def get(self, key: Any) -> Any:
        try:
            entry = self.cache.get(key)
        except (KeyError, ValueError) as error:
            raise_own(error)
            # An exception of the program has removed the entry from the cache's order, but not from its map.
            # Or a signal handler has just emptied the cache.
            self.cache.flush()
            return None
        if self.is_reading and entry is not None and entry.connection_ref is not self.connection:
            return None
        return entry

    def set(self, entry: Any) -> Any:
        if entry.cache_key is None:
            # A signal handler's command on this connection has made redis-py forget the present read.
            return False
        if entry.status is CacheEntryStatus.IN_PROGRESS:
            self.is_reading = True
        elif not cache_can_return(entry.cache_value):
            self.cache.delete_by_cache_keys([entry.cache_key])
            return False
        else:
            # The program gets the same object, and may change it.
            entry.cache_value = _copied(entry.cache_value)
        lock = getattr(locking_entries(self.cache), "_lock", None)
        try:
            return call_releasing(lock, self.cache.set, entry)
        except (KeyError, ValueError) as error:
            raise_own(error)
            # A signal handler has just emptied the cache.
            self.cache.flush()
            return False


class _NewsHandler:
    """What the parser calls with news. redis-py gives it a method of the proxy, which then refers to itself.
    The pool would never find that an exception has lost such a proxy (quick.py)."""

    def __init__(self, proxy: "Caching", cache: Any, lock: Any) -> None:
        self._proxy, self._cache, self.lock = ref(proxy), cache, lock

    @property
    def __self__(self) -> "Caching | None":
        """The proxy, as for a method, or None if it is gone."""
        return self._proxy()

    def __call__(self, data: Any) -> Any:
        if (proxy := self._proxy()) is not None:
            proxy.invalidate(data)
        else:
            # The cache's entries keep the connection that has read them, even without its proxy.
            with self.lock:
                self._cache.flush()
        return NEWS


class Caching(CacheProxyConnection):
    """redis-py's proxy for one of quoit's connections.

    _cached_db  the database whose values the cache contains
    _awaits_ok  whether the reply to a CLIENT CACHING comes before that to the present command
    _commands   how many commands and pipelines have begun
    _pool       a weak reference to its pool
    _lock_pid   the process in which `_cache_lock` is the pool's lock
    """

    _conn: Any
    _cache: Any
    _cached_db: Any
    _pool: Any
    _lock_pid: int
    _awaits_ok = False
    _commands = 0

    @classmethod
    def adopt(cls, proxy: Any, pool: Any) -> None:
        """Turn a new proxy of `pool` into one of this class."""
        lock = pool._lock
        # redis-py's pool has no option for the class.
        proxy.__class__ = cls
        # All connections share the cache, but redis-py gives each of them a lock of its own. A second
        # common lock could be taken in another order than the pool's.
        proxy._cache_lock = lock
        proxy._pool, proxy._lock_pid = ref(pool), os.getpid()
        proxy._cache = _View(proxy._cache, proxy._conn)
        proxy._cached_db = proxy._conn.db
        proxy.encoder = proxy._conn.encoder  # A monitor needs it.
        proxy.retry_on_error = proxy._conn.retry_on_error  # redis-py 5 reads it after a failure.
        proxy._on_invalidation_callback = _NewsHandler(proxy, proxy._cache.cache, lock)
        proxy._conn.serve_cache(lock)

    @property
    def retry(self) -> Any:
        """The policy of the connection. redis-py's proxy keeps its own, so the connection would neither learn
        that a command begins nor convert a new policy to one that repeats no write."""
        return self._conn.retry

    @retry.setter
    def retry(self, policy: Any) -> None:
        self._conn.retry = policy

    @property
    def _pending_caching_reply(self) -> bool:
        """redis-py 8.2 clears this before it closes the connection, so a thread that reads just then would
        take the OK for its value. Here, only reading the OK or beginning another command clears it."""
        return self._awaits_ok

    @_pending_caching_reply.setter
    def _pending_caching_reply(self, is_pending: bool) -> None:
        if is_pending:
            self._awaits_ok = True

    def _read_caching_reply(self, **options: Any) -> None:
        self._awaits_ok = False
        try:
            self._conn.reads_ok = True
            super()._read_caching_reply(**options)
        finally:
            self._conn.reads_ok = False

    def register_connect_callback(self, callback: Any) -> None:
        """A PubSub calls this when it has taken the connection, and gets a plain one instead. The proxy lacks
        what it needs, and would discard its messages while looking for news."""
        if (owner := subscriber_behind(callback)) is None:
            super().register_connect_callback(callback)
        else:
            owner.connection = owner.connection_pool.without_cache(self)
            owner.connection.register_connect_callback(callback)

    def _begin_command(self) -> None:
        """A command or a pipeline begins. If this thread has the lock already, a signal handler or a
        finalizer may have interrupted a change of the cache. That change goes on in the old map, where it
        could otherwise remove a new entry from the index, so that no news would ever find it."""
        self._awaits_ok = False
        self._conn.reads_ok = False
        self._commands += 1
        self._conn.note_command()
        self._follow_fork()
        lock: Any = self._cache_lock
        if lock._is_owned():
            self._cache.replace_map()

    def _follow_fork(self) -> None:
        """Take over the lock that the pool has in this child process. A client with a single connection keeps
        its proxy, which would otherwise use the cache at the same time as the pool's new connections.
        So does a monitor. A thread of the parent may also have held the old lock during the fork."""
        if self._lock_pid == os.getpid():
            return
        if (pool := self._pool()) is not None:
            pool._checkpid()
            handler: Any = self._on_invalidation_callback
            self._cache_lock = self._pool_lock = self._conn._cache_lock = handler.lock = pool._lock
        self._lock_pid = os.getpid()

    def send_command(self, *args: Any, **options: Any) -> None:
        """Send a command, unless the cache may answer it.

        After WATCH, a cached value could be older than the WATCH, and EXEC would overwrite a newer one. After
        MULTI, the cache would keep QUEUED as the value. It also knows nothing of SELECT."""
        self._begin_command()
        self._cache.is_reading = False
        if args[0] == "MONITOR":
            # Whoever uses a value that this connection has read looks here for news, and would take lines.
            self._conn.forget_cached()
        keys = options.get("keys")
        if isinstance(keys, (str, bytes, memoryview, int, float)):
            # The cache would take each letter for a key, and miss the changes. This concerns ZREVRANGE.
            options["keys"] = [keys]
        # XREAD with `$` or `+` depends on when it is sent, and no news come for the change feed.
        self._cache.may_keep = keys is not None and args[0] != "XREAD"
        if self._conn.is_plain(self._cached_db):
            self._conn.pass_time()
            if self._cache.is_cachable(CacheKey(command=args[0], redis_keys=())):
                options["keys"] = keys = tuple(options["keys"])
                if _can_follow(args, keys, self._conn.encoder):
                    args = cache_words(args)
                    self._send_read(args, cache_options(args, options))
                    return
            self._process_pending_invalidations()
        # redis-py would hold the pool's lock while it logs in and sends, so all threads would wait. In
        # memory, this thread could wait for one in the store, where a finalizer needs that lock.
        self._current_command_cache_key = None
        # Since 8.2, an interrupted read may have put a cached value aside for the next reply.
        self._pending_cache_hit: Any = _NO_HIT
        self._conn.send_command(*args, **options)

    def _send_read(self, words: tuple[Any, ...], options: dict[str, Any]) -> None:
        """Let redis-py answer a read from the cache, or send it. It remembers the read even if that fails.
        A command that a signal handler has interrupted would then send the handler's read (`unsent` in
        news.py), and return its value."""
        try:
            super().send_command(*words, **options)
        except BaseException:
            self._current_command_cache_key = None
            raise

    def read_response(self, *args: Any, **options: Any) -> Any:
        """Forget a read that fails, as in `_send_read`. redis-py does so by itself since 8.2."""
        self._follow_fork()
        commands = self._commands
        try:
            return super().read_response(*args, **options)
        except BaseException:
            self._current_command_cache_key = None
            raise
        finally:
            if self._commands != commands:
                # A signal handler has used this connection, and may have read the news about the reply before
                # the cache kept it.
                self._conn.forget_cached()

    def disconnect(self, *args: Any, **options: Any) -> None:
        self._follow_fork()
        super().disconnect(*args, **options)

    def send_packed_command(self, command: Any, check_health: bool = True) -> None:
        self._begin_command()
        # Older releases remember a read that has failed, and take its value for a reply to this pipeline.
        self._current_command_cache_key = None
        super().send_packed_command(command, check_health)

    def can_read(self, timeout: float = 0) -> bool:
        """The pool asks this, and with TLS that may read. A subscriber waits without the lock."""
        self._follow_fork()
        with contextlib.nullcontext() if timeout else self._cache_lock:
            return super().can_read(timeout)

    def _process_pending_invalidations(self) -> None:
        # Other threads read this connection's news while they hold the lock. Two readers would share one
        # buffer, in which a message could overwrite an earlier one.
        with self._cache_lock:
            super()._process_pending_invalidations()

    def _drain_invalidations(self, conn: Any) -> None:
        """Read the news of `conn`, which may be idle in the pool. redis-py calls this since 8.2."""
        try:
            conn.reads_news = True
            super()._drain_invalidations(conn)
        finally:
            conn.reads_news = False

    def invalidate(self, data: Any) -> None:
        """Remove the entries that a message names."""
        # The connection also empties the cache when it opens, which may be its first act in a child.
        self._follow_fork()
        # redis-py raises KeyError if a message names two keys of the same reply, such as that to an MGET.
        kind, keys = data
        for part in [None] if keys is None else [[key] for key in keys]:
            try:
                super()._on_invalidation_callback([kind, part])
            except (KeyError, UnicodeError):
                # An exception of the program has left a key in the cache's index without its entry, or
                # redis-py has taken a binary key for UTF-8.
                super()._on_invalidation_callback([kind, None])
