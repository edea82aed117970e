"""A receipt (receipts.py) is a record in the engine:

    "r" shard(u32 BE) name(8) place(u16 BE) -> number(u64 BE) stamp_ms(u64 BE) reply

    name      random, and secret: whoever knows it could read a reply
    stamp_ms  the shard's time when the write ran

The reply of a blocking pop may begin with its holders (holders.py).

A *pin* (forgetting.py) has the place 0xFFFF, which no command uses, and the reply OK. Its number is one below
its repetition's, so a merge keeps the newer pin. Older releases take it for an ordinary receipt.
"""

import struct

from quoit.shard.holders import Holders

__all__ = [
    "BLOCKING_PLACES", "FIRST_PLACE", "HEAD", "HEAD_SIZE", "LAST_PLACE", "NAME_END", "REPLY_BYTES_MAX",
    "TOO_LARGE", "TOO_OLD", "Kept", "number_of", "pin_key", "stamp_of", "with_reply",
]  # fmt: skip

REPLY_BYTES_MAX = 64 * 1024
TOO_LARGE = b"-UNKNOWN this was applied, but its reply was too large to be kept and is lost\r\n"
TOO_OLD = b"-UNKNOWN this was applied long ago, and its reply is lost\r\n"
NAME_END = 13
"""Length of the prefix, the shard's number and the session's name in an engine key."""

FIRST_PLACE = b"\0\0"
"""The place of a command that is sent alone, and of the first one of a pipeline."""
BLOCKING_PLACES = 0xFF00
"""The first of the places for blocking commands. Pipelines with more commands than this may use them, too."""
LAST_PLACE = b"\xff\xfe"
"""Only the longest pipeline reaches this place. A removal in parts notes here that it has begun."""

HEAD = struct.Struct(">QQ")
HEAD_SIZE = HEAD.size

Kept = dict[bytes, bytes | None]
"""Engine key -> receipt, or None to delete it."""


def number_of(receipt: bytes) -> int:
    """The number of the receipt's command in its session."""
    number: int = HEAD.unpack_from(receipt)[0]
    return number


def stamp_of(receipt: bytes) -> int:
    """The shard's time when the command ran."""
    stamp_ms: int = HEAD.unpack_from(receipt)[1]
    return stamp_ms


def pin_key(key: bytes) -> bytes:
    """The engine key of the pin for the session that has a receipt under `key`."""
    return key[:NAME_END] + b"\xff\xff"


def with_reply(receipt: bytes, reply: bytes) -> bytes:
    """The same receipt with another reply."""
    return receipt[:HEAD_SIZE] + Holders.split(receipt[HEAD_SIZE:])[0].before(reply)
