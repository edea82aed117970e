"""A command on large values needs memory for its request, its reply and a few values, however many it reads.

A limit on the number of records does not ensure that. limits.md lists the exceptions.
"""

import tracemalloc
from functools import cache

import pytest

from quoit.base import limits
from quoit.data.table import COMMANDS
from quoit.data.view import View
from quoit.shard.batch import Runner
from quoit.shard.items import Item
from quoit.storage.memory import MemoryEngine

COUNT = 128
VALUE_BYTES = 20_000
SPARE_BYTES = 32 * VALUE_BYTES
COPIES = 4
"""A value can exist as a page, decoded, encoded again, and in the whole reply."""

VALUES = [(b"%03d" % number).ljust(VALUE_BYTES, b"x") for number in range(COUNT)]
WORDS = {
    "<value>": VALUES[:1],
    "<values>": VALUES,
    "<names>": [b"%d" % number for number in range(1, COUNT + 1)],
    "<odd-names>": [b"%d" % number for number in range(1, COUNT, 2)],
    "<pairs>": [word for at, value in enumerate(VALUES, 1) for word in (b"%d" % at, value)],
    "<short-pairs>": [b"%d" % (number // 2 + 1) for number in range(2 * COUNT)],
}
"""What the placeholders in the commands stand for. The names also serve as scores and as IDs."""

_STREAM = [*(f"XADD k {id_} f <value>" for id_ in range(1, COUNT + 1)), "XGROUP CREATE k g 0"]
DATA = {
    "strings": ["MSET <pairs>", "RPUSH k <names>"],
    "expiring strings": [f"SET {key} <value> EX 9" for key in range(1, COUNT + 1)],
    "short lists": [f"RPUSH {key} <value>" for key in range(1, COUNT + 1)],
    "hash": ["HSET k <pairs>"],
    "expiring hash": ["HSET k <pairs>", "HEXPIRE k 9 FIELDS 128 <names>"],
    "list": ["RPUSH k <values>"],
    "set": ["SADD k <values>", "SADD short <names>"],
    "sorted set": ["ZADD k <pairs>", "ZADD short <short-pairs>"],
    "stream": [*_STREAM, "XREADGROUP GROUP g c STREAMS k >"],
}

_STRINGS = """MGET <names>; EXISTS <names>; TOUCH <names>; DEL <names>; UNLINK <names>; MSET <pairs>
    MSET <short-pairs>; MSETNX <short-pairs>; BITOP OR to <names>; KEYS *; SCAN 0 COUNT 128
    RANDOMKEY; FLUSHDB"""
_ANY = "DEL k; EXPIRE k 9; RENAME k {k}2; MEMORY USAGE k SAMPLES 0; OBJECT ENCODING k; DUMP k; "
_HASH = """HGETALL k; HKEYS k; HMGET k <names>; HSET k <pairs>; HSET k <short-pairs>; HDEL k <names>
    HGETDEL k FIELDS 128 <names>; HTTL k FIELDS 128 <names>; HEXPIRE k 0 FIELDS 128 <names>
    HSETEX k EX 5 FIELDS 128 <short-pairs>; HSCAN k 0 COUNT 128 NOVALUES; HSCAN k 0 COUNT 128 MATCH 1
    HRANDFIELD k; HRANDFIELD k 4; HRANDFIELD k 128; HRANDFIELD k -500; HRANDFIELD k 4 WITHVALUES
    HRANDFIELD k -4 WITHVALUES"""
BOUNDED = {
    "strings": _STRINGS + "; SORT k GET * LIMIT 0 1",
    "expiring strings": _STRINGS,
    "short lists": "LMPOP 128 <names> LEFT; BLPOP <names> 1; DEL <names>",
    "hash": _ANY + _HASH,
    "expiring hash": _HASH,
    "list": _ANY + """LRANGE k 0 -1; LINDEX k 64; LPOS k none; LREM k 0 none; LREM k -1 <value>
        LINSERT k BEFORE none new; LTRIM k 0 60; LTRIM k 60 -1; LPOP k 100; LMOVE k k LEFT RIGHT
        SORT k BY nosort LIMIT 0 1""",
    "set": _ANY + """SMEMBERS k; SMISMEMBER k <names>; SREM k <names>; SREM k <values>; SRANDMEMBER k 4
        SRANDMEMBER k -4; SPOP k 4; SSCAN k 0 COUNT 128 MATCH none; SUNION k k; SINTER short k
        SDIFF short k""",
    "sorted set": _ANY + """ZRANGE k 0 -1; ZRANGE k 0 200 BYSCORE LIMIT 120 1; ZCOUNT k 0 200
        ZMSCORE k <names>; ZREM k <names>; ZPOPMIN k 4; ZRANDMEMBER k 4; ZRANDMEMBER k -4
        ZSCAN k 0 COUNT 128 MATCH none; ZINTER 2 short k; ZDIFF 2 short k""",
    "stream": _ANY + """XRANGE k - +; XREVRANGE k + - COUNT 1; XREAD COUNT 1 STREAMS k 0; XDEL k <names>
        XTRIM k MAXLEN 1; XTRIM k MAXLEN 60; XTRIM k MINID 120; XADD k MAXLEN ~ 1 * f v; XACK k g <names>
        XPENDING k g - + 128; XCLAIM k g d 0 <names> JUSTID; XAUTOCLAIM k g d 0 0 COUNT 128 JUSTID
        XINFO STREAM k; XINFO STREAM k FULL COUNT 1; XINFO GROUPS k; XGROUP DELCONSUMER k g c""",
}  # fmt: skip
EXCEPTIONS = {
    "strings": "SORT k BY * ALPHA",
    "hash": "COPY k to; RENAME k to; MOVE k 1; HDEL k <odd-names>; HEXPIRE k 9 FIELDS 128 <names>",
    "expiring hash": "HPERSIST k FIELDS 128 <names>",
    "list": "SORT k ALPHA LIMIT 0 1",
    "set": "SINTERCARD 2 k k; SINTER k short; SDIFF k k; SUNIONSTORE to k; SADD k <names>",
    "sorted set": """ZINTERCARD 2 k k; ZINTER 2 k short; ZDIFF 2 k k; ZUNIONSTORE to 1 k
        ZRANGESTORE to k 0 -1; ZREMRANGEBYRANK k 0 60; ZREMRANGEBYSCORE k 0 120
        GEOSEARCH k FROMLONLAT 0 0 BYRADIUS 30000 km COUNT 1""",
}


def cases(table: dict[str, str]) -> list[tuple[str, str]]:
    return [
        (data, command.strip())
        for data, commands in table.items()
        for command in commands.replace("\n", ";").split(";")
    ]


def arguments(command: str) -> list[bytes]:
    return [one for word in command.split() for one in WORDS.get(word, [word.encode()])]


def run(engine: MemoryEngine, args: list[bytes], seq: int):
    """(effects, reply) of a command. Each read returns a new copy, as it does from a disk."""

    def get(key):
        raw = engine.read(key)
        return raw and bytes(memoryview(raw))

    def walk(low, high):
        return ((key, get(key)) for key, _ in engine.walk(low, high))

    view = View(get, walk, 0, 16383, engine_get_many=lambda keys: list(map(get, keys)))
    runner = Runner(view, print)
    runner.context.scripts.now_us = lambda: 0
    item = Item(None, 0, COMMANDS[args[0]], args, 0, 2)
    effects, (reply,) = runner.batch([item], 1, seq, {0: COUNT})
    assert not reply.startswith(b"-")
    return effects, reply


@cache
def filled(data: str) -> tuple[MemoryEngine, int]:
    engine, seq = MemoryEngine(), 0
    for command in DATA[data]:
        effects, _ = run(engine, arguments(command), seq)
        engine.write(effects.groups())
        seq = effects.seq
    return engine, seq


def excess_bytes(data: str, command: str) -> int:
    """The memory that a command takes at its peak, beyond the copies of its request and reply."""
    engine, seq = filled(data)
    args = arguments(command)
    tracemalloc.start()
    try:
        _, reply = run(engine, args, seq)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    return peak - COPIES * (sum(map(len, args)) + len(reply))


@pytest.mark.parametrize(("data", "command"), cases(BOUNDED))
def test_a_command_holds_only_a_few_values_besides_its_request_and_reply(data, command):
    assert excess_bytes(data, command) < SPARE_BYTES


@pytest.mark.parametrize(("data", "command"), cases(EXCEPTIONS))
def test_the_documented_exceptions_hold_more(data, command):
    assert excess_bytes(data, command) > SPARE_BYTES


@pytest.mark.parametrize("count", [4, -20, COUNT])
def test_a_draw_pairs_fields_with_their_values_even_if_pages_are_lost(shard, count):
    shard.run(*arguments("HSET k <pairs>"))
    for lost in [], sorted(shard.engine.keys() - shard.live().keys())[::2]:
        for address in lost:
            del shard.engine[address]
        left = shard.run("HKEYS", "k").count(b"$")
        words = shard.run("HRANDFIELD", "k", count, "WITHVALUES").split(b"\r\n")
        names, values = words[2::4], words[4::4]
        assert len(set(names) if count > 0 else names) == abs(min(count, left))
        assert values == [VALUES[int(name) - 1] for name in names]


def draw_peak(shard, *options) -> tuple[bytes, int]:
    """The reply of HRANDFIELD, and the memory that it takes at its peak."""
    tracemalloc.start()
    try:
        return shard.run("HRANDFIELD", "k", *options), tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()


@pytest.mark.slow
def test_a_draw_holds_large_values_that_hide_among_many_small_ones(shard):
    """A documented limit."""
    shard.run("HSET", "k", *range(1000, 13_000))
    _, before = draw_peak(shard, 200)
    shard.run(*arguments("HSET k <pairs>"))
    _, peak = draw_peak(shard, 200)
    assert peak - before > COUNT * VALUE_BYTES // 2


def test_a_draw_holds_its_values_before_it_is_refused_as_too_large(shard, monkeypatch):
    """A documented limit."""
    monkeypatch.setattr(limits, "FORWARDED_REPLY_BYTES_MAX", VALUE_BYTES)
    shard.run(*arguments("HSET k <pairs>"))
    reply, peak = draw_peak(shard, -1000, "WITHVALUES")
    assert b"can be drawn at once" in reply
    assert peak > COUNT * VALUE_BYTES // 2
