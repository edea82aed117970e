"""Reads replies while a long pipeline is being sent.

redis-py sends a whole pipeline before it reads the first reply. A server cannot keep any number of replies,
so at some point it stops reading, and both sides would wait for each other until a time-out. The functions
here receive replies as they come and keep them for redis-py's parser.

The parser gets them in small pieces, because hiredis moves everything that it has not parsed yet after each
reply.
"""

import asyncio
import errno
import os
import re
import select
import socket
import ssl
from collections import deque
from collections.abc import Callable, Iterable, Iterator
from typing import Any

import redis

from quoit.client.interrupts import raise_own
from quoit.client.packing import PackedPipeline
from quoit.client.rule import has_subscriber

__all__ = ["BUFFERED_BYTES", "send_in_parts", "size_of", "unread_refusal", "while_reading"]

_CHUNKS = 8
"""redis-py packs commands into chunks of about 6 kB, but does not divide a large value."""
BUFFERED_BYTES = 64 * 1024
"""So much fits into the kernel's buffers."""
_READ_BYTES = 64 * 1024
_UNLIMITED = 1 << 60
_RECORD_BYTES = 16 * 1024
_POLL_MS_MAX = 2**31 - 1
"""poll() refuses a longer time-out. This is almost 25 days."""
_REFUSAL = re.compile(rb"^-ERR (Protocol error: .*)\r\n\Z", re.MULTILINE)
_REFUSAL_BYTES_MAX = 256


class _Received:
    """Takes the socket's place in redis-py's parser until all replies that were received early are read.

    holder  the object whose attribute `_sock` the parser reads from
    """

    def __init__(self, holder: Any, replies: deque[bytes]) -> None:
        self.holder = holder
        self.sock: socket.socket = holder._sock
        self.replies = replies
        holder._sock = self

    def __getattr__(self, name: str) -> Any:
        return getattr(self.sock, name)

    def pending(self) -> int:
        """redis-py asks this to find out whether there is something to read."""
        return len(self.replies)

    def recv(self, size: int, flags: int = 0) -> bytes:
        """Return some of the bytes, and give the socket its place back after the last ones."""
        if not self.replies:
            # The parser still holds this object in a local variable.
            return self.sock.recv(size, flags)
        data = self.replies.popleft()
        if len(data) > size:
            self.replies.appendleft(data[size:])
        if not self.replies:
            self.holder._sock = self.sock
        return data[:size]

    def recv_into(self, buffer: bytearray) -> int:
        """Like `recv`."""
        data = self.recv(len(buffer))
        buffer[: len(data)] = data
        return len(data)


def size_of(chunks: object) -> int:
    """The number of bytes in a list of packed commands, or 0 for anything else."""
    return sum(map(len, chunks)) if isinstance(chunks, list) else 0


def _is_long(chunks: list[bytes]) -> bool:
    """Whether the server may stop reading the chunks because its replies to the first ones are unread."""
    # A library may have joined all its commands into one chunk.
    has_several = len(chunks) > 1 or (isinstance(chunks, PackedPipeline) and len(chunks.names) > 1)
    return has_several and size_of(chunks) > BUFFERED_BYTES


def while_reading(connection: Any, chunks: Iterable[bytes]) -> Iterable[bytes]:
    """What redis-py should send instead of `chunks`: the same if they are short. Otherwise it is an
    iterator that sends them itself, so that redis-py only has to deal with the errors."""
    sock = connection._sock
    if not isinstance(chunks, list) or not _is_long(chunks):
        return chunks
    # Eventlet removes poll(), and a simulated cluster has no sockets.
    if not hasattr(select, "poll") or not hasattr(sock, "fileno"):
        return chunks
    return _send(connection._parser, sock, chunks)


def _send(parser: Any, sock: socket.socket, chunks: list[bytes]) -> Iterator[bytes]:
    """Send the chunks. After their last byte, this must not fail, even if another thread has closed the
    connection. The caller would take a transaction for incomplete, and run it again."""
    replies: deque[bytes] = deque()
    timeout_s = sock.gettimeout()
    # TLS reports no progress before it has sent all that it was given, so it gets one record at a time.
    most = _RECORD_BYTES if isinstance(sock, ssl.SSLSocket) else None
    poll = select.poll()
    if (descriptor := sock.fileno()) < 0:
        # Another thread or a finalizer has closed the socket. `register` would raise ValueError.
        raise OSError(errno.EBADF, os.strerror(errno.EBADF))
    poll.register(descriptor, select.POLLIN | select.POLLOUT)
    has_ended = False
    for chunk in chunks:
        rest = memoryview(chunk)
        while rest and not has_ended:
            events = poll.poll(None if timeout_s is None else min(timeout_s * 1000, _POLL_MS_MAX))
            if not events:
                raise TimeoutError
            if events[0][1] & ~select.POLLOUT:
                data = _at_once(sock, sock.recv, _READ_BYTES)
                has_ended = data == b""
                if data:
                    replies.append(data)
            if events[0][1] & select.POLLOUT:
                rest = rest[_at_once(sock, sock.send, rest[:most]) or 0 :]
        if rest:
            # A node that refuses a value reads on after its last reply, which tells the reason.
            sock.sendall(rest)
    if replies and (holder := _holder(parser)) is not None:
        if isinstance(earlier := holder._sock, _Received):
            earlier.replies.extend(replies)
        else:
            _Received(holder, replies)
    yield from ()


def _holder(parser: Any) -> Any:
    """What has the parser's socket. In redis-py's own parser, that is a buffer, or None once it is closed."""
    return parser if hasattr(parser, "read_from_socket") else parser._buffer


def _at_once(sock: socket.socket, call: Callable[..., Any], argument: Any) -> Any:
    """The result of the socket's `recv` or `send`, without waiting. None if TLS is in the middle of a record;
    `send` must then be called with the same data again."""
    if not isinstance(sock, ssl.SSLSocket):
        return call(argument, socket.MSG_DONTWAIT)
    timeout_s = sock.gettimeout()
    try:
        sock.settimeout(0)
        return call(argument)
    except (ssl.SSLWantReadError, ssl.SSLWantWriteError):
        return None
    finally:
        try:
            sock.settimeout(timeout_s)
        except OSError as error:
            # Another thread has closed the socket, but what was sent still counts. The next call will fail.
            raise_own(error)


async def send_in_parts(connection: Any, chunks: Any) -> None:
    """Send the chunks on an open connection. Its time-out holds for each part, because a long pipeline as a
    whole may take longer."""
    reader = connection._reader
    if isinstance(chunks, (str, bytes)):
        chunks = [chunks.encode() if isinstance(chunks, str) else chunks]
    # The tasks of a subscriber share its connection, so another one could send between two parts.
    if not isinstance(chunks, list) or not _is_long(chunks) or has_subscriber(connection):
        await _write(connection, chunks)
        return
    # asyncio receives while it sends, but only until this limit is reached.
    limit, reader._limit = reader._limit, _UNLIMITED
    try:
        if isinstance(reader, asyncio.StreamReader):
            # The unread replies to earlier commands may have reached the limit already.
            reader._maybe_resume_transport()  # type: ignore[attr-defined]
        for start in range(0, len(chunks), _CHUNKS):
            if connection._reader is not reader:
                raise redis.ConnectionError("the connection was closed while a pipeline was sent")
            await _write(connection, chunks[start : start + _CHUNKS])
    finally:
        reader._limit = limit


def unread_refusal(reader: object) -> redis.ResponseError | None:
    """The protocol error with which the unread replies of a stream end, or None. The node reads on after
    that error, but with TLS, asyncio stops sending as soon as the node has ended its side."""
    found = _REFUSAL.search(getattr(reader, "_buffer", b"")[-_REFUSAL_BYTES_MAX:])
    return redis.ResponseError(found[1].decode(errors="replace")) if found else None


async def _write(connection: Any, chunks: Iterable[bytes]) -> None:
    """Send as redis-py does, but without asyncio.wait_for. In Python 3.11, that swallows the cancellation of
    the task if the data have just been sent."""
    writer = connection._writer
    try:
        if writer.is_closing():
            # Writing would raise RuntimeError: in uvloop after a reset, and in any loop after `write_eof`.
            raise BrokenPipeError(errno.EPIPE, os.strerror(errno.EPIPE))
        async with asyncio.timeout(connection.socket_timeout or None):
            writer.writelines(chunks)
            await writer.drain()
    except BaseException as error:
        await connection.disconnect(nowait=True)
        if isinstance(error, TimeoutError):
            raise redis.TimeoutError("Timeout writing to socket") from None
        if isinstance(error, OSError):
            raise redis.ConnectionError(f"Error while writing to socket: {error}") from error
        raise
