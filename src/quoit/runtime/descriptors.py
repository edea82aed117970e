"""Divides the files and sockets that the process may have open.

A node that cannot open a file of its log must stop, so clients may not use up all descriptors. A part of them
is reserved for the node's own files, for its peers, and for connections that the kernel has accepted before
the node could refuse them.
"""

import contextlib
import fcntl
import resource
import select
import socket
import sys
import termios

__all__ = [
    "BACKLOG_MAX",
    "clients_possible",
    "hung_up",
    "peek",
    "unread_bytes",
    "unsent_bytes",
    "others_possible",
    "raise_limit",
    "shortened",
    "tables_possible",
]

_SIOCOUTQNSD = 0x894B
"""The request for the number of unsent bytes, from linux/sockios.h."""
BACKLOG_MAX = 4096
_OWN = 1024
_UNLIMITED = 1 << 20


def raise_limit() -> None:
    """Allow as many open files as the administrator permits."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft != hard:
        with contextlib.suppress(OSError, ValueError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))


def clients_possible() -> int:
    """The largest number of clients that leaves the node enough descriptors."""
    return _limit() - _reserved()


def tables_possible() -> int:
    """How many of its tables the engine may keep open."""
    return _reserved() // 2


def others_possible() -> int:
    """How many connections to one of the other ports may be open that have not proved who they are."""
    return min(100, _reserved() // 16)


def shortened(backlog: int) -> int:
    """The number of connections that may wait to be accepted, at most `backlog`. The node may accept as many
    before it can refuse one."""
    reserved = _reserved()
    return min(backlog, max(reserved - _OWN, reserved // 4))


def _limit() -> int:
    soft = resource.getrlimit(resource.RLIMIT_NOFILE)[0]
    return _UNLIMITED if soft == resource.RLIM_INFINITY else min(soft, _UNLIMITED)


def _reserved() -> int:
    return min(_limit() // 2, _OWN + BACKLOG_MAX)


def hung_up(descriptors: list[int]) -> set[int]:
    """Those of the sockets whose other ends send nothing more."""
    poll = select.poll()
    for descriptor in descriptors:
        if descriptor >= 0:
            poll.register(descriptor, select.POLLRDHUP)
    gone = select.POLLRDHUP | select.POLLHUP | select.POLLERR
    return {descriptor for descriptor, events in poll.poll(0) if events & gone}


def unsent_bytes(descriptor: int) -> int:
    """How many bytes the kernel has yet to send on a TCP socket. 0 for all other descriptors."""
    with contextlib.suppress(OSError, ValueError):
        return int.from_bytes(fcntl.ioctl(descriptor, _SIOCOUTQNSD, bytes(4)), sys.byteorder)
    return 0


def unread_bytes(descriptor: int) -> int:
    """How many bytes wait in a socket. Raises OSError."""
    return int.from_bytes(fcntl.ioctl(descriptor, termios.FIONREAD, bytes(4)), sys.byteorder)


def peek(descriptor: int, size: int) -> bytes:
    """Up to `size` of the bytes that wait in a socket, where they stay. Raises OSError."""
    same = socket.socket(fileno=descriptor)
    try:
        return same.recv(size, socket.MSG_PEEK | socket.MSG_DONTWAIT)
    finally:
        same.detach()
