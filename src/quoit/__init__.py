"""quoit: a Redis-compatible store that you can import.

    import quoit

    db = quoit.connect("memory:")                      # in the memory of this process, for tests
    db = quoit.connect("file:./data")                  # in a directory that the processes of a machine share
    db = quoit.connect("redis://host1,host2,host3")    # on a cluster, which survives the loss of any node

`db` is an ordinary `redis.Redis`. `connect_async` returns a `redis.asyncio.Redis` for the same addresses.
"""

from typing import TYPE_CHECKING, Any

from quoit.base.version import VERSION as __version__

if TYPE_CHECKING:
    import redis
    import redis.asyncio

    from quoit.client.changes import Change, changes
    from quoit.client.errors import ChangesGone, OutcomeUnknown
    from quoit.client.once import once

__all__ = [
    "Change", "ChangesGone", "OutcomeUnknown", "__version__", "changes", "connect", "connect_async", "once",
]  # fmt: skip

_LAZY = {
    "Change": "changes", "ChangesGone": "errors", "OutcomeUnknown": "errors", "changes": "changes",
    "once": "once",
}  # fmt: skip
"""Name -> its module in quoit.client. They need redis-py, which is slow to import."""


def connect(url: str, **options: Any) -> "redis.Redis":
    """Return a client for the store at `url`: `memory:`, `file:DIRECTORY` or
    `redis://HOST[:PORT][,HOST...]`. It connects when it runs its first command.

    If a node dies, the client goes on with another one, and each write takes effect exactly once. With
    `?wait=SECONDS` at the end of `url`, every command has ended after this time. With `?max_age=SECONDS`,
    the first node answers reads from its own data, which may be so old.

    `options` are those of `redis.Redis`, such as `decode_responses=True`. Raises ValueError if `url` has none
    of these forms."""
    from quoit.client.pool import Pool

    return Pool.client(url, **options)


def connect_async(url: str, **options: Any) -> "redis.asyncio.Redis":
    """Like `connect`, for asyncio."""
    from quoit.client.pool import AsyncPool

    return AsyncPool.client(url, **options)


def __getattr__(name: str) -> Any:
    from importlib import import_module

    if name == "sql":
        return import_module("quoit.sql")
    if name in _LAZY:
        return getattr(import_module(f"quoit.client.{_LAZY[name]}"), name)
    raise AttributeError(f"module 'quoit' has no attribute {name!r}")
