"""Bits of strings."""

import pytest

from tests.compare.real import (
    FAR_S,
    MAX,
    MIN,
    SEEDS,
    Connection,
    commands,
    compare,
    random_commands,
    same,
)

SCRIPT = f"""
SETBIT | SETBIT b 0 | SETBIT b 7 1 | GET b | SETBIT b 7 1 | SETBIT b 7 0 | GET b | SETBIT b 9 1 | GET b
SETBIT b 9 2 | SETBIT b 9 x | SETBIT b x 1 | SETBIT b -1 1 | SETBIT b {1 << 32} 1 | SETBIT b {1 << 35} 1
SETBIT b {MAX} 1 | SETBIT b {MIN} 1 | SETBIT b {MAX + 1} 1 | SETBIT b 1.5 1 | SETBIT b #1 1 | SETBIT b 9 01
SETBIT empty 0 0 | GET empty | SETBIT z 100 0 | STRLEN z | SETBIT t 1 1 | EXPIREAT t {FAR_S} | SETBIT t 2 1
EXPIRETIME t | SETBIT b {1 << 32} x | SETBIT b x x | GETBIT b | GETBIT b 9 | GETBIT b 8 | GETBIT b 1000
GETBIT gone 0 | GETBIT b x | GETBIT b -1 | GETBIT b {1 << 32} | GETBIT b {(1 << 27) - 1} | GETBIT b {MAX}
GETBIT b #0 | SET s foobar | BITCOUNT s | BITCOUNT | BITCOUNT gone | BITCOUNT s 0 0 | BITCOUNT s 1 1
BITCOUNT s 1 1 BYTE | BITCOUNT s 5 30 BIT | BITCOUNT s 5 30 bit | BITCOUNT s 0 -1 BIT | BITCOUNT s -5 -1 BIT
BITCOUNT s -1 -5 | BITCOUNT s 5 1 | BITCOUNT s -100 100 | BITCOUNT s 0 0 FOO | BITCOUNT s x 0
BITCOUNT s 0 x | BITCOUNT s 0 0 BIT x | BITCOUNT s {MIN} {MAX} | BITCOUNT s {MAX} {MAX} BIT
BITCOUNT s {MIN} {MIN} BIT | BITCOUNT gone 0 | BITCOUNT gone x y | BITCOUNT s 100 200 | BITCOUNT s -100 -50
BITCOUNT empty 0 -1 | BITPOS s 1 | BITPOS s 0 | BITPOS s 2 | BITPOS s x | BITPOS | BITPOS s | BITPOS gone 0
BITPOS gone 1 | BITPOS gone 0 5 | BITPOS gone 1 5 10 | BITPOS s 1 1 | BITPOS s 1 1 2 | BITPOS s 1 5 30 BIT
BITPOS s 0 5 30 BIT | BITPOS s 1 -1 | BITPOS s 1 -2 -1 BYTE | BITPOS s 1 3 1 | BITPOS s 1 x | BITPOS s 1 0 x
BITPOS s 1 0 1 FOO | BITPOS s 1 0 1 BIT x | BITPOS s 1 100 | BITPOS s 0 100 | BITPOS s 0 100 200
SETBIT ones 0 1 | BITFIELD ones SET u8 0 255 SET u8 8 255 | BITPOS ones 0 | BITPOS ones 0 0
BITPOS ones 0 0 -1 | BITPOS ones 0 1 | BITPOS ones 0 3 | BITPOS ones 0 2 | BITPOS ones 0 0 5 BIT
BITPOS ones 1 9 12 BIT | BITPOS z 1 | BITPOS z 1 0 -1 | SET nil '' | BITPOS nil 0 | BITPOS nil 1
BITPOS nil 0 0 -1 | BITPOS nil 1 0 | BITPOS s 0 {MIN} {MAX} | BITPOS s 1 {MAX} | BITOP | BITOP AND d
BITOP AND d s | GET d | BITOP and d s b | GET d | BITOP OR d s b ones | GET d | BITOP XOR d s ones gone
GET d | BITOP NOT d s | GET d | BITOP NOT d s b | BITOP FOO d s | BITOP NOT d gone | EXISTS d
BITOP AND d s gone | GET d | BITOP OR d gone nil | EXISTS d | BITOP OR t s | EXPIRETIME t | BITOP AND s s s
BITOP XOR s s s | GET s | BITOP NOT gone nil | BITOP FOO | BITOP OR big ones z | BITFIELD | BITFIELD f
EXISTS f | BITFIELD f GET u8 0 | EXISTS f | BITFIELD f SET u8 0 200 GET u8 0 GET i8 0
BITFIELD f INCRBY u8 0 100 | BITFIELD f OVERFLOW SAT INCRBY u8 0 250
BITFIELD f OVERFLOW FAIL INCRBY u8 0 1 | BITFIELD f OVERFLOW FAIL INCRBY u8 100 1 INCRBY u8 0 1
BITFIELD f OVERFLOW FOO | BITFIELD f OVERFLOW | BITFIELD f GET u64 0 | BITFIELD f GET i64 0
BITFIELD f GET i65 0 | BITFIELD f GET u0 0 | BITFIELD f GET x8 0 | BITFIELD f GET u 0 | BITFIELD f GET ux 0
BITFIELD f GET u8 | BITFIELD f GET u8 x | BITFIELD f GET u8 -1 | BITFIELD f GET u8 #x | BITFIELD f GET U8 0
BITFIELD f GET u08 0 | BITFIELD f GET u8 #1 | BITFIELD f SET i5 #3 -7 GET i5 #3 GET u5 #3
BITFIELD f SET u8 0 -1 | BITFIELD f SET u8 0 x | BITFIELD f SET u8 0 | BITFIELD f SET i64 3 {MIN} GET i64 3
BITFIELD f INCRBY i64 3 -1 | BITFIELD f OVERFLOW SAT INCRBY i64 3 -1
BITFIELD f OVERFLOW SAT INCRBY i64 3 {MIN} INCRBY i64 3 {MIN} | BITFIELD f OVERFLOW FAIL INCRBY i64 3 {MIN}
BITFIELD f OVERFLOW SAT SET i4 0 100 GET i4 0 | BITFIELD f OVERFLOW SAT SET i4 0 -100 GET i4 0
BITFIELD f OVERFLOW FAIL SET i4 0 8 | BITFIELD f OVERFLOW SAT SET u4 0 -1 GET u4 0
BITFIELD f SET u63 1 {MAX} INCRBY u63 1 1 | BITFIELD f GET u8 {1 << 32} | BITFIELD f SET u8 {1 << 32} 1
BITFIELD f SET u8 {MAX} 1 | BITFIELD f GET u8 #{MAX} | BITFIELD f GET u8 #{1 << 32} | BITFIELD f FOO
BITFIELD gone GET u63 0 INCRBY u8 0 0 | GET gone | BITFIELD t GET u8 0 | BITFIELD f SET u8 0 1 GET | GET f
EXPIREAT f {FAR_S} | BITFIELD f SET u1 0 1 | EXPIRETIME f | BITFIELD_RO | BITFIELD_RO f
BITFIELD_RO f GET u8 0 GET i3 #2 | BITFIELD_RO f SET u8 0 1 | BITFIELD_RO f OVERFLOW SAT GET u8 0
BITFIELD_RO none GET u8 0 | XADD x 1-1 f v | SETBIT x 0 1 | GETBIT x 0 | BITCOUNT x | BITCOUNT x 0 0
BITPOS x 1 | BITPOS x 0 0 0 | BITOP OR d x | BITOP OR x s | TYPE x | XADD x 1-1 f v | BITFIELD x GET u8 0
BITFIELD x SET u8 0 1 | BITFIELD_RO x GET u8 0 | BITOP NOT d s x
"""


def judge(args, ours, theirs):
    if len(args) == 3 and args[0].upper() == b"BITCOUNT" and ours == b"-ERR syntax error\r\n":
        # Since Valkey 8.1 the end may be left out.
        return theirs[:1] == b":" or b"not an integer" in theirs
    return same(args, ours, theirs)


@pytest.mark.parametrize("proto", [2, 3])
def test_script(shard, real_port, proto):
    real = Connection(real_port, proto)
    shard.proto = proto
    for args in commands(SCRIPT):
        compare(shard, real, args, judge)


POOLS = {
    "k": [b"k1", b"k2", b"k3", b"k4"],
    "o": [b"0", b"1", b"7", b"8", b"13", b"100", b"1000", b"-1"],
    "p": [b"#0", b"#3", b"0", b"5", b"17", b"64", b"99"],
    "b": [b"0", b"1"],
    "n": [b"0", b"1", b"-1", b"3", b"-3", b"20", b"-20", b"100", b"-100", b"%d" % MIN, b"%d" % MAX],
    # Not the least of all numbers: Redis takes it for a large positive one when it looks for an overflow.
    "x": [
        b"0",
        b"1",
        b"-1",
        b"3",
        b"-20",
        b"100",
        b"%d" % (1 << 62),
        b"%d" % -(1 << 62),
        b"%d" % MAX,
    ],
    "u": [b"BIT", b"BYTE"],
    "w": [b"u1", b"i1", b"u7", b"i8", b"u13", b"i31", b"u63", b"i64"],
    "f": [b"WRAP", b"SAT", b"FAIL"],
    "v": [
        b"",
        b"\xff" * 9,
        b"\0" * 5,
        b"foobar",
        b"\xff\xf0\x00\x01",
        b"\0" * 20 + b"\x10" + b"\xff" * 20,
    ],
    "a": [b"AND", b"OR", b"XOR"],
}
TEMPLATES = """
SET k v | GET k | SETBIT k o b | SETBIT k o b | GETBIT k o | BITCOUNT k | BITCOUNT k n n | BITCOUNT k n n u
BITPOS k b | BITPOS k b n | BITPOS k b n n | BITPOS k b n n u | BITOP a k k k | BITOP a k k | BITOP NOT k k
BITOP a k k k k | DEL k | BITFIELD k GET w p GET w p | BITFIELD k SET w p x GET w p
BITFIELD k OVERFLOW f SET w p x INCRBY w p x | BITFIELD k OVERFLOW f INCRBY w p x OVERFLOW f INCRBY w p x
BITFIELD k INCRBY w p x SET w p x | BITFIELD_RO k GET w p
"""


@pytest.mark.parametrize("seed", SEEDS)
def test_random_commands(shard, real_port, seed):
    real = Connection(real_port)
    for args in random_commands(TEMPLATES, POOLS, seed, 700):
        compare(shard, real, args, judge)
