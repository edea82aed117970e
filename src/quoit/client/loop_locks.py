"""Lets an asyncio client be used in one event loop after another, as with a second `asyncio.run`."""

import asyncio
from typing import Literal

import redis.asyncio

__all__ = ["replace_locks"]


class _MovingLock(asyncio.Lock):
    """Belongs to the event loop of its holder. A plain lock stays with the first loop in which a task has
    waited for it, and raises RuntimeError in all later ones."""

    _loop: asyncio.AbstractEventLoop | None

    async def acquire(self) -> Literal[True]:
        if not (self.locked() or self._waiters):
            self._loop = asyncio._get_running_loop()
        return await super().acquire()


def replace_locks(client: redis.asyncio.Redis) -> None:
    """Give a new client locks that can move to another event loop."""
    client._single_conn_lock = _MovingLock()
    client._usage_lock = _MovingLock()  # Newer releases of redis-py take it in `async with`.
