"""The messages between nodes. In each turn a node sends one Frame to each peer, encoded as msgpack.

    Frame    [agreement, forwards, replies, refused, services, synced, moment]
    service  [number, payload]: a message that only the service with that number can read

Later versions may add services, and fields to the end of a Frame. A node ignores those that it does not know.
Each request has an id that is unique on the sending node and never reused, and the reply contains that id.
If the connection breaks, only commands that the leader recognizes are sent again (shard/receipts.py). Small
replies are sent again after a broken connection (kept_replies.py), and a node ignores those that it does not
expect.
"""

import struct

import msgspec

from quoit.base import limits
from quoit.base.errors import PeerFault
from quoit.paxos.messages import PaxosMessage
from quoit.raft.messages import RaftMessage
from quoit.shard.receipts import Once

__all__ = [
    "AFTER_WRITE",
    "BURST_SHIFT",
    "FOLLOWS",
    "ONCE",
    "THROTTLED",
    "PROTO3",
    "SESSION_SHIFT",
    "SPANNING_FLAG",
    "TRANSACTION",
    "WATCH_VERSIONS",
    "CoreMessage",
    "Forward",
    "Frame",
    "TransactionForward",
    "decode_frame",
    "decode_once",
    "decode_transaction",
    "encode_frame",
    "encode_once",
    "encode_transaction",
    "fits",
]

PROTO3 = 1
"""Forward flag: the client speaks RESP3."""
AFTER_WRITE = 2
"""Forward flag: the read comes after an unanswered write of its session, so it must join a batch."""
WATCH_VERSIONS = 4
"""Forward flag: the reply is the versions of the keys (WATCH)."""
TRANSACTION = 8
"""Forward flag: the command is an EXEC, and its only argument is an encoded TransactionForward."""
SPANNING_FLAG = 16
"""Forward flag, with TRANSACTION: the keys are in several shards, and the receiver leads one of them."""
FOLLOWS = 32
"""Forward flag: earlier commands of the pipeline have no reply yet. Releases up to 7a255f2 never set it."""
ONCE = 64
"""Forward flag: after the arguments comes what makes the command recognizable (`encode_once`)."""
BURST_SHIFT = 8
SESSION_SHIFT = 24
"""Above the flags there are 16 bits for the burst's number (session.py), then the pipeline's id."""
THROTTLED = -1
"""Stands in place of the leader in a refusal. The client must first receive earlier replies."""

Forward = tuple[int, int, int, int, list[bytes]]
"""(request id, shard, flags, db, arguments)."""
CoreMessage = RaftMessage | PaxosMessage
"""A message between agreement cores."""


class TransactionForward(msgspec.Struct, frozen=True, array_like=True, tag=100):
    """An EXEC for the shard's leader."""

    request: int
    shard: int
    proto: int
    watched: list[tuple[int, bytes, int]]
    """(db, key, version that WATCH saw)."""
    commands: list[tuple[int, list[bytes]]]
    """(db, arguments), in order."""
    alone: bool = False
    """Whether the client sent the only command without MULTI."""
    rights: bytes = b""
    """What its scripts may call. Users exist only from level 8 on, so no receiver ignores this."""


class Frame(msgspec.Struct, array_like=True):
    """Everything that a node sends to a peer in one turn."""

    core: list[tuple[int, CoreMessage]] = []
    """(shard, message)."""
    forwards: list[Forward] = []
    replies: list[tuple[int, bytes]] = []
    """(request id, encoded RESP reply). A reply that is too large for a frame comes in parts, each with the
    negative request id, and ends with an empty part. An end without parts means that the reply is too large
    to be sent."""
    refused: list[tuple[int, int]] = []
    """(request id, leader): commands that were provably not applied, and who leads their shard. Instead of
    the leader there may be 0 (unknown) or THROTTLED."""
    services: list[tuple[int, bytes]] = []
    """(number of the service, payload)."""
    synced: int = 0
    """Sequence number of the newest durable record in the sender's log (rollback_guard.py)."""
    moment: int = 0
    """The latest moment that the sender knows (shard/history_clock.py)."""


_once = struct.Struct(">10sQ???")
_once_with_attempt = struct.Struct(">10sQ???Q")
_encode = msgspec.msgpack.Encoder().encode
_decode = msgspec.msgpack.Decoder(Frame).decode
_decode_transaction = msgspec.msgpack.Decoder(TransactionForward).decode


def encode_frame(frame: Frame) -> bytes:
    """The frame as bytes, without a length."""
    return _encode(frame)


def fits(frame: Frame) -> bool:
    """Whether a peer accepts the frame, whatever `synced` and `moment` will be. A larger one would break the
    connection. This encodes the frame, so ask only about large ones."""
    longest = msgspec.structs.replace(frame, synced=1 << 62, moment=1 << 62)
    return len(_encode(longest)) <= limits.FRAME_BYTES_MAX


def encode_once(once: Once) -> bytes:
    """The last argument of a forward with the flag ONCE: place, number and flags, and from level 9 on the
    attempt, if there is one."""
    fields = once.place, once.number, once.is_kept, once.is_again, once.gives_back
    return _once_with_attempt.pack(*fields, once.attempt) if once.attempt else _once.pack(*fields)


def decode_once(raw: bytes) -> Once:
    """What `encode_once` has returned. Raises PeerFault if it is invalid."""
    try:
        return Once(*(_once if len(raw) == _once.size else _once_with_attempt).unpack(raw))
    except struct.error as error:
        raise PeerFault(f"a peer sent a command that cannot be read: {error}") from None


def encode_transaction(transaction: TransactionForward) -> bytes:
    """The only argument of a forward with the flag TRANSACTION."""
    return _encode(transaction)


def decode_transaction(payload: bytes) -> TransactionForward:
    """The transaction in `payload`. Raises PeerFault if it is invalid."""
    try:
        return _decode_transaction(payload)
    except (msgspec.MsgspecError, ValueError, RecursionError) as error:
        raise PeerFault(f"a peer sent a transaction that cannot be read: {error}") from None


def decode_frame(payload: bytes) -> Frame:
    """The frame in `payload`. Raises PeerFault if it is invalid."""
    try:
        return _decode(payload)
    except (msgspec.MsgspecError, ValueError, RecursionError) as error:
        raise PeerFault(f"a peer sent a frame that cannot be read: {error}") from None
