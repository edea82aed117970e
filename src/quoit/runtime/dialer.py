"""The sending end of connections between nodes (transport.py).

While a peer or the network is slow, frames wait in a queue, and urgent ones (elections, heartbeats) are
sent first. If the ordinary frames exceed PEER_QUEUE_BYTES_MAX, the connection is cut. The outcomes of the
commands in them are then unknown.

A node with TLS dials with TLS, and each side's certificate must name its node. If the peer hangs up without a
word, as nodes without TLS do, the next attempt is plain, as long as the cluster's setting `plain` allows it.
"""

import asyncio
import hmac
import os
import socket
import ssl
from collections import deque
from contextlib import suppress
from threading import RLock
from typing import Protocol, cast

import msgspec

from quoit.base import limits
from quoit.base.errors import PeerFault
from quoit.node.config import PeerAddress
from quoit.runtime.descriptors import unsent_bytes
from quoit.runtime.names import Names, Resolver, look_up
from quoit.runtime.tls import SharedTls
from quoit.runtime.transport import (
    BACKOFF_MAX_S,
    HANDSHAKE_S,
    PeerEvents,
    check_certificate,
    has_hung_up,
    tune,
)
from quoit.wire import handshake
from quoit.wire.frames import FrameReader, frame

__all__ = ["Dialer"]

_BACKOFF_FIRST_S = 0.05
_ADDRESS_S = 1.0
"""How long a node tries one of several addresses of a peer."""
_encode = msgspec.msgpack.Encoder().encode


class Securing(Protocol):
    """How a node dials (encryption.py)."""

    @property
    def dialing(self) -> ssl.SSLContext | None:
        """The context, or None if the node has no TLS."""
        ...

    @property
    def plain(self) -> bool:
        """Whether it may dial without TLS."""
        ...


def _source(host: str, target: str) -> tuple[str, int] | None:
    """The local address from which to dial `target`, or None to let the kernel choose. If the nodes of one
    machine have loopback addresses of their own (127.0.1.1...), they dial each other from these, so that a
    firewall can tell them apart. No other machine can be reached from there."""
    own = host.startswith("127.") and host != "127.0.0.1"
    return (host, 0) if own and target.startswith("127.") else None


class _Outgoing(asyncio.Protocol):
    """The sending end of one connection, from dialing to its loss.

    lock  is held while somebody writes
    tls   encrypts the connection, unless it is plain
    copy  a copy of the socket, for another thread
    full  whether the transport keeps data because the socket takes no more. Without uvloop it says so as soon
          as it keeps a single byte
    late  whether this node has stopped waiting for the handshake
    """

    def __init__(self, dialer: "Dialer") -> None:
        self.dialer = dialer
        self.reader = FrameReader(handshake.HELLO_BYTES_MAX)
        self.lost: asyncio.Future[None] = asyncio.get_running_loop().create_future()
        self.transport: asyncio.Transport | None = None
        self.protocol = 0
        self.lock = RLock()
        self.tls: SharedTls | None = None
        self.secret = b""
        self.copy: socket.socket | None = None
        self.full = False
        self.late = False
        config = dialer.events.options.node
        self.hello = handshake.Hello(
            handshake.PROTOCOL, config.cluster_id, config.node_id, dialer.address.id,
            os.urandom(16), config.agreement, config.first_map, dialer.events.standing,
            dialer.events.sealed, dialer.events.synced,
        )  # fmt: skip

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        try:
            check_certificate(transport, self.dialer.address.id)
        except PeerFault as error:
            self.dialer.events.peer_rejected(self.dialer.address.name, str(error))
            transport.close()
            return
        self.transport = cast(asyncio.Transport, transport)
        # While asyncio's own transport (from Python 3.12 on) removes from its buffer what it has sent, other
        # threads may find the buffer empty although half a frame is left. Only `full` tells them the truth.
        own = isinstance(asyncio.get_running_loop(), asyncio.BaseEventLoop)
        self.transport.set_write_buffer_limits(high=0 if own else 1 << 20)
        tune(transport)
        self.transport.write(frame(_encode(self.hello)))
        found = transport.get_extra_info("socket")
        if found is not None:
            with suppress(OSError):  # The process may have too many open files.
                self.copy = socket.socket(fileno=os.dup(found.fileno()))

    def through(self, context: ssl.SSLContext | None) -> asyncio.Protocol:
        """The protocol for the socket: this one, or TLS around it if there is a context."""
        if context is None:
            return self
        self.tls = SharedTls(lambda: self, context, self.lock, lambda: self.connection_lost(None))
        return self.tls

    def write(self, payload: bytes) -> None:
        """Send a frame."""
        with self.lock:
            if self.transport is not None:
                self.transport.write(frame(payload))

    def say(self, payload: bytes) -> None:
        """Send a small frame from another thread, unless an earlier frame is not completely sent."""
        with self.lock:
            transport, copy = self.transport, self.copy
            if transport is None or copy is None or self.full:
                return
            if transport.get_write_buffer_size():
                return
            data = frame(payload)
            if self.tls is not None:
                self.tls.send_directly(data, copy)
                return
            with suppress(OSError):
                if copy.send(data, socket.MSG_DONTWAIT) < len(data):
                    copy.shutdown(socket.SHUT_RDWR)  # Nothing may follow a part of a frame.

    def data_received(self, data: bytes) -> None:
        secrets = handshake.accepted_secrets(self.dialer.events.options.secret)
        transport = self.transport
        if transport is None:
            return
        try:
            for payload in self.reader.feed(data):
                message = handshake.decode(payload)
                if not isinstance(message, handshake.Welcome):
                    raise PeerFault("the peer answers a hello with something else")
                said = (
                    self.hello, message.nonce, message.standing, message.refusal, message.protocol,
                    message.reads_synced,
                )  # fmt: skip
                for secret in secrets:
                    expected = handshake.proof_of(secret, "acceptor", *said)
                    if hmac.compare_digest(message.proof, expected):
                        self.secret = secret
                        break
                else:
                    raise PeerFault("the peer does not know the cluster's secret")
                if self._is_refused(message):
                    transport.close()
                    return
                self.protocol = message.protocol
                if self.protocol < self.dialer.events.sealed:
                    raise PeerFault("this node was sealed meanwhile")
                proof = handshake.proof_of(self.secret, "dialer", *said)
                transport.write(frame(_encode(handshake.Proof(proof))))
                self.dialer.ready(self)
        except PeerFault as error:
            self.dialer.events.peer_rejected(self.dialer.address.name, str(error))
            transport.abort()

    def _is_refused(self, welcome: handshake.Welcome) -> bool:
        """Whether one of the two nodes refuses the other."""
        events, peer = self.dialer.events, self.dialer.address.id
        if welcome.refusal:
            events.peer_refuses(peer, welcome.refusal)
            return True
        refusal = events.peer_refusal(peer, welcome.standing)
        if refusal:
            # A late welcome may come from a process that has ended, while the log of a healthy peer went on.
            if self.transport is not None and not has_hung_up(self.transport):
                events.peer_rejected(self.dialer.address.name, refusal)
            if welcome.reads_synced and self.transport is not None:
                # Tell it. An old copy from before the cluster grew does not know whom it could ask.
                proof = handshake.proof_of(
                    self.secret, "dialer", self.hello, welcome.nonce, welcome.standing,
                    refusal, welcome.protocol, welcome.reads_synced,
                )  # fmt: skip
                self.transport.write(frame(_encode(handshake.Proof(proof, refusal))))
            return True
        events.peer_met(peer, welcome.standing)
        return False

    def pause_writing(self) -> None:
        self.full = True
        self.dialer.paused = True
        self.dialer.events.peer_busy(self.dialer.address.id, True)

    def resume_writing(self) -> None:
        self.full = False
        self.dialer.paused = False
        self.dialer.pump()

    def connection_lost(self, exc: Exception | None) -> None:
        with self.lock:
            self.transport = None
            if self.copy is not None:
                self.copy.close()
                self.copy = None
        if not self.lost.done():
            self.lost.set_result(None)


class Dialer:
    """Keeps a connection to one peer, and sends on it.

    _plain_next  whether the last attempt has shown that the peer has no TLS
    _ahead       how many of the waiting frames must be sent before the next `peer_drained`; negative until
                 the queue moves again, so that it includes what the node has sent in response to the last one
    """

    def __init__(
        self,
        events: PeerEvents,
        address: PeerAddress,
        resolve: Resolver = look_up,
        securing: Securing | None = None,
    ) -> None:
        self._securing = securing
        self._plain_next = False
        self.events = events
        self.address = address
        self.names = Names(resolve)
        self.paused = False
        self.current: _Outgoing | None = None
        self.waiting: deque[bytes] = deque()
        self.urgent: deque[bytes] = deque()
        self.waiting_bytes = 0
        self._ahead = -1
        self._task: asyncio.Task[None] | None = None

    def start(self) -> None:
        """Begin dialing."""
        self._task = asyncio.get_running_loop().create_task(self._keep())

    async def stop(self) -> None:
        """Close the connection and stop dialing."""
        if self._task is not None:
            self._task.cancel()
            await asyncio.gather(self._task, return_exceptions=True)
        if self.current is not None and self.current.transport is not None:
            self.current.transport.close()

    async def _keep(self) -> None:
        loop = asyncio.get_running_loop()
        backoff = _BACKOFF_FIRST_S
        while True:
            found = await self._connect()
            if found is None:
                await asyncio.sleep(backoff)
                backoff = min(backoff * 2, BACKOFF_MAX_S)
                continue
            transport, protocol = found
            timer = loop.call_later(HANDSHAKE_S, self._check_ready, transport, protocol)
            try:
                await protocol.lost
            except asyncio.CancelledError:
                self._check_ready(transport, protocol)
                raise
            finally:
                timer.cancel()
            if protocol.tls is not None:
                self._plain_next = not protocol.tls.answered and not protocol.late
                if protocol.tls.failure:
                    self.events.peer_rejected(
                        self.address.name,
                        f"TLS failed ({protocol.tls.failure}); does the peer have the cluster's secret and "
                        "cluster_id?",
                    )
            if self.names.note_handshake(succeeded=self.current is protocol):
                self._plain_next = False  # Whoever has hung up may not have been the peer.
            if self.current is protocol:
                backoff = _BACKOFF_FIRST_S
                self._reset()
                self.events.peer_connected(self.address.id, False)
            await asyncio.sleep(backoff)
            backoff = min(backoff * 2, BACKOFF_MAX_S)

    def _context(self) -> ssl.SSLContext | None:
        """The context for the next attempt, or None if that is plain."""
        plain, self._plain_next = self._plain_next, False
        if self._securing is None or (plain and self._securing.plain):
            return None
        return self._securing.dialing

    async def _connect(self) -> tuple[asyncio.Transport, _Outgoing] | None:
        """Try the peer's addresses one after another."""
        loop = asyncio.get_running_loop()
        peer = self.address
        found = await self.names.find(peer.host)
        context = self._context()
        for address in found:
            made: list[_Outgoing] = []

            def make(made: list[_Outgoing] = made) -> asyncio.Protocol:
                made.append(_Outgoing(self))
                return made[0].through(context)

            try:
                # Do not use wait_for. It loses a cancellation that arrives together with the connection
                # (CPython issue 86296), and `stop` would then wait for ever.
                async with asyncio.timeout(_ADDRESS_S if len(found) > 1 else HANDSHAKE_S):
                    transport, _ = await loop.create_connection(
                        make,
                        address,
                        peer.peer_port,
                        local_addr=_source(self.events.options.host, address),
                    )
            except (OSError, TimeoutError):
                # After a long command, even the handshake may be complete. uvloop has closed the transport
                # without telling its protocol, and would raise RuntimeError at the next write.
                for protocol in made:
                    protocol.connection_lost(None)
                    if self.current is protocol:
                        self._reset()
                        self.events.peer_connected(peer.id, False)
                continue
            self.names.worked(address)
            return transport, made[0]
        return None

    def _check_ready(self, transport: asyncio.Transport, protocol: _Outgoing) -> None:
        if self.current is not protocol:
            protocol.late = True
            transport.abort()

    @property
    def is_plain(self) -> bool:
        """Whether the node is connected with the peer without TLS."""
        return self.current is not None and self.current.tls is None

    @property
    def has_unsent(self) -> bool:
        """Whether frames wait in this process or in its kernel. The kernel would still send them after the
        process has ended, but by then the peer has lost its own connection and given up its commands."""
        transport = self.current.transport if self.current is not None else None
        if transport is None:
            return False
        if self.waiting or transport.get_write_buffer_size():
            return True
        found = transport.get_extra_info("socket")
        return found is not None and unsent_bytes(found.fileno()) > 0

    def _reset(self) -> None:
        self.current = None
        self.paused = False
        self.waiting.clear()
        self.urgent.clear()
        self.waiting_bytes = 0
        self._ahead = -1

    def ready(self, protocol: _Outgoing) -> None:
        """Use this connection from now on, because its handshake is complete. Raises PeerFault if it
        lacks TLS that is needed by now."""
        if protocol.tls is None and self._securing is not None and not self._securing.plain:
            raise PeerFault("the setting plain was turned off meanwhile")
        self._reset()
        self.current = protocol
        self.events.peer_connected(self.address.id, True)

    def end_older(self, protocol: int) -> None:
        """End the connection if it uses an older protocol than this one."""
        current = self.current
        if current is not None and current.transport is not None and current.protocol < protocol:
            current.transport.abort()

    def say(self, payload: bytes) -> None:
        """Send a small frame from another thread than the event loop's. It may be lost."""
        current = self.current
        if current is not None:
            current.say(payload)

    def send(self, payload: bytes, *, urgent: bool = False) -> None:
        """Send a frame, or queue it while the peer is slow. Drops it if there is no connection."""
        current = self.current
        if current is None or current.transport is None:
            return
        if not self.paused:
            current.write(payload)
            return
        if urgent:
            if len(self.urgent) < 1024:
                self.urgent.append(payload)
            return
        self.waiting.append(payload)
        self.waiting_bytes += len(payload)
        if self.waiting_bytes > limits.PEER_QUEUE_BYTES_MAX:
            self.events.peer_rejected(self.address.name, "too slow: its queue is full")
            current.transport.abort()

    def pump(self) -> None:
        """Send the queued frames until the connection is full again."""
        if self._ahead < 0:
            self._ahead = len(self.waiting)
        while not self.paused and self.current is not None and self.current.transport is not None:
            if self.urgent:
                self.current.write(self.urgent.popleft())
            elif self.waiting:
                payload = self.waiting.popleft()
                self.waiting_bytes -= len(payload)
                self._ahead -= 1
                self.current.write(payload)
            else:
                self._ahead = -1
                self.events.peer_busy(self.address.id, False)
                return
        if self.paused and self._ahead < 0:
            self.events.peer_drained(self.address.id)
