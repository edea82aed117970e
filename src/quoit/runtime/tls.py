"""TLS as an asyncio protocol around `ssl.MemoryBIO`, and ports that serve connections with and without it.

The event loop's own TLS must know before the first byte whether a connection is encrypted. Here, the first
bytes decide. TLS begins with 22, 3 and a minor version above 0. No Redis command and no HTTP request begins
with 22. The length of a first frame between nodes can, but then its third byte is 0: a Hello is short.

A connection without TLS is handed over to its protocol, so it costs nothing after its first bytes.
"""

import asyncio
import os
import re
import socket
import ssl
from collections.abc import Callable
from contextlib import AbstractContextManager, suppress
from typing import Any, cast
from urllib.parse import unquote

from quoit.runtime.descriptors import hung_up, peek, unread_bytes

__all__ = ["ANY_NODE", "NEEDS_TLS", "Entrance", "SharedTls", "Tls"]

ANY_NODE = "node.quoit.invalid"
"""Whoever asks for this server name gets a certificate of the cluster's own authority that contains it, even
if other clients see a company's certificate."""
NEEDS_TLS = b"-ERR this port needs TLS; use a rediss:// address and the cluster's ca.pem\r\n"
"""What a Redis client without TLS is told while the cluster's setting `plain` is off."""

_HANDSHAKE = 22
_RECORD_BYTES = 16 * 1024
_SLICE_BYTES = 32 * 1024
"""A MemoryBIO never shrinks, so large reads and writes go through it in slices."""
_AHEAD_BYTES_MAX = 256 * 1024
"""How much a connection may read ahead of its inner protocol to find the end of the input."""
_FAR_AHEAD_MAX = 64
"""How many connections of a port may hold more than one record's size that they have read ahead in vain."""
_LAST_ALERT = re.compile(rb"(\x17\x03\x03\x00\x13.{19}|\x15\x03\x03\x00.{19,97})\Z", re.DOTALL)
"""A last record that may be an alert of TLS 1.3 or 1.2. In TLS 1.3, two bytes of data look the same."""
_ALERT_BYTES_MAX = 101
_ANSWERS_BYTES_MAX = 16 * 1024
"""How much OpenSSL may answer by itself between two writes, to requests for new keys or a new handshake. That
is over 500 answers. They wait for the next write, and the inner protocol knows nothing of them."""
_PATIENCE_S = 10.0
"""How long a new connection may take for its first bytes and its handshake."""
_NOBODY = asyncio.Protocol()


class Tls(asyncio.Protocol, asyncio.Transport):
    """Stands between a transport and an inner protocol, whose transport it is. `make` creates that protocol
    after the handshake, so it hears nothing of a connection whose handshake fails.

    `get_extra_info` also answers "ssl_object", and "quoit_user" with the name in a verified certificate of a
    user, or None. If the node has both an authority and a company's certificate, "quoit_host" is the server
    name that the client has asked for, or None. "quoit_ended" is the result of `has_ended`.

    failure  why the handshake failed; "" if it has not, or if the other side merely hung up
    _ahead   what `has_ended` has decrypted, until the inner protocol gets it
    _far_ahead  the connections of this one's port that count towards _FAR_AHEAD_MAX
    _peeked  how many unread bytes `has_ended` has examined in vain; None while a read is being decrypted
    _ended   whether the other side has said that it sends no more
    _stays   the inner protocol's answer to that, or None if it was not told yet
    """

    __slots__ = (
        "_ahead", "_ended", "_far_ahead", "_incoming", "_inner", "_make", "_outgoing", "_paused",
        "_peeked", "_stays", "_tls", "_transport", "failure",
    )  # fmt: skip

    def __init__(
        self,
        make: Callable[[], Any],
        context: ssl.SSLContext,
        *,
        server: bool,
        far_ahead: "set[Tls] | None" = None,
    ) -> None:
        self._make: Callable[[], Any] | None = make
        self._inner = _NOBODY
        self._incoming, self._outgoing = ssl.MemoryBIO(), ssl.MemoryBIO()
        self._tls = context.wrap_bio(self._incoming, self._outgoing, server_side=server)
        self._ended = self._paused = False
        self._ahead = b""
        self._far_ahead = set() if far_ahead is None else far_ahead
        self._peeked: int | None = None
        self._stays: bool | None = None
        self.failure = ""

    def certified(self, kind: str) -> str | None:
        """The NAME of `quoit://CLUSTER/KIND/NAME` in the other side's verified certificate, if it has one."""
        found: Any = self._tls.getpeercert() or {}
        for form, text in found.get("subjectAltName", ()):
            if form == "URI" and text.startswith("quoit://"):
                parts = text.split("/")
                if len(parts) == 5 and parts[3] == kind:
                    return unquote(parts[4], errors="surrogateescape")
        return None

    def has_ended(self) -> bool:
        """Whether the other side has said that it sends no more, even if the transport has not read that.
        asyncio says so only with an alert, and keeps its socket open for another 30 seconds."""
        if self._ended or self._peeked is None or self.is_closing():
            return self._ended
        descriptor = self._transport.get_extra_info("socket").fileno()
        with suppress(OSError):
            size = unread_bytes(descriptor)
            if size != self._peeked and size + len(self._ahead) <= self._ahead_max():
                self._peeked = size
                if _LAST_ALERT.search(peek(descriptor, size)[-_ALERT_BYTES_MAX:]):
                    self._ahead = self._content(os.read(descriptor, size))
                    if len(self._ahead) > _RECORD_BYTES and not self._ended:
                        self._far_ahead.add(self)
                    asyncio.get_running_loop().call_soon(self._catch_up)
        return self._ended

    def _ahead_max(self) -> int:
        has_place = self in self._far_ahead or len(self._far_ahead) < _FAR_AHEAD_MAX
        return _AHEAD_BYTES_MAX if has_place else _RECORD_BYTES

    def _take_ahead(self) -> bytes:
        self._far_ahead.discard(self)
        ahead, self._ahead = self._ahead, b""
        return ahead

    def _catch_up(self) -> None:
        """Give the inner protocol the data and the end that it has not heard of."""
        if not self._paused and not self.is_closing():
            self.data_received(b"")

    # The transport's side

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        if not self._tls.server_side:
            self._shake()

    def data_received(self, data: bytes) -> None:
        # The inner protocol gets one call for each read, because it may pause reading in that call.
        if content := self._content(data):
            self._inner.data_received(content)
        if self._ended:
            self._report_end()

    def _content(self, data: bytes) -> bytes:
        """Take what was read ahead, followed by the decrypted `data`. Empty if the connection is closing."""
        parts = [self._take_ahead()] if self._ahead else []
        self._peeked = None
        is_open = self._make is None
        for at in range(0, len(data), _SLICE_BYTES):
            if self._ended:
                break  # OpenSSL reads nothing after the alert, so further input would pile up.
            self._incoming.write(data[at : at + _SLICE_BYTES])
            if is_open := is_open or self._shake():
                self._decrypt(parts)
            if self._transport.is_closing():
                return b""
        self._peeked = 0
        if is_open and self._make is not None:
            # This comes last, because the new protocol may ask at once whether the input has ended.
            make, self._make = self._make, None
            self._inner = make()
            self._inner.connection_made(self)
            if self._transport.is_closing():
                return b""
        return b"".join(parts)

    def _decrypt(self, parts: list[bytes]) -> None:
        """Add the content of the complete records to `parts`. A damaged one ends the connection, and so do
        too many that OpenSSL has answered by itself."""
        try:
            while self._incoming.pending:
                part = self._tls.read(_RECORD_BYTES)
                if not part:
                    self._ended = True
                    break
                parts.append(part)
        except ssl.SSLWantReadError:
            pass
        except ssl.SSLZeroReturnError:
            self._ended = True
        except ssl.SSLError as error:
            self.failure = _reason(error)
            self._transport.abort()
        if self._outgoing.pending > _ANSWERS_BYTES_MAX:
            self._transport.abort()

    def _shake(self) -> bool:
        """Go on with the handshake. Returns whether the connection can carry data now."""
        try:
            self._tls.do_handshake()
        except ssl.SSLWantReadError:
            self._flush()
            return False
        except ssl.SSLError as error:
            self.failure = _reason(error)
            self._flush()
            self._transport.close()
            return False
        self._flush()
        return not self._transport.is_closing()

    def _flush(self) -> None:
        if self._outgoing.pending:
            self._transport.write(self._outgoing.read())

    def _report_end(self) -> None:
        if self._ahead:
            return  # `_catch_up` will do it.
        if not self._paused and not self.is_closing() and not self.eof_received():
            self.close()

    def eof_received(self) -> bool:
        if self._ahead:
            # The inner protocol may pause when it gets these data, so `_catch_up` has to report the end.
            self._ended = True
            return True
        if self._stays is None:
            self._stays = bool(self._inner.eof_received())
        return self._stays

    def connection_lost(self, exc: Exception | None) -> None:
        # The two refer to each other, and the garbage collector hardly ever runs.
        inner, self._inner, self._make = self._inner, _NOBODY, None
        self._take_ahead()
        inner.connection_lost(exc)

    def pause_writing(self) -> None:
        self._inner.pause_writing()

    def resume_writing(self) -> None:
        self._inner.resume_writing()

    # The inner protocol's side

    def write(self, data: Any) -> None:
        if data and not self._transport.is_closing():
            self._transport.write(self._encrypted(data))

    def _encrypted(self, data: Any) -> bytes:
        tls, outgoing = self._tls, self._outgoing
        try:
            if len(data) <= _RECORD_BYTES:
                tls.write(data)
                return outgoing.read()
            rest, parts = memoryview(data), []
            while rest:
                rest = rest[tls.write(rest[:_SLICE_BYTES]) :]
                parts.append(outgoing.read())
            return b"".join(parts)
        except ssl.SSLError:  # This side has said goodbye already.
            return b""

    def _say_goodbye(self) -> None:
        with suppress(ssl.SSLError):  # It would like to wait for the answer.
            self._tls.unwrap()
        self._flush()

    def can_write_eof(self) -> bool:
        return True

    def write_eof(self) -> None:
        if not self._transport.is_closing():
            self._say_goodbye()
            self._transport.write_eof()

    def close(self) -> None:
        if not self._transport.is_closing():
            self._say_goodbye()
            self._transport.close()

    def abort(self) -> None:
        self._transport.abort()

    def is_closing(self) -> bool:
        return self._transport.is_closing()

    def get_write_buffer_size(self) -> int:
        return self._transport.get_write_buffer_size()

    def set_write_buffer_limits(self, high: int | None = None, low: int | None = None) -> None:
        self._transport.set_write_buffer_limits(high, low)

    def pause_reading(self) -> None:
        self._paused = True
        self._transport.pause_reading()

    def resume_reading(self) -> None:
        self._paused = False
        self._transport.resume_reading()
        if self._ended or self._ahead:
            asyncio.get_running_loop().call_soon(self._catch_up)

    def get_extra_info(self, name: str, default: Any = None) -> Any:
        if name == "ssl_object":
            return self._tls
        if name == "sslcontext":
            return self._tls.context
        if name == "quoit_user":
            return self.certified("user")
        if name == "quoit_ended":
            return self.has_ended()
        if name == "quoit_host":
            return getattr(self._tls, "quoit_host", None)
        return self._transport.get_extra_info(name, default)


def _reason(error: ssl.SSLError) -> str:
    words = getattr(error, "verify_message", "") or getattr(error, "reason", "") or str(error)
    return str(words).lower().replace("_", " ")


class SharedTls(Tls):
    """The dialing end of a connection on which another thread may send, too. Writers must hold `lock`, which
    must be reentrant. `lost` is called at the end, even if the handshake has failed.

    answered  whether the other side has sent anything
    _unsent   records of the other thread for which the socket had no room. TLS numbers its records, so they
              must be sent before any later ones
    """

    __slots__ = ("_lock", "_lost", "_unsent", "answered")

    def __init__(
        self,
        make: Callable[[], Any],
        context: ssl.SSLContext,
        lock: AbstractContextManager[Any],
        lost: Callable[[], None],
    ) -> None:
        super().__init__(make, context, server=False)
        self._lock = lock
        self._lost = lost
        self._unsent = b""
        self.answered = False

    def send_directly(self, data: bytes, copy: socket.socket) -> None:
        """Send `data` on a copy of the socket, while the transport's buffer is empty. They may be dropped."""
        records = self._unsent or self._encrypted(data)
        self._unsent = records
        with suppress(OSError):
            self._unsent = records[copy.send(records, socket.MSG_DONTWAIT) :]

    def write(self, data: Any) -> None:
        with self._lock:
            if self._unsent and not self.is_closing():
                unsent, self._unsent = self._unsent, b""
                self._transport.write(unsent)
            super().write(data)

    def data_received(self, data: bytes) -> None:
        self.answered = True
        with self._lock:
            super().data_received(data)

    def close(self) -> None:
        with self._lock:
            self.write(b"")
            super().close()

    def connection_lost(self, exc: Exception | None) -> None:
        super().connection_lost(exc)
        self._lost()


class Entrance:
    """A port that serves connections with TLS, and while `allows_plain` says so, those without.

    context      returns the context for a new connection
    refusal      what a connection without TLS is told if it is not allowed
    waiting_max  how many connections may be silent or in their handshake; the oldest one makes room
    _waiting     those connections, the oldest first
    far_ahead    see Tls
    _plain       the connections without TLS, and some that have ended
    """

    def __init__(
        self,
        context: Callable[[], ssl.SSLContext],
        allows_plain: Callable[[], bool],
        refusal: bytes,
        waiting_max: int,
    ) -> None:
        self.context = context
        self.allows_plain = allows_plain
        self.refusal = refusal
        self.waiting_max = waiting_max
        self._waiting: dict[_Door, asyncio.TimerHandle] = {}
        self._plain: list[asyncio.Transport] = []
        self._prune_at = 0
        self.far_ahead: set[Tls] = set()

    def door(self, make: Callable[[], Any]) -> asyncio.Protocol:
        """The first protocol of a new connection. `make` creates the one that serves it."""
        return _Door(self, make)

    def plain(self) -> list[asyncio.Transport]:
        """The open connections without TLS."""
        self._plain = [one for one in self._plain if not one.is_closing()]
        self._prune_at = 2 * len(self._plain) + 64
        return list(self._plain)

    def cut_plain(self) -> None:
        """End the connections without TLS, unless they are allowed."""
        if not self.allows_plain():
            for transport in self.plain():
                transport.abort()

    def cut_waiting(self) -> None:
        """End the connections that no protocol serves yet."""
        for door in list(self._waiting):
            self.passed(door)
            door.transport.abort()

    def arrived(self, door: "_Door") -> None:
        """A connection has begun."""
        if len(self._waiting) >= self.waiting_max:
            next(iter(self._waiting)).stop_waiting()
        self._waiting[door] = asyncio.get_running_loop().call_later(_PATIENCE_S, door.stop_waiting)

    def passed(self, door: "_Door", *, plain: bool = False) -> None:
        """A connection has got its protocol, or has ended."""
        timer = self._waiting.pop(door, None)
        if timer is not None:
            timer.cancel()
        if plain:
            if len(self._plain) >= self._prune_at:
                self.plain()
            self._plain.append(door.transport)


class _Door(asyncio.Protocol):
    """The protocol of a connection until it is known to be plain, or until its handshake is complete.

    _early    the first bytes, while they are too few to decide
    _tls      makes the handshake, once one has begun
    _refused  whether the connection was told that it needs TLS
    """

    __slots__ = ("_early", "_entrance", "_make", "_refused", "_tls", "transport")

    def __init__(self, entrance: Entrance, make: Callable[[], Any]) -> None:
        self._entrance = entrance
        self._make = make
        self._early = b""
        self._tls: Tls | None = None
        self._refused = False

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        self._entrance.arrived(self)

    def data_received(self, data: bytes) -> None:
        if self._refused:
            return
        if self._tls is None:
            data, self._early = self._early + data, b""
            if data[0] == _HANDSHAKE and len(data) < 3:
                self._early = data
                return
            if data[0] != _HANDSHAKE or not data[2]:
                self._without_tls(data)
                return
            if hung_up([self.transport.get_extra_info("socket").fileno()]):
                # This handshake cannot be completed. If a slow node spent milliseconds on each such one, the
                # clients behind them would give up and begin again, too, and it would never catch up.
                self.transport.abort()
                return
            context, far_ahead = self._entrance.context(), self._entrance.far_ahead
            self._tls = Tls(self._secured, context, server=True, far_ahead=far_ahead)
            self._tls.connection_made(self.transport)
        self._tls.data_received(data)

    def _secured(self) -> Any:
        self._entrance.passed(self)
        self.transport.set_protocol(cast(Tls, self._tls))
        return self._make()

    def _without_tls(self, data: bytes) -> None:
        transport = self.transport
        if not self._entrance.allows_plain():
            # Closing while the other side still sends would reset the connection, and lose the answer.
            self._refused = True
            transport.write(self._entrance.refusal)
            with suppress(OSError):  # asyncio's own loop raises this after a reset.
                transport.write_eof()
            return
        self._entrance.passed(self, plain=True)
        protocol = self._make()
        transport.set_protocol(protocol)
        protocol.connection_made(transport)
        if data and not transport.is_closing():
            protocol.data_received(data)

    def stop_waiting(self) -> None:
        """A connection that has said nothing is taken for a plain one, because those may be idle from their
        start. Any other ends."""
        self._entrance.passed(self)
        silent = self._tls is None and not self._early and not self._refused
        if silent and self._entrance.allows_plain() and not self.transport.is_closing():
            self._without_tls(b"")
        else:
            self.transport.abort()

    def connection_lost(self, exc: Exception | None) -> None:
        self._entrance.passed(self)
        self._tls = None
