"""Makes the connections of redis-py's client-side cache follow the rules of quoit's connections.

With a cache, redis-py wraps each connection in a proxy, and its clients see only that proxy. Import this
module only if there is a cache, because redis-py 5.0 has none.
"""

from typing import Any

from redis.connection import CacheProxyConnection

from quoit.client.versions import NEWS, cache_options

__all__ = ["Caching"]


class Caching(CacheProxyConnection):
    """redis-py's proxy for one of quoit's connections.

    _cached_db  the database whose values the cache contains
    """

    _conn: Any
    _cached_db: Any

    @classmethod
    def adopt(cls, proxy: Any, lock: Any) -> None:
        """Turn a new proxy into one of this class. `lock` is that of its pool."""
        # redis-py's pool has no option for the class.
        proxy.__class__ = cls
        # All connections share the cache, but redis-py gives each of them a lock of its own. A second
        # common lock could be taken in another order than the pool's.
        proxy._cache_lock = lock
        proxy._cached_db = proxy._conn.db
        proxy._conn.serve_cache()

    @property
    def retry(self) -> Any:
        """The policy of the connection. redis-py's proxy keeps its own, so the connection would neither learn
        that a command begins nor convert a new policy to one that repeats no write."""
        return self._conn.retry

    @retry.setter
    def retry(self, policy: Any) -> None:
        self._conn.retry = policy

    def send_command(self, *args: Any, **options: Any) -> None:
        """Send a command, unless the cache may answer it.

        After WATCH, a cached value could be older than the WATCH, and EXEC would overwrite a newer one. After
        MULTI, the cache would keep QUEUED as the value. It also knows nothing of SELECT."""
        keys = options.get("keys")
        if isinstance(keys, (str, bytes)):
            # The cache would take each letter for a key, and miss the changes. This concerns ZREVRANGE.
            options["keys"] = [keys]
        # The cache raises ValueError for a read whose keys redis-py does not name, such as ZRANK.
        lacks_keys = keys is None and self._cache.config.is_allowed_to_cache(args[0])
        if self._conn.is_plain(self._cached_db) and not lacks_keys:
            self._conn.pass_time()
            super().send_command(*args, **cache_options(args, options))
        else:
            self._current_command_cache_key = None
            self._conn.send_command(*args, **options)

    def send_packed_command(self, command: Any, check_health: bool = True) -> None:
        # Older releases remember a read that has failed, and take its value for a reply to this pipeline.
        self._current_command_cache_key = None
        super().send_packed_command(command, check_health)

    def _on_invalidation_callback(self, data: Any) -> Any:
        # redis-py raises KeyError if a message names two keys of the same reply, such as that to an MGET.
        kind, keys = data
        for part in [None] if keys is None else [[key] for key in keys]:
            super()._on_invalidation_callback([kind, part])
        return NEWS
