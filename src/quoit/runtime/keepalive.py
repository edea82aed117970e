"""Notices clients that are gone without a word, because their machine has lost its power or its network.

The kernel probes a connection that has been silent for a while. If nobody answers, the connection ends like
any other. Without this, a node would keep such clients for ever, and in the end accept no new ones.
"""

import socket
from collections.abc import Iterable
from typing import Any

__all__ = ["SECONDS_MAX", "Keepalive"]

SECONDS_MAX = 32_767
"""The longest time that Linux accepts."""
_PROBES = 3
_HURRIED_PROBES = 5
"""With a time limit, the probes begin early, so that a connection survives an outage of most of that time."""


class Keepalive:
    """The setting `tcp-keepalive` of a node, for all ports that clients use.

    seconds  a connection is probed after this silence, and ends after about twice that time; 0 means never
    _ports   the listening sockets whose new connections inherit the setting
    """

    def __init__(self, seconds: int = 300) -> None:
        self.seconds = seconds
        self._ports: list[Any] = []

    def add_ports(self, listening: Iterable[Any]) -> None:
        """Apply the setting to all connections that these sockets will accept."""
        for one in listening:
            self._ports.append(one)
            self.apply(one)

    def change(self, seconds: int, connections: Iterable[Any]) -> None:
        """Change the setting for new connections and for these sockets."""
        self.seconds = seconds
        for one in (*self._ports, *connections):
            self.apply(one)

    def apply(self, sock: Any, *, within_s: int = 0) -> None:
        """Apply the setting to a socket. Does nothing if it is None or not a TCP socket. With `within_s`,
        the connection ends after at most that much silence, unless the setting is 0."""
        if (
            sock is None
            or sock.family not in (socket.AF_INET, socket.AF_INET6)
            or sock.fileno() < 0
        ):
            return
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, int(self.seconds > 0))
        if self.seconds > 0:
            idle, pause, probes = self.seconds, max(1, self.seconds // _PROBES), _PROBES
            if 0 < within_s < idle + pause * probes:
                probes = _HURRIED_PROBES
                idle = pause = max(1, within_s // (probes + 1))
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE, idle)
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPINTVL, pause)
            sock.setsockopt(socket.IPPROTO_TCP, socket.TCP_KEEPCNT, probes)
