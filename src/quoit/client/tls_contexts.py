"""Lets the asyncio connections of a pool share their TLS context when they open together.

redis-py up to 8.1 reads all certificates of the system for each connection, and the event loop stands still
meanwhile. With a hundred tasks, that takes longer than their logins may.
"""

from typing import Any
from weakref import WeakKeyDictionary

from redis.asyncio.connection import RedisSSLContext

from quoit.client.clock import real_s

__all__ = ["load"]

_SHARED_S = 10.0
"""After this time, a new connection sees changes of the system's certificates and in `ssl_ca_path`."""

_latest: WeakKeyDictionary[object, tuple[list[Any], float, Any]] = WeakKeyDictionary()
"""Pool -> what its latest context was made from, until when it is shared, and the context."""


def load(tls: RedisSSLContext, pool: object, files: list[tuple[int, int, int]] | None) -> None:
    """Give `tls` its context, unless it has one. `files` identifies the versions of the certificate files.
    Raises OSError if these cannot be used."""
    if type(tls) is not RedisSSLContext or tls.context:
        tls.get()
        return
    wanted = [files, *[getattr(tls, name, None) for name in tls.__slots__]]
    source, until_s, context = _latest.get(pool, ([], 0.0, None))
    if source == wanted and real_s() < until_s:
        tls.context = context
    else:
        _latest[pool] = wanted, real_s() + _SHARED_S, tls.get()
