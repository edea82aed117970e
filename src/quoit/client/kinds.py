"""What each command does to the connection and the data, as far as a client has to know."""

import enum
import functools
from collections.abc import Iterable
from typing import Any

__all__ = [
    "ENDINGS",
    "HARMLESS",
    "LISTENING",
    "NEWS_WORDS",
    "READS",
    "SCRIPTS",
    "Sent",
    "depth_of",
    "effective_name",
    "ends_watch",
    "in_capitals",
    "is_transaction",
    "is_word",
    "kind_of",
    "kind_of_pipeline",
    "leaves_multi_open",
    "name_of",
    "state_words",
]

_NAMES = """
AUTH BITCOUNT BITFIELD_RO BITPOS CLIENT CLUSTER COMMAND CONFIG CONTRACTS DBSIZE DUMP ECHO EVALSHA_RO EVAL_RO
EXISTS EXPIRETIME FCALL_RO GEODIST GEOHASH GEOPOS GEORADIUSBYMEMBER_RO GEORADIUS_RO GEOSEARCH GET GETBIT
GETRANGE HELLO HEXISTS HEXPIRETIME HGET HGETALL HISTORY HKEYS HLEN HMGET HPEXPIRETIME HPTTL HRANDFIELD HSCAN
HSTRLEN HTTL HVALS INFO KEYS LASTSAVE LCS LINDEX LLEN LOLWUT LPOS LRANGE MEMORY MGET OBJECT PEXPIRETIME
PFCOUNT PING PSUBSCRIBE PTTL PUBLISH PUBSUB PUNSUBSCRIBE RANDOMKEY READONLY READWRITE ROLE SCAN SCARD SCRIPT
SDIFF SELECT SENTINEL SINTER SINTERCARD SISMEMBER SMEMBERS SMISMEMBER SORT_RO SPUBLISH SQL.PULL SQL.READ
SRANDMEMBER SSCAN SSUBSCRIBE STRLEN SUBSCRIBE SUBSTR SUNION SUNSUBSCRIBE TIME TOUCH TTL TYPE UNSUBSCRIBE
UNWATCH WATCH XINFO XLEN XPENDING XRANGE XREAD XREVRANGE ZCARD ZCOUNT ZDIFF ZINTER ZINTERCARD ZLEXCOUNT
ZMSCORE ZRANDMEMBER ZRANGE ZRANGEBYLEX ZRANGEBYSCORE ZRANK ZREVRANGE ZREVRANGEBYLEX ZREVRANGEBYSCORE ZREVRANK
ZSCAN ZSCORE ZUNION
"""
READS = frozenset(_NAMES.split())
"""Commands that change no data, so they may be sent twice. A test compares them with the command table. If a
node dies, subscribers may get a message twice."""
SCRIPTS = ("EVAL", "EVALSHA", "FCALL")
"""Commands that can write and then return an error."""
LISTENING = (
    "SUBSCRIBE", "PSUBSCRIBE", "SSUBSCRIBE", "UNSUBSCRIBE", "PUNSUBSCRIBE", "SUNSUBSCRIBE", "MONITOR",
)  # fmt: skip
"""After these commands, the server sends messages that are no replies."""
NEWS_WORDS = ("invalidate", "tracking-redir-broken")
"""The first word of the messages of CLIENT TRACKING."""
_STATE_NAMES = ("WATCH", "UNWATCH", "MULTI", "EXEC", "DISCARD", "SELECT", "RESET", *LISTENING)
"""Commands that begin or end something that lasts as long as the connection."""
ENDINGS = frozenset(("EXEC", "DISCARD", "RESET"))
"""Commands that end a MULTI."""
_USER_SETTINGS = (["SET", "REQUIREPASS"], ["SET", "ACL-PUBSUB-DEFAULT"])


class Sent(enum.Enum):
    """What a connection sent last: the rows of the table in careful.py."""

    READS = enum.auto()
    STATE = enum.auto()
    """A command that changes only the state of its connection."""
    ATOMIC = enum.auto()
    """One write, or a transaction. It is applied completely or not at all."""
    PIPELINE = enum.auto()
    """A pipeline with writes. The server may have applied only its first commands."""


HARMLESS = (Sent.READS, Sent.STATE)


@functools.lru_cache(1024)
def name_of(name: Any) -> str:
    """The first word of `name` in capitals. Compare only this, because programs spell names in many ways."""
    return next(iter(in_capitals(name).split(maxsplit=1)), "")


@functools.lru_cache(1024)
def state_words(name: Any) -> tuple[str, ...]:
    """The words of `name` in capitals, if the command begins or ends something that lasts as long as the
    connection; otherwise (). redis-py accepts "SELECT 1" as one name."""
    return tuple(in_capitals(name).split()) if name_of(name) in _STATE_NAMES else ()


@functools.lru_cache(1024)
def kind_of(name: Any) -> Sent:
    """The kind of a single command. redis-py passes "CLIENT INFO" as one name."""
    name = name_of(name)
    if name in _STATE_NAMES and name != "EXEC":
        return Sent.STATE
    return Sent.READS if name in READS else Sent.ATOMIC


def effective_name(words: Iterable[Any]) -> Any:
    """The name that decides the kind of a command. This is its first word, or ACL for a CONFIG SET that
    changes users, which must not be sent again like a read."""
    name = next(iter(words))
    if (
        name_of(name) == "CONFIG"
        and " ".join(map(in_capitals, words)).split()[1:3] in _USER_SETTINGS
    ):
        return "ACL"
    return name


def in_capitals(name: Any) -> str:
    """The name of a command or an option as text, in capitals."""
    if isinstance(name, (bytes, bytearray, memoryview)):
        name = bytes(name).decode(errors="replace")
    # For a member of an enum, `str` would not return the text that is sent.
    return (name if isinstance(name, str) else str(name)).upper()


def is_word(reply: object, *words: str) -> bool:
    """Whether `reply` is one of these words, decoded or not. Unlike `in`, this works with `python -bb`."""
    return reply in (map(str.encode, words) if isinstance(reply, bytes) else words)


def is_transaction(names: list[Any]) -> bool:
    """Whether these commands are one transaction and nothing else."""
    return (
        len(names) > 1
        and name_of(names[0]) == "MULTI"
        and name_of(names[-1]) == "EXEC"
        and ENDINGS.isdisjoint(map(name_of, names[1:-1]))
    )


def ends_watch(names: list[Any]) -> bool:
    """Whether one of these commands ends a WATCH."""
    return any(name == "UNWATCH" or name in ENDINGS for name in map(name_of, names))


def leaves_multi_open(names: list[Any], *, was_open: bool) -> bool:
    """Whether the server queues the commands that follow these."""
    for name in map(name_of, reversed(names)):
        if name == "MULTI" or name in ENDINGS:
            return name == "MULTI"
    return was_open


def kind_of_pipeline(names: list[Any]) -> Sent:
    """The kind of several commands that are sent together."""
    transaction = is_transaction(names)
    inner = names[1:-1] if transaction else names
    if all(kind_of(name) in HARMLESS for name in inner):
        return Sent.READS
    return Sent.ATOMIC if transaction else Sent.PIPELINE


def depth_of(names: list[Any]) -> int:
    """How many commands of a pipeline have to be recognized: those up to its last write."""
    writes = [place for place, name in enumerate(names, 1) if kind_of(name) not in HARMLESS]
    return writes[-1] if writes else 1
