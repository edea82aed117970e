"""Looks up the addresses of a peer's host name, and depends on the name server as little as possible.

A lookup can take many seconds, and nobody can cancel it. So each peer has a thread of its own for one lookup
at a time, and a name that nobody knows does not delay the others. Meanwhile, the node uses the last known
addresses.
"""

import asyncio
import ipaddress
import re
import socket
import threading
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

__all__ = ["Names", "Resolver", "look_up", "own_names"]

Resolver = Callable[[str], list[str]]
"""Returns the numeric addresses of a host, or raises OSError. It may take long."""

_FIRST_S = 3.0
_AGAIN_S = 0.05
_OWN_NAMES_MAX = 100
_FAILURES_MAX = 3
"""After so many failed handshakes in a row, an address comes last. A peer without TLS needs two attempts."""


def look_up(host: str) -> list[str]:
    """Ask the system for the addresses of `host`."""
    found = socket.getaddrinfo(host, None, type=socket.SOCK_STREAM)
    numeric = socket.NI_NUMERICHOST | socket.NI_NUMERICSERV
    return list(dict.fromkeys(socket.getnameinfo(info[4], numeric)[0] for info in found))


def own_names() -> list[str]:
    """The names and addresses of this machine, as far as it knows them without a name server."""
    found = [socket.gethostname(), "localhost", "127.0.0.1", "::1"]
    with suppress(OSError):
        found += re.findall(r"(\S+)\s+/32 host LOCAL", Path("/proc/net/fib_trie").read_text())
    with suppress(OSError):
        # Each line ends with the name of an interface, which need not be valid text.
        lines = Path("/proc/net/if_inet6").read_bytes().splitlines()
        addresses = (ipaddress.IPv6Address(int(line[:32], 16)) for line in lines)
        found += [str(one) for one in addresses if not one.is_link_local]
    return list(dict.fromkeys(found))[:_OWN_NAMES_MAX]


class Names:
    """The addresses of one peer.

    _host     the name that was looked up last
    _known    its addresses, the one that worked last first
    _running  the end of the lookup that is under way, if any
    _failures  how many handshakes have failed in a row at the first address
    """

    def __init__(self, resolve: Resolver) -> None:
        self._resolve = resolve
        self._host = ""
        self._known: list[str] = []
        self._running: asyncio.Future[None] | None = None
        self._failures = 0

    async def find(self, host: str) -> list[str]:
        """The addresses of `host`. If a lookup takes long, these are the last known ones, if any."""
        if _is_numeric(host):
            return [host]
        if host != self._host:
            self._host, self._known, self._running = host, [], None
        if self._running is None:
            self._begin(host)
        if self._running is not None:
            await asyncio.wait([self._running], timeout=_AGAIN_S if self._known else _FIRST_S)
        return list(self._known)

    def worked(self, address: str) -> None:
        """`address` has answered, so it comes first the next time."""
        if self._known[:1] != [address]:
            self._failures = 0
        self._known.sort(key=lambda one: one != address)

    def note_handshake(self, *, succeeded: bool) -> bool:
        """Give the other addresses a turn if the first one accepts connections, but its handshakes keep
        failing. Another node or program may listen there. Returns whether another address is first now."""
        self._failures = 0 if succeeded else self._failures + 1
        if self._failures < _FAILURES_MAX or len(self._known) < 2:
            return False
        self._known, self._failures = self._known[1:] + self._known[:1], 0
        return True

    def _begin(self, host: str) -> None:
        loop = asyncio.get_running_loop()
        running = self._running = loop.create_future()

        def run() -> None:
            found: list[str] = []
            with suppress(OSError, UnicodeError):  # An impossible name raises UnicodeError.
                found = self._resolve(host)
            with suppress(RuntimeError):  # The loop has ended.
                loop.call_soon_threadsafe(self._end, running, found)

        try:
            threading.Thread(target=run, name="quoit-names", daemon=True).start()
        except RuntimeError:  # The system allows no more threads now.
            self._running = None

    def _end(self, running: asyncio.Future[None], found: list[str]) -> None:
        if running is self._running:
            self._running = None
            if found:
                places = {one: place for place, one in enumerate(self._known)}
                self._known = sorted(found, key=lambda one: places.get(one, len(places)))
        if not running.done():
            running.set_result(None)


def _is_numeric(host: str) -> bool:
    for family in (socket.AF_INET, socket.AF_INET6):
        with suppress(OSError, ValueError):
            socket.inet_pton(family, host)
            return True
    return False
