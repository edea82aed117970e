"""Where requests to the admin port wait for the disk.

A disk can hang for days, while callers give up and ask again. Their requests must use up neither the port's
connections, which health checks need, nor the event loop's threads, which also renew the certificates.
"""

import asyncio
from collections.abc import Callable
from typing import TypeVar

from aiohttp import web

from quoit.base import limits
from quoit.runtime.threads import started_thread

__all__ = ["READS", "WRITES", "DiskHangs", "DiskQueue"]

_T = TypeVar("_T")


class DiskHangs(Exception):
    """Too many requests wait for the disk already."""


class DiskQueue:
    """A thread, and the requests that wait for it.

    _waiting  their connections, each of which has one request at a time
    """

    def __init__(self, name: str) -> None:
        self._thread = started_thread(name)
        self._waiting: set[web.RequestHandler] = set()

    @property
    def abandoned(self) -> int:
        """How many of the waiting requests have lost their connections."""
        return sum(connection.transport is None for connection in self._waiting)

    async def run(
        self, request: web.Request, work: Callable[[], _T], *, may_refuse: bool = True
    ) -> _T:
        """The result of `work`. Raises DiskHangs, without running it, if the queue is full."""
        if may_refuse and len(self._waiting) >= limits.DISK_WAITS_MAX:
            raise DiskHangs
        self._waiting.add(request.protocol)
        try:
            return await asyncio.get_running_loop().run_in_executor(self._thread, work)
        finally:
            self._waiting.remove(request.protocol)


WRITES = web.AppKey("writes", DiskQueue)
READS = web.AppKey("reads", DiskQueue)
"""Reads have their own queue, because the kernel's cache may answer them while writes hang."""
