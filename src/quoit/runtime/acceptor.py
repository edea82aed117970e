"""The receiving end of connections between nodes (transport.py)."""

import asyncio
import hmac
import os
from typing import cast

import msgspec

from quoit.base import limits
from quoit.base.errors import PeerFault
from quoit.cluster.fields import NODE_ID_MAX
from quoit.runtime.descriptors import others_possible
from quoit.runtime.pulse import ABSENT_US
from quoit.runtime.seams import RealClock
from quoit.runtime.transport import (
    HANDSHAKE_S,
    TLS_START,
    PeerEvents,
    check_certificate,
    has_hung_up,
    tune,
)
from quoit.shard.forgetting import FORGET_MS
from quoit.wire import handshake
from quoit.wire.fence import Fence
from quoit.wire.frames import FrameReader, frame

__all__ = ["Accepted", "Acceptor"]

_SILENT_US_MAX = FORGET_MS * 1000 // 4
"""The longest silence after which a connection is still read. A repetition may have used up two thirds of its
receipt's life when a peer forwards it (node/numbering.py), and must arrive within the rest."""

_encode = msgspec.msgpack.Encoder().encode
_clock = RealClock()


def _is_from_here(transport: asyncio.BaseTransport) -> bool:
    """Whether this machine has dialed the connection."""
    source, own = (
        (transport.get_extra_info(name) or ("",))[0] for name in ("peername", "sockname")
    )
    return bool(source) and (source == own or source.startswith("127.") or source == "::1")


class Accepted:
    """The connections that a node has accepted from its peers.

    live        the open connections
    count       the number of connections so far, from which each one gets its number
    fence       knows which connections were replaced by newer ones
    first_line  the peers of older releases with which to try only the first line of the secret
    """

    def __init__(self) -> None:
        self.live: set[Acceptor] = set()
        self.count = 0
        self.fence = Fence()
        self.first_line: set[int] = set()


class Acceptor(asyncio.Protocol):
    """The receiving end of a connection that a peer has dialed.

    _heard_us  when bytes last arrived. The failure detector causes some every second
    """

    def __init__(self, events: PeerEvents, accepted: Accepted) -> None:
        self.events = events
        self.accepted = accepted
        self.number = 0
        self.peer = 0
        self.hello: handshake.Hello | None = None
        self.nonce = b""
        self.secret = b""
        self.protocol = 0
        self.reader = FrameReader(handshake.HELLO_BYTES_MAX)
        self.transport: asyncio.Transport | None = None
        self.timer: asyncio.TimerHandle | None = None
        self._heard_us = _clock.now_us()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self.transport = cast(asyncio.Transport, transport)
        if sum(not one.peer for one in self.accepted.live) >= others_possible():
            transport.close()
            return
        self.accepted.live.add(self)
        self.accepted.count += 1
        self.number = self.accepted.count
        tune(transport)
        self.timer = asyncio.get_running_loop().call_later(HANDSHAKE_S, self._too_slow)

    def _too_slow(self) -> None:
        if not self.peer:
            self.cut()

    def cut(self) -> None:
        """End the connection at once."""
        if self.transport is not None:
            self.transport.abort()

    def data_received(self, data: bytes) -> None:
        try:
            self._end_silence()
            while not self.peer:
                # Take one message at a time, because the frames after the proof may be larger than the
                # limit for the handshake.
                first = self.reader.feed(data, 1)
                data = b""
                if not first:
                    return
                self._shake(first[0])
            for payload in self.reader.feed(data):
                self.events.peer_frame(self.peer, payload)
            if self.reader.buffer:
                self.events.peer_part(self.peer)
            self.events.peer_turn()
        except PeerFault as error:
            if self.transport is not None:
                # The port is left out, because each attempt has another one.
                host = (self.transport.get_extra_info("peername") or ("",))[0]
                self.events.peer_rejected(host, self._tls_mismatch() or str(error))
                self.transport.abort()

    def _end_silence(self) -> None:
        """Raise PeerFault if the bytes that arrive now may be older than receipts. A peer that freezes in the
        middle of a turn sends that turn's frames before it notices the freeze."""
        now_us = _clock.now_us()
        silent_us = now_us - self._heard_us
        if _SILENT_US_MAX < silent_us <= ABSENT_US:
            # After this node's own stall, the bytes may be the only copy of what its clients have popped.
            silent_us -= self.events.busy_us(self._heard_us)
        if silent_us > _SILENT_US_MAX:
            raise PeerFault("the connection was silent for so long that its commands must not run")
        self._heard_us = now_us

    def _tls_mismatch(self) -> str:
        """What is wrong if the peer has sent the beginning of TLS in place of a hello; otherwise ""."""
        if self.hello is not None or not self.reader.buffer.startswith(TLS_START):
            return ""
        why = self.events.options.why_no_tls
        return (
            f"the peer uses TLS, but this node has none{f', because {why}' if why else ''}; they can "
            "connect only while the cluster's setting plain is on"
        )

    def _shake(self, payload: bytes) -> None:
        message = handshake.decode(payload)
        config = self.events.options.node
        transport = self.transport
        if transport is None:
            return
        if self.hello is None:
            if not isinstance(message, handshake.Hello):
                raise PeerFault("the first message must be a hello")
            check_certificate(transport, message.sender)
            # A single node may listen beyond loopback without a secret. Its peers would need no password.
            if not self.events.options.has_secret and not _is_from_here(transport):
                raise PeerFault("this node has no secret, so it accepts no nodes of other machines")
            self.protocol = handshake.common_protocol(
                message.protocol, message.oldest_protocol, self.events.sealed
            )
            if message.cluster_id != config.cluster_id:
                raise PeerFault("a node of another cluster")
            if message.agreement != config.agreement:
                raise PeerFault(
                    f"node {message.sender} runs {message.agreement}, this one {config.agreement}: "
                    "give all nodes of a cluster the same --consensus and --quorum"
                )
            if message.first_map != config.first_map:
                raise PeerFault(
                    f"node {message.sender} was created with other founders, zones, shards, copies, election "
                    "time-outs or clock drift: create all nodes with the same --peers, --shards, "
                    "--replication-factor, --election-timeout-ms and --drift-ppm"
                )
            # A node with an unknown number may have joined just now. It still has to prove that it knows the
            # secret.
            if message.sender == config.node_id or message.receiver != config.node_id:
                raise PeerFault(f"node {message.sender} looked for node {message.receiver}")
            if len(message.nonce) != 16:
                raise PeerFault("a nonce has 16 bytes")
            self.hello = message
            self.nonce = os.urandom(16)
            first_line = message.sender in self.accepted.first_line
            self.secret = handshake.secret_for(self.events.options.secret, message, first_line)
            own = self.events.standing
            refusal = self.events.peer_refusal(message.sender, message.standing, message.synced)
            proof = handshake.proof_of(
                self.secret,
                "acceptor",
                message,
                self.nonce,
                own,
                refusal,
                self.protocol,
                message.synced > 0,
            )
            welcome = handshake.Welcome(
                self.nonce, proof, own, refusal, self.protocol, message.synced > 0
            )
            # An abandoned hello may have waited at the port while the log of a healthy peer went on.
            if refusal and not has_hung_up(transport):
                self.events.peer_rejected(f"node {message.sender}", refusal)
            transport.write(frame(_encode(welcome)))
            if refusal:
                # The refusal is sent before the peer has proved its identity. That is safe: the peer
                # believes it only because the welcome proves that this node knows the secret.
                transport.close()
            return
        refusal = message.refusal if isinstance(message, handshake.Proof) else ""
        expected = handshake.proof_of(
            self.secret,
            "dialer",
            self.hello,
            self.nonce,
            self.events.standing,
            refusal,
            self.protocol,
            self.hello.synced > 0,
        )
        if not isinstance(message, handshake.Proof) or not hmac.compare_digest(
            message.proof, expected
        ):
            raise PeerFault("the peer does not know the cluster's secret")
        if refusal:
            self.events.peer_refuses(self.hello.sender, refusal)
            transport.close()
            return
        # This comes first, because it may also carry out a higher seal that was due.
        self.events.peer_sealed(self.hello.sender, self.hello.oldest_protocol)
        if self.protocol < self.events.sealed:
            raise PeerFault("this node was sealed meanwhile")
        self._replace_older(self.hello.sender)
        self.peer = self.hello.sender
        self.events.peer_met(self.peer, self.hello.standing)
        self.reader.bytes_max = limits.FRAME_BYTES_MAX
        if self.timer is not None:
            self.timer.cancel()

    def _replace_older(self, peer: int) -> None:
        """Cut the older connections of `peer`. Raises PeerFault if a newer one has replaced this
        connection."""
        fence = self.accepted.fence
        if not fence.admits(peer, self.number):
            raise PeerFault(f"node {peer} has connected again since")
        fence.proven(peer, self.number)
        for other in list(self.accepted.live):
            if not fence.admits(other.peer, other.number):
                other.cut()

    def connection_lost(self, exc: Exception | None) -> None:
        if self.timer is not None:
            self.timer.cancel()
        self.transport = None
        self.accepted.live.discard(self)
        if self.hello is not None and not self.peer:
            self._try_other_secret(self.hello.sender)

    def _try_other_secret(self, sender: int) -> None:
        """After a failed handshake, change between all lines of the secret and its first one."""
        if len(handshake.secrets_in(self.secret)) > 1 and 0 < sender <= NODE_ID_MAX:
            self.accepted.first_line.add(sender)
        else:
            self.accepted.first_line.discard(sender)
