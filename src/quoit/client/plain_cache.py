"""Keeps the reads of tasks and consumers out of redis-py's client-side cache.

A cached value can be older than a WATCH. Releases before 8.2 also keep the stream of changes for ever, and
some do so with a key that is named in bytes. The commands cannot be changed to avoid the cache, because a
subclass or wrapper of the client may need their usual form to rename keys. So the cache itself is told to
refuse them. quoit's own pools (caching.py) need this only for the offset at which a consumer begins.
"""

from collections.abc import Callable
from contextvars import ContextVar
from typing import Any

__all__ = ["uncached"]

_is_bypassed = ContextVar("is_cache_bypassed", default=False)


class _Filter:
    """Replaces `is_cachable` of one cache. Outside of `uncached`, it gives the cache's own answer."""

    def __init__(self, is_cachable: Callable[[Any], bool]) -> None:
        self._is_cachable = is_cachable

    def __call__(self, key: Any) -> bool:
        return not _is_bypassed.get() and self._is_cachable(key)


def uncached(client: Any, read: Callable[..., Any], /, *args: Any, **options: Any) -> Any:
    """Call `read`, and let the server answer what it sends through `client`, which may be a pipeline. Other
    threads go on using the cache."""
    pool = getattr(client, "connection_pool", None)
    cache: Any = getattr(pool, "cache", None)
    if not hasattr(cache, "is_cachable"):
        return read(*args, **options)
    if not isinstance(cache.is_cachable, _Filter):
        vars(cache)["is_cachable"] = _Filter(cache.is_cachable)  # The class may be frozen.
    was_bypassed = _is_bypassed.get()
    try:
        _is_bypassed.set(True)
        return read(*args, **options)
    finally:
        _is_bypassed.set(was_bypassed)
