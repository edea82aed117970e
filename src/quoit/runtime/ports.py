"""Accepts the connections to a port.

uvloop's own servers accept one connection in each pass of the event loop. A pass of a busy node takes some
tens of milliseconds, so when hundreds of clients connect at once, the last one would wait for many seconds.
"""

import asyncio
import errno
import select
import socket
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from quoit.runtime.descriptors import others_possible, shortened

__all__ = ["EARLY_BACKLOG", "Port", "Refused", "Sockets", "bind", "listen"]

Sockets = dict[int, list[socket.socket]]
"""Port -> the sockets that already listen on it, one for each address of the host."""
Factory = Callable[[], asyncio.BaseProtocol]

EARLY_BACKLOG = 128
"""The backlog from `bind` until a Port takes over. The kernel keeps these connections if it shrinks then."""
_STARTING_MAX = 256
"""So many connections are set up at the same time, so that heartbeats do not wait for thousands of them."""
_PAUSE_S = 0.1
"""How long to accept nothing if the process has run out of descriptors or memory."""
_NO_IPV6 = (errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT)


class Refused(asyncio.Protocol):
    """A connection that is closed at once."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        """Close it."""
        transport.close()


class _Arrival(asyncio.Protocol):
    """Hands a new TCP connection to its protocol, with a transport that knows the client's address.

    The event loop asks the kernel for that address, which refuses once the client has reset the connection.
    What the client has sent before still runs, so the audit log needs the address that `accept` has given.
    """

    __slots__ = ("_address", "_protocol")

    def __init__(self, factory: Factory, address: object) -> None:
        self._protocol = factory()
        self._address = address

    def connection_made(self, transport: Any) -> None:
        transport.set_protocol(self._protocol)
        peer = None
        with suppress(ValueError):  # uvloop raises this for a socket that it has closed.
            peer = transport.get_extra_info("peername")
        if not peer:
            transport = _Addressed(transport, self._address)
        self._protocol.connection_made(transport)


class _Addressed:
    """A transport with the address that it lacks."""

    __slots__ = ("_address", "_transport")

    def __init__(self, transport: asyncio.Transport, address: object) -> None:
        self._transport = transport
        self._address = address

    def get_extra_info(self, name: str, default: object = None) -> object:
        if name == "peername":
            return self._address
        return self._transport.get_extra_info(name, default)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._transport, name)


class Port:
    """Gives each connection to the listening `sockets` a protocol object from `factory`. It owns the sockets.

    _starting  the tasks that set up accepted connections; Invariant: no more than `_at_once`
    _at_once   a part of the backlog. A port with TLS lets only half as many connections as the backlog be
               silent, and a connection is silent until the event loop has read from it
    """

    def __init__(self, factory: Factory, sockets: Sequence[socket.socket], backlog: int) -> None:
        self.sockets = list(sockets)
        self._factory = factory
        self.backlog = backlog
        self._at_once = max(1, min(backlog // 4, _STARTING_MAX))
        self._loop = asyncio.get_running_loop()
        self._starting: set[asyncio.Task[None]] = set()
        for listening in self.sockets:
            listening.setblocking(False)
            listening.listen(backlog)
            self._watch(listening)

    def _watch(self, listening: socket.socket) -> None:
        if listening in self.sockets:
            self._loop.add_reader(listening.fileno(), self._accept, listening)

    def _accept(self, listening: socket.socket) -> None:
        for _ in range(self._at_once - len(self._starting)):
            try:
                connection, address = listening.accept()
            except BlockingIOError:
                return
            except ConnectionAbortedError:
                continue
            except OSError:
                self._loop.remove_reader(listening.fileno())
                self._loop.call_later(_PAUSE_S, self._watch, listening)
                return
            task = self._loop.create_task(self._start(connection, address))
            self._starting.add(task)
            task.add_done_callback(self._starting.discard)

    async def _start(self, connection: socket.socket, address: object) -> None:
        factory = self._factory
        try:
            connection.setblocking(False)
            if connection.family != socket.AF_UNIX:
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                factory = partial(_Arrival, factory, address)
            await self._loop.connect_accepted_socket(factory, connection)
        except OSError:
            connection.close()  # The other side has gone already.

    def has_waiting(self) -> bool:
        """Whether the kernel has made connections that this process has not accepted yet."""
        poll = select.poll()
        for listening in self.sockets:
            poll.register(listening, select.POLLIN)
        return bool(poll.poll(0))

    def refuse_waiting(self) -> None:
        """Close all connections that the kernel has made and this process has not accepted yet."""
        for listening in self.sockets:
            # The kernel keeps one more than the backlog. New ones may come as fast as these are closed.
            for _ in range(max(self.backlog, EARLY_BACKLOG) + 1):
                try:
                    with suppress(ConnectionAbortedError):
                        listening.accept()[0].close()
                except OSError:
                    break

    def close(self) -> None:
        """Accept no further connections, and release the port."""
        sockets, self.sockets = self.sockets, []
        for listening in sockets:
            self._loop.remove_reader(listening.fileno())
            listening.close()


def listen(factory: Factory, host: str, port: int, sockets: Sockets, backlog: int = 0) -> Port:
    """Accept connections to `host:port`. Uses the port's `sockets` if it is already open. `backlog` is larger
    than usual for a port to which many clients connect at once. Raises OSError if the port is in use."""
    opened = sockets[port] if port in sockets else bind(host, port)
    return Port(factory, opened, shortened(backlog) if backlog else others_possible())


def bind(host: str, port: int) -> list[socket.socket]:
    """A listening socket for each address of `host`. If it has addresses of both families, IPv6 may be turned
    off on this machine. Raises OSError or OverflowError, and then none is open."""
    found = socket.getaddrinfo(host or None, port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
    has_ipv4 = any(info[0] == socket.AF_INET for info in found)
    opened: list[socket.socket] = []
    try:
        for family, address in dict.fromkeys((info[0], info[4]) for info in found):
            try:
                opened.append(socket.create_server(address, family=family, backlog=EARLY_BACKLOG))
            except OSError as error:
                if not (family == socket.AF_INET6 and has_ipv4 and error.errno in _NO_IPV6):
                    raise
    except BaseException:
        for one in opened:
            one.close()
        raise
    return opened
