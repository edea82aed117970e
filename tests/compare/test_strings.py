"""Strings, and what concerns keys of any type."""

import random

import pytest

from quoit.data.effects import encode_effects
from tests.compare.real import (
    FAR_S,
    MAX,
    MIN,
    SEEDS,
    Connection,
    commands,
    compare,
    random_commands,
)

SCRIPT = f"""
GET a | SET a 1 | GET a | GET | GET a b | SET a | SET a 2 FOO | SET a 2 NX | SET a 2 XX | SET b 2 XX
SET b 2 NX | SET b 3 NX XX | SET b 3 XX NX | SET b 3 GET | SET nokey 3 GET | SET nokey 4 NX GET
SET nokey2 4 NX GET | SET nokey3 4 XX GET | GET nokey3 | SET a 1 EX | SET a 1 EX 0 | SET a 1 EX -1
SET a 1 EX x | SET a 1 PX 0 | SET a 1 EX {MAX} | SET a 1 EX {MAX // 1000} | SET a 1 PX {MAX}
SET a 1 EX 10 PX 10 | SET a 1 EX 10 EX 20 | SET a 1 EX 10 KEEPTTL | SET a 1 KEEPTTL EX 10 | SET a 1 EXAT 0
SET a 1 PXAT {FAR_S}000 | PEXPIRETIME a | SET a 2 KEEPTTL | EXPIRETIME a | SET a 2 | EXPIRETIME a
SET a 1 EXAT 1 | GET a | EXISTS a | SET a 1 PERSIST | SET a 1 ex x FOO | SET a 1 NX NX
SET big 9 EXAT {FAR_S} NX GET | SET a v KEEPTTL KEEPTTL | SETNX a 1 | SETNX q 1 | SETNX q | GET q
SETEX a 0 v | SETEX a -5 v | SETEX a x v | SETEX a {MAX} v | SETEX a 100 v | PSETEX a 0 v
PSETEX a 100000 v | GETEX a | GETEX a PXAT {FAR_S}000 | PEXPIRETIME a | GETEX a PERSIST | TTL a
GETEX a EX 0 | GETEX a EX 10 PX 10 | GETEX a EX 10 PERSIST | GETEX a NX | GETEX a KEEPTTL | GETEX a EX
GETEX gone EX 0 | GETEX gone EX x | GETEX gone FOO | GETEX a PXAT 1 | EXISTS a | GETDEL b | GETDEL b
GETDEL | SET a 1 | GETSET a 2 | GETSET new 2 | GETSET a | MGET a nokey zzz a | MGET | MSET a 1 b
MSET a 1 b 2 a 3 | MGET a b | MSETNX a 1 n1 2 | EXISTS n1 | MSETNX n1 1 n2 2 | MSETNX n1 1 n3 | SET i 10
INCR i | DECR i | INCRBY i 5 | DECRBY i 3 | INCRBY i x | INCRBY i 1.5 | INCRBY i '' | INCRBY i +5
INCRBY i 007 | INCRBY i -0 | INCRBY i {MAX} | DECRBY i {MIN} | INCRBY i {MIN} | INCRBY i {MAX + 1}
SET i {MAX} | INCR i | GET i | SET i {MIN} | DECR i | INCRBY i -1 | SET i 012 | INCR i | SET i -0 | INCR i
SET i '' | INCR i | SET i 1a | INCR i | SET i {MAX}0 | INCR i | INCR fresh | DECR fresh2 | INCRBY fresh3 7
DECRBY fresh4 7 | INCRBYFLOAT f 0.1 | INCRBYFLOAT f 0.2 | INCRBYFLOAT f -0.3 | INCRBYFLOAT f 1e3
INCRBYFLOAT f nan | INCRBYFLOAT f inf | INCRBYFLOAT f -inf | INCRBYFLOAT f x | INCRBYFLOAT f ''
INCRBYFLOAT f 1e-17 | INCRBYFLOAT f 1e-18 | INCRBYFLOAT f 3.14159265358979323846 | INCRBYFLOAT f 1e5000
INCRBYFLOAT f 1. | INCRBYFLOAT f .5 | INCRBYFLOAT f +1 | INCRBYFLOAT f 1e | INCRBYFLOAT f -1e-4951
INCRBYFLOAT f 1_0 | SET f 10.50 | INCRBYFLOAT f 0.1 | SET f 5.0e3 | INCRBYFLOAT f 2.0e2 | SET f word
INCRBYFLOAT f 1 | SET f 1e30 | INCRBYFLOAT f 1 | SET f 1e4900 | INCRBYFLOAT f 1 | SET f 1.1e4932
INCRBYFLOAT f 1.1e4932 | SET f -1 | INCRBYFLOAT f 1 | SET f 0 | INCRBYFLOAT f -0
SET f 123456789012345678901234567890 | INCRBYFLOAT f 0.1 | SET f 0.000000000000000005 | INCRBYFLOAT f 0
SET f inf | INCRBYFLOAT f 1 | APPEND ap x | APPEND ap yz | GET ap | APPEND ap '' | STRLEN ap | STRLEN gone
APPEND ap | GETRANGE ap 0 1 | GETRANGE ap 0 -1 | GETRANGE ap -2 -1 | GETRANGE ap -1 -2 | GETRANGE ap 5 9
GETRANGE ap -100 100 | GETRANGE ap 2 1 | GETRANGE ap x 1 | GETRANGE ap 0 1.5 | GETRANGE gone 0 1
GETRANGE ap {MIN} {MAX} | GETRANGE ap {MAX} {MIN} | GETRANGE ap -100 -50 | SUBSTR ap 1 1
GETRANGE ap 0 {MAX} | GETRANGE ap {MAX} {MAX} | GETRANGE ap 0 | SETRANGE ap 1 Q | GET ap | SETRANGE ap 6 W
GET ap | SETRANGE ap -1 x | SETRANGE ap x x | SETRANGE ap 0 '' | SETRANGE gone2 3 '' | EXISTS gone2
SETRANGE gone2 3 abc | GET gone2 | SETRANGE ap 536870912 x | SETRANGE ap {MAX} x | SETRANGE gone3 {MAX} ''
SETRANGE ap -5 '' | DEL a b nokey a | UNLINK n1 n1 | DEL | EXISTS q q nokey | TOUCH q q gone | TYPE q
TYPE gone | RENAME gone x | RENAME q q | RENAME gone gone | SET r1 v PXAT {FAR_S}000 | SET r2 w
RENAME r1 r2 | GET r2 | PEXPIRETIME r2 | EXISTS r1 | RENAMENX gone x | RENAMENX r2 r2 | SET r3 z
RENAMENX r2 r3 | RENAMENX r2 r4 | PEXPIRETIME r4 | RENAME r3 r4 | PEXPIRETIME r4 | SET r5 z EXAT {FAR_S}
COPY r5 r6 | PEXPIRETIME r6 | COPY r5 r6 | COPY r4 r6 REPLACE | PEXPIRETIME r6 | COPY r4 r4 | COPY gone r6
COPY gone r6 REPLACE | EXISTS r6 | COPY r4 r7 DB 99 | COPY r4 r7 DB x | COPY r4 r7 DB | COPY r4 r7 FOO
COPY r4 r7 DB -1 | COPY r4 r7 DB 99999999999 | COPY r4 r7 REPLACE REPLACE | COPY r4 r4 DB 0 | MOVE r4 0
MOVE r4 99 | MOVE r4 x | MOVE r4 99999999999 | EXPIRE gone 10 | EXPIRE r4 x | EXPIRE r4 {MAX}
EXPIRE r4 {MIN} | EXPIRE r4 10 FOO | EXPIRE r4 {MAX // 1000} | PEXPIRE r4 {MAX} | EXPIRE r4 9223372036854775
PEXPIREAT r4 {MAX} | TTL gone | PEXPIRETIME r4 | PERSIST r4 | PERSIST r4 | PERSIST gone | TTL r4 | PTTL r4
EXPIRETIME r4 | PEXPIREAT r4 {FAR_S}000 XX | PEXPIREAT r4 {FAR_S}000 GT | PEXPIREAT r4 {FAR_S}000 LT
PEXPIREAT r4 {FAR_S}001 NX | PEXPIREAT r4 {FAR_S}001 XX GT | PEXPIREAT r4 {FAR_S}001 GT
PEXPIREAT r4 {FAR_S}001 LT | PEXPIREAT r4 {FAR_S}000 LT XX | PEXPIRETIME r4 | EXPIRETIME r4
EXPIREAT r4 {FAR_S} NX XX | EXPIREAT r4 {FAR_S} GT LT | EXPIREAT r4 {FAR_S} NX GT
EXPIREAT r4 {FAR_S} NX LT | EXPIREAT r4 {FAR_S} nx nx | EXPIREAT r4 {FAR_S} GT gt | PEXPIREAT r4 x NX XX
EXPIREAT r4 {FAR_S + 5} XX | EXPIRETIME r4 | EXPIRE r4 -1 | EXISTS r4 | SET e1 v | EXPIREAT e1 0 | EXISTS e1
SET e1 v | PEXPIRE e1 0 | GET e1 | SET e1 v | PEXPIREAT e1 -5 | GET e1 | SET e1 v | EXPIRE e1 100 | TTL e1
SET e1 v EXAT {FAR_S} | APPEND e1 w | PEXPIRETIME e1 | SETRANGE e1 0 x | PEXPIRETIME e1 | GETSET e1 5
PEXPIRETIME e1 | SET e1 5 EXAT {FAR_S} | INCR e1 | PEXPIRETIME e1 | INCRBYFLOAT e1 1.5 | PEXPIRETIME e1
SET e1 5 EXAT {FAR_S} | MSET e1 6 | PEXPIRETIME e1 | OBJECT ENCODING gone | OBJECT ENCODING e1
OBJECT FOO e1 | OBJECT FREQ e1 | OBJECT FREQ gone | OBJECT REFCOUNT gone | OBJECT ENCODING | OBJECT IDLETIME
OBJECT HELP x | SET o 12345 | OBJECT ENCODING o | SET o 012 | OBJECT ENCODING o | SET o {"x" * 44}
OBJECT ENCODING o | SET o {"x" * 45} | OBJECT ENCODING o | SET o {MAX} | OBJECT ENCODING o | SET o {MAX + 1}
OBJECT ENCODING o | OBJECT IDLETIME gone | MEMORY USAGE gone | MEMORY USAGE o SAMPLES | MEMORY USAGE o FOO 1
MEMORY FOO | MEMORY USAGE | KEYS | KEYS zz* | KEYS r? | KEYS e[0-9] | KEYS e[^0-9] | KEYS \\o | KEYS i
KEYS [ | SCAN x | SCAN 0 COUNT 0 | SCAN 0 COUNT x | SCAN 0 COUNT | SCAN 0 FOO 1 | SCAN 0 COUNT -1
SCAN 99999999999999999999999 | DBSIZE | DBSIZE x | FLUSHDB X | FLUSHALL ASYNC SYNC | RANDOMKEY x
SET l1 ohmytext | SET l2 mynewtext | LCS l1 l2 | LCS l1 l2 LEN | LCS l1 l2 IDX | LCS l1 l2 IDX MINMATCHLEN 4
LCS l1 l2 IDX MINMATCHLEN 4 WITHMATCHLEN | LCS l1 l2 LEN IDX | LCS l1 gone | LCS gone gone IDX
LCS l1 l2 FOO | LCS l1 l2 MINMATCHLEN | LCS l1 l2 MINMATCHLEN x IDX | LCS l1 gone LEN
LCS l1 l1 IDX WITHMATCHLEN | FLUSHDB SYNC | DBSIZE | RANDOMKEY | SET only 1 | RANDOMKEY | FLUSHALL async
DBSIZE | KEYS *
"""


@pytest.mark.parametrize("proto", [2, 3])
def test_script(shard, real_port, proto):
    real = Connection(real_port, proto)
    shard.proto = proto
    for args in commands(SCRIPT):
        compare(shard, real, args)


KEYS = [b"k%d" % number for number in range(6)]
NUMBERS = [b"0", b"1", b"-1", b"7", b"%d" % MAX, b"%d" % MIN, b"1.5", b"x", b"", b"-3", b"2"]
VALUES = [b"", b"a", b"abcabc", b"10", b"-5", b"3.25", b"1e2", b"%d" % MAX, b"x" * 50, b"\x00\xff"]
FAR = [b"%d" % (FAR_S + number) for number in range(4)]
TEMPLATES = """
GET k | SET k v | SET k v NX | SET k v XX GET | SET k v KEEPTTL | SET k v GET | SET k v EXAT t | SETNX k v
GETEX k | GETEX k PERSIST | GETEX k EXAT t | GETDEL k | GETSET k v | MGET k k k | STRLEN k | MSET k v k v
MSETNX k v k v | INCR k | DECR k | INCRBY k n | DECRBY k n | INCRBYFLOAT k n | INCRBYFLOAT k v | APPEND k v
GETRANGE k n n | SETRANGE k s v | DEL k k | EXISTS k k | TYPE k | RENAME k k | RENAMENX k k | COPY k k
COPY k k REPLACE | EXPIREAT k t | EXPIREAT k t NX | EXPIREAT k t XX | EXPIREAT k t GT | EXPIREAT k t LT
EXPIRETIME k | PEXPIRETIME k | PERSIST k | TTL k | EXPIRE k n | DBSIZE | KEYS * | KEYS k[1-3] | LCS k k
LCS k k LEN | LCS k k IDX WITHMATCHLEN | LCS k k IDX | UNLINK k | TOUCH k k
"""
POOLS = {"k": KEYS, "v": VALUES, "n": NUMBERS, "t": FAR, "s": [b"0", b"3", b"60", b"-1"]}


@pytest.mark.parametrize("seed", SEEDS)
def test_random_commands(shard, real_port, seed):
    real = Connection(real_port)
    for args in random_commands(TEMPLATES, POOLS, seed, 700):
        compare(shard, real, args)


@pytest.mark.slow
def test_glob_as_in_redis(shard, real_port):
    """Random patterns and names over a small alphabet, through KEYS."""
    rng = random.Random(5)
    real = Connection(real_port)
    for number in range(150):
        name = bytes(rng.choice(b"ab-]^\\") for _ in range(number % 6))
        compare(shard, real, [b"SET", name, b"1"])
    for _ in range(600):
        pattern = bytes(rng.choice(b"ab-]^\\[[*??a") for _ in range(rng.randrange(0, 9)))
        compare(shard, real, [b"KEYS", pattern])


LARGE_POOLS = {
    "k": [b"k1", b"k2", b"{k1}3"],
    "o": [b"0", b"3", b"4095", b"4096", b"8192", b"20000", b"60001"],
    "e": [b"-1", b"-4097", b"5", b"4096", b"30000", b"99999"],
    "b": [b"0", b"1", b"40000", b"65536", b"399999"],
    "v": [b"a", b"\0", b"\0" * 5000, b"abc" * 3000, b"x" * 20000],
    "t": FAR,
}
LARGE_TEMPLATES = """
SET k v | SETRANGE k o v | SETRANGE k o v | SETRANGE k o v | APPEND k v | GET k | GET k | GETRANGE k o e
GETRANGE k o e | STRLEN k | SETBIT k b 1 | SETBIT k b 0 | GETBIT k b
BITFIELD k SET i33 b 77 GET u20 b INCRBY i9 b 5 | BITCOUNT k | BITPOS k 1 o | BITOP OR k k k | MGET k k
EXPIREAT k t | EXPIRETIME k | PERSIST k | COPY k k REPLACE | RENAME k k | DEL k | GETEX k PERSIST | GETDEL k
GETSET k v | SET k v GET | SET k v XX KEEPTTL | TYPE k | INCR k | EXISTS k | PFCOUNT k | SORT k
"""


@pytest.mark.parametrize("seed", SEEDS)
def test_large_strings_that_are_changed_in_place(shard, real_port, seed):
    real = Connection(real_port)
    for args in random_commands(LARGE_TEMPLATES, LARGE_POOLS, seed, 500):
        compare(shard, real, args)
    shard.run(b"DEL", *LARGE_POOLS["k"])
    assert not [address for address in shard.engine if address[:1] != b"x"], "pages were left"


def test_a_change_of_a_large_string_is_a_small_entry(shard):
    shard.run(b"SETRANGE", b"k", 1 << 20, b"x")
    shard.view.begin_batch(shard.now_ms, shard.seq, shard.counts)
    shard.handle([b"SETBIT", b"k", b"4000000", b"1"])
    assert len(encode_effects(shard.view.finish())) < 500
