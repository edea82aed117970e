"""Keeps the descriptor of a socket from being reused while another thread waits on it.

Python waits for a socket in poll(). A shutdown wakes that call, which then looks its descriptor up again. If
the socket is closed by then, and a new one has got its number, the thread sleeps until its time-out.
Eventlet waits in epoll, which reports nothing at all for a closed descriptor.
"""

import socket
from collections.abc import Callable
from threading import get_ident
from typing import Any

from quoit.client.interrupts import raise_own

__all__ = ["Descriptors"]


def _to_keep(sock: Any) -> Any:
    """The socket that owns the descriptor of `sock`, or None if that need not stay open."""
    if type(sock).__module__.startswith("eventlet."):
        # Its socket without TLS wraps a real one.
        return getattr(sock, "fd", sock)
    # gevent wakes its readers itself, and a simulated cluster has no real sockets.
    # A test suite may have replaced `socket.socket` with something that is no class.
    is_standard = getattr(socket.socket, "__module__", None) == "socket"
    return sock if is_standard and isinstance(sock, socket.SocketType) else None


class Descriptors:
    """The descriptors of one connection's sockets.

    reader  the thread that waits for a reply or a message, or 0. It calls `release` afterwards
    sender  the same for the thread that sends, which may wait for room in the socket's buffer
    kept    a file for each closed socket that these may still wait on. Python frees the descriptor of
            a socket only when its files are closed, too
    """

    def __init__(self) -> None:
        self.reader = self.sender = 0
        self.kept: list[Any] = []

    def close(self, sock: Any, disconnect: Callable[[], object]) -> None:
        """Call `disconnect`, which shuts `sock` down and closes it. If another thread is reading or sending,
        leave the descriptor to that thread."""
        if (sock := _to_keep(sock)) is None:
            disconnect()
            return
        # A read can begin until `disconnect` has taken the socket from the parser.
        file = sock.makefile("rb", buffering=0)
        try:
            disconnect()
        finally:
            self.kept.append(file)
            self.release()

    def release(self) -> None:
        """Free the descriptors that were kept, unless another thread may wait on one. Several threads may
        call this at once."""
        while self.kept and {self.reader, self.sender} <= {0, get_ident()}:
            try:
                self.kept.pop().close()
            except (IndexError, OSError) as error:
                raise_own(error)
