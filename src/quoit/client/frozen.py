"""Moves asyncio subscribers away from a frozen node, whose system still answers TCP's probes.

A subscriber misses messages while it moves, so a command's time-out only starts a check. The check uses
connections of its own. Subscribers move if their node is silent twice while another node answers. A node that
was frozen for so long closes their connections anyway when it goes on.
"""

import asyncio
from typing import Any
from weakref import WeakValueDictionary

from quoit.client.rule import has_subscriber

__all__ = ["Check", "register", "suspect"]

_STEPS = 20
_STEP_S = 0.25
"""A probe waits in steps, so that a blocked event loop cannot use up its time."""
_listeners: WeakValueDictionary[int, Any] = WeakValueDictionary()
"""The connections of all clients that have ever listened, by their ids."""


def register(connection: Any) -> None:
    """Remember a connection that has begun to listen, if it has another node to go to."""
    # A simulated cluster has no sockets to probe.
    if type(connection._reader) is asyncio.StreamReader and len(set(connection.hosts)) > 1:
        _listeners[id(connection)] = connection


def suspect(host: tuple[str, int]) -> None:
    """Start a check for each pool that has subscribers on `host` in this event loop."""
    checks: dict[object, Check] = {}
    for reference in _listeners.valuerefs():
        one = reference()
        if one is None or one.check is not None or (one.host, one.port) != host:
            continue
        if one.is_connected and not one._is_foreign() and has_subscriber(one):
            if one.hosts not in checks:
                tls = one.tls_for_probes()
                checks[one.hosts] = Check(
                    host, [other for other in one.hosts if other != host], tls
                )
            one.check = checks[one.hosts]
            one.check.listeners.add(one)


class Check:
    """A task that probes a node until it answers or its listeners have left.

    listeners  the open connections whose `check` this is
    """

    def __init__(self, host: tuple[str, int], others: list[tuple[str, int]], tls: Any) -> None:
        self.listeners: set[Any] = set()
        self._host, self._others, self._tls = host, others, tls
        self._task = asyncio.create_task(self._run())
        self._task.add_done_callback(self._ended)

    def remove(self, listener: Any) -> None:
        """Stop checking for a connection that is being closed."""
        listener.check = None
        self.listeners.discard(listener)
        if not self.listeners and self._task.get_loop() is asyncio._get_running_loop():
            self._task.cancel()

    def _ended(self, task: object) -> None:
        for one in list(self.listeners):
            self.remove(one)

    async def _run(self) -> None:
        await asyncio.sleep(0)  # An eager task begins before the check has got its listeners.
        while self.listeners:
            heard = {one: one.messages for one in list(self.listeners)}
            if await self._probe(self._host) is not None:
                return
            if not await self._has_alternative():
                continue
            # The network may just have come back.
            if await self._probe(self._host) is not None:
                return
            for one in list(self.listeners):
                # A health check on a broken connection would discard the unread messages.
                if one.is_connected and (
                    one.messages != heard[one] or one.has_backlog or one._reader._buffer
                ):
                    continue
                self.remove(one)
                one.abort()

    async def _has_alternative(self) -> bool:
        for host in self._others:
            if await self._probe(host):
                return True
        return False

    async def _probe(self, host: tuple[str, int]) -> bool | None:
        """Whether `host` answers or refuses, or None if it is silent."""
        ping = asyncio.create_task(_answers(host, self._tls))
        try:
            for _ in range(_STEPS):
                await asyncio.wait([ping], timeout=_STEP_S)
                if ping.done():
                    return ping.result()
            return None
        finally:
            if not ping.get_loop().is_closed():
                ping.cancel()


async def _answers(host: tuple[str, int], tls: Any) -> bool:
    """Whether `host` answers a QUIT, which needs no login. A CLIENT PAUSE would hold a PING."""
    loop = asyncio.get_running_loop()
    try:
        reader, writer = await asyncio.open_connection(*host, ssl=tls)
        try:
            writer.write(b"*1\r\n$4\r\nQUIT\r\n")
            answer = await reader.read(1)
            # uvloop may log an error if a TLS connection is aborted directly after a read.
            writer.close()
            return bool(answer)
        finally:
            # The garbage collector also ends the tasks of a closed loop, and those of a parent process.
            if loop is asyncio._get_running_loop() and not writer.is_closing():
                writer.transport.abort()
    except (OSError, UnicodeError):  # A malformed host name causes the second one.
        return False
