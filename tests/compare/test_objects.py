"""Commands that take any type: COPY, MOVE, RENAME, DUMP, RESTORE, OBJECT."""

import random

import hiredis
import pytest

from quoit.base.checksum import crc32c
from tests.compare.real import (
    FAR_S,
    MAX,
    SEEDS,
    Connection,
    commands,
    compare,
    random_commands,
    same,
)

LONG = "x" * 65


def many(count, text="v{0}"):
    return " ".join(text.format(number) for number in range(count))


SCRIPT = f"""
RPUSH l {many(9)} | OBJECT ENCODING l | RPUSH l2 {"x" * 8180} | OBJECT ENCODING l2 | RPUSH l3 {"x" * 8200}
OBJECT ENCODING l3 | RPUSH l4 {many(2000)} | OBJECT ENCODING l4 | SADD s 1 2 -3 | OBJECT ENCODING s
SADD s a | OBJECT ENCODING s | SADD s2 {many(512, "{0}")} | OBJECT ENCODING s2 | SADD s3 {many(513, "{0}")}
OBJECT ENCODING s3 | SADD s4 {many(128)} | OBJECT ENCODING s4 | SADD s4 more | OBJECT ENCODING s4
SADD s5 {LONG} | OBJECT ENCODING s5 | SADD s6 1 01 | OBJECT ENCODING s6 | HSET h f v | OBJECT ENCODING h
HSET h f {LONG} | OBJECT ENCODING h | HSET h2 {LONG} v | OBJECT ENCODING h2 | HSET h3 {many(1200)}
OBJECT ENCODING h3 | ZADD z 1 a | OBJECT ENCODING z | ZADD z2 1 {LONG} | OBJECT ENCODING z2
ZADD z3 {many(128, "{0} v{0}")} | OBJECT ENCODING z3 | ZADD z3 1 more | OBJECT ENCODING z3 | XADD x 1-1 f v
OBJECT ENCODING x | OBJECT REFCOUNT l4 | TYPE z | TYPE h | TYPE s | TYPE l | MEMORY USAGE gone | DUMP
DUMP gone | RESTORE | RESTORE k 0 | RESTORE k 0 x | RESTORE k 0 '' | RESTORE k -1 x | RESTORE k x x
RESTORE l 0 x | RESTORE l x x | RESTORE l 0 x REPLACE | RESTORE k 0 x FOO | RESTORE k 0 x IDLETIME
RESTORE k 0 x IDLETIME -1 | RESTORE k 0 x IDLETIME x | RESTORE k 0 x FREQ 256 | RESTORE k 0 x FREQ -1
RESTORE k 0 x FREQ 1 IDLETIME 1 | RESTORE k 0 x FREQ x | RESTORE k 0 x ABSTTL REPLACE IDLETIME 5
RESTORE l 0 x IDLETIME 5 | DUMP l x | CLONE l new 0 | CLONE l new 0 | CLONE l new 0 REPLACE
CLONE l4 new 0 REPLACE | PEXPIRETIME new | CLONE l new {FAR_S}000 ABSTTL REPLACE | PEXPIRETIME new
CLONE l new 5 ABSTTL REPLACE | EXISTS new | CLONE l new 100000 | TTL new | CLONE x x2 0 FREQ 5
XRANGE x2 - + | CLONE l new2 {MAX} ABSTTL | PEXPIRETIME new2 | COPY l l | COPY l l4 | COPY l l4 REPLACE
RENAMENX l z | RENAME l z | EXISTS l | MOVE z 5 | EXISTS z | COPY s3 s9 DB 5 | COPY s3 s9 DB 5 | SELECT 5
TYPE z | TYPE s9 | DUMP s9x | FLUSHDB | SELECT 0 | DBSIZE | HSET he f v g w
HEXPIREAT he {FAR_S} FIELDS 1 f | CLONE he he2 0 | HEXPIRETIME he2 FIELDS 2 f g | HGET he2 f | SET str 5
CLONE str str2 0 | GET str2 | APPEND str2 x | CLONE str2 str 0 REPLACE | GET str
HSET h4 {many(1024)} | OBJECT ENCODING h4 | HSET h4 one more | OBJECT ENCODING h4
"""


def judge(args, ours, theirs):
    if args[0].upper() == b"RESTORE" and b"checksum are wrong" in ours:
        return theirs == b"-ERR DUMP payload version or checksum are wrong\r\n"
    return same(args, ours, theirs)


def run(shard, real, args):
    """One command. CLONE is DUMP of the first key and RESTORE of the second."""
    if args[0] == b"SELECT":
        real.run(args)
        shard.db = int(args[1])
    elif args[0] == b"CLONE":
        replies = []
        for run_one in (lambda *parts: real.run(list(parts)), shard.run):
            reader = hiredis.Reader()
            reader.feed(run_one(b"DUMP", args[1]))
            dumped = reader.gets()
            replies.append(dumped and run_one(b"RESTORE", args[2], args[3], dumped, *args[4:]))
        assert replies[0] == replies[1], f"{args}: {replies}"
    else:
        compare(shard, real, args, judge)


@pytest.mark.parametrize("proto", [2, 3])
def test_script(shard, real_port, proto):
    real = Connection(real_port, proto)
    shard.proto = proto
    for args in commands(SCRIPT):
        run(shard, real, args)


POOLS = {
    "k": [b"k1", b"k2", b"{k1}3", b"k4", b"k5"],
    "n": [b"%d" % number for number in range(1000)],
    "g": [b"g1", b"g2"],
    "d": [b"0", b"0", b"3"],
    "m": [b"%d-*" % number for number in range(1, 99)],
    "t": [b"%d" % (FAR_S + number) for number in range(4)],
}
TEMPLATES = f"""
RPUSH k {many(300, "n")} | RPUSH k n n | SADD k {many(300, "n")} | SADD k n n | ZADD k {many(400, "n")}
ZADD k n n | HSET k {many(300, "n")} | HSET k n n | XADD k m n {"x" * 300} | XADD k m n n
XGROUP CREATE k g 0 MKSTREAM | XREADGROUP GROUP g c STREAMS k > | DEL k | COPY k k | COPY k k REPLACE
COPY k k REPLACE | COPY k k DB d REPLACE | MOVE k d | RENAME k k | RENAME k k | RENAMENX k k | CLONE k k 0
CLONE k k 0 REPLACE | LRANGE k 0 -1 | HGETALL k | SMEMBERS k | ZRANGE k 0 -1 WITHSCORES | SELECT d | TYPE k
EXPIREAT k t | EXPIRETIME k | DBSIZE | XRANGE k - + | XPENDING k g | XINFO GROUPS k | SET k n | GET k
EXPIRE k 0
"""


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
def test_random_commands(shard, real_port, seed):
    real = Connection(real_port)
    for args in random_commands(TEMPLATES, POOLS, seed, 700):
        run(shard, real, args)
    for database in (0, 3):
        shard.db = database
        shard.run(b"DEL", *POOLS["k"])
    assert not [address for address in shard.engine if address[:1] != b"x"], "pages were left"


def test_memory_usage_counts_pages(shard):
    shard.run(b"SADD", b"k", *(b"%0100d" % number for number in range(1000)))
    assert 100_000 < int(shard.run(b"MEMORY", b"USAGE", b"k")[1:]) < 200_000


@pytest.mark.slow
def test_a_payload_that_somebody_made_up_is_refused_or_harmless(shard):
    """Random changes of real payloads, with the right checksum."""
    rng = random.Random(1)
    shard.run(b"XADD", b"x", b"1-1", b"f", b"v")
    shard.run(b"XGROUP", b"CREATE", b"x", b"g", b"0")
    shard.run(b"XREADGROUP", b"GROUP", b"g", b"c", b"STREAMS", b"x", b">")
    reader = hiredis.Reader()
    reader.feed(shard.run(b"DUMP", b"x"))
    good = reader.gets()[:-4]
    refused = 0
    for _ in range(3000):
        body = bytearray(good)
        for _ in range(rng.randrange(1, 4)):
            body[rng.randrange(1, len(body))] = rng.choice((rng.randrange(256), rng.randrange(8)))
        payload = bytes(body) + crc32c(bytes(body)).to_bytes(4, "big")
        reply = shard.run(b"RESTORE", b"y", b"0", payload, b"REPLACE")
        assert reply in (b"+OK\r\n", b"-ERR Bad data format\r\n")
        refused += reply[:1] == b"-"
        for args in (
            (b"XINFO", b"STREAM", b"y", b"FULL"),
            (b"XAUTOCLAIM", b"y", b"g", b"d", b"0", b"0"),
            (b"DUMP", b"y"),
        ):
            shard.run(*args)
    assert 0 < refused < 3000
