"""Lists."""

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
)

SCRIPT = f"""
LPUSH l a b c | RPUSH l d e | LRANGE l 0 -1 | LPUSH l | RPUSH l | LLEN l | LLEN gone | LLEN | TYPE l
LPUSHX gone a | RPUSHX gone a b | EXISTS gone | LPUSHX l 1 2 | RPUSHX l 3 4 | LRANGE l 0 -1 | LPUSHX l
SET s v | LPUSH s a | RPUSH s a | LPUSHX s a | LPOP s | RPOP s 1 | LLEN s | LRANGE s 0 1 | LINDEX s 0
LSET s 0 a | LINSERT s BEFORE a b | LREM s 0 a | LTRIM s 0 1 | LPOS s a | LMOVE s l LEFT LEFT
LMOVE l s LEFT LEFT | RPOPLPUSH s l | RPOPLPUSH l s | LMPOP 1 s LEFT | LMPOP 2 gone s LEFT | GET l
LRANGE l 0 -1 | LRANGE l 1 2 | LRANGE l -3 -2 | LRANGE l 5 100 | LRANGE l 100 200 | LRANGE l 3 2
LRANGE l -100 1 | LRANGE l {MIN} {MAX} | LRANGE l {MAX} {MIN} | LRANGE l x 1 | LRANGE l 0 1.5
LRANGE gone 0 -1 | LRANGE gone x 1 | LRANGE s x 1 | LRANGE l 0 -100 | LRANGE l -1 -1 | LRANGE l 0
LINDEX l 0 | LINDEX l -1 | LINDEX l 8 | LINDEX l 9 | LINDEX l -9 | LINDEX l -10 | LINDEX l x
LINDEX gone 0 | LINDEX gone x | LINDEX s x | LINDEX l {MIN} | LINDEX l {MAX} | LINDEX l
LSET l 0 first | LSET l -1 last | LSET l 9 x | LSET l -10 x | LSET l x x | LSET gone 0 x | LSET gone x x
LSET s x x | LSET l 0 | LRANGE l 0 -1
LINSERT l BEFORE a new | LINSERT l after a new2 | LINSERT l AFTER last end | LINSERT l before first start
LINSERT l BEFORE nothing x | LINSERT gone BEFORE a x | LINSERT l MIDDLE a x | LINSERT gone MIDDLE a x
LINSERT l BEFORE a | LRANGE l 0 -1 | EXISTS gone
RPUSH r x a x b x c x | LREM r 1 x | LREM r -1 x | LRANGE r 0 -1 | LREM r 0 x | LREM r 0 x | LREM r x a
LREM gone 0 a | LREM gone x a | LREM r -5 a | LREM r {MIN} b | LRANGE r 0 -1 | LREM r {MAX} c | EXISTS r
LREM r 0
RPUSH t 0 1 2 3 4 5 6 7 8 9 | LTRIM t 1 -2 | LRANGE t 0 -1 | LTRIM t -3 100 | LRANGE t 0 -1 | LTRIM t x 1
LTRIM gone 0 1 | LTRIM gone x 1 | LTRIM t 0 -1 | LTRIM t 2 1 | EXISTS t | RPUSH t a b | LTRIM t 5 9 | EXISTS t
RPUSH t a b | LTRIM t {MIN} {MAX} | LLEN t | LTRIM t -100 -50 | LLEN t | LTRIM t 0
RPUSH p a b c 1 2 3 c c | LPOS p c | LPOS p z | LPOS p c RANK 2 | LPOS p c RANK -1 | LPOS p c RANK -3
LPOS p c RANK 4 | LPOS p c RANK 0 | LPOS p c RANK x | LPOS p c RANK {MIN} | LPOS p c RANK {MIN + 1}
LPOS p c COUNT 0 | LPOS p c COUNT 2 | LPOS p c COUNT 2 RANK -1 | LPOS p c COUNT -1 | LPOS p c COUNT x
LPOS p c RANK 2 COUNT 5 | LPOS p c MAXLEN 2 | LPOS p c MAXLEN 3 | LPOS p c MAXLEN 0 | LPOS p c MAXLEN -1
LPOS p c MAXLEN 1 RANK -1 COUNT 0 | LPOS p c MAXLEN x | LPOS p z COUNT 0 | LPOS gone c | LPOS gone c COUNT 0
LPOS p c FOO 1 | LPOS p c RANK | LPOS p c rank 1 count 1 maxlen 100 | LPOS p | LPOS p c COUNT {MAX}
LPOS gone c RANK 0 | LPOS p c RANK 0 FOO | LPOS p c COUNT 1 COUNT 2 | LPOS p c RANK -2 COUNT 0 MAXLEN 7
LPOP p | RPOP p | LPOP p 0 | LPOP p 2 | RPOP p 2 | LPOP p -1 | LPOP p x | LPOP p 1 1 | RPOP p 1 1
LPOP gone | LPOP gone 1 | LPOP gone 0 | RPOP gone 1 | RPOP gone | LPOP gone x | LPOP | LPOP p 100 | EXISTS p
LPOP p {MAX} | RPUSH p a b | RPOP p {MAX} | RPUSH p a b | LPOP p {MAX}0
RPUSH m a b c | LMOVE m n LEFT RIGHT | LMOVE m n RIGHT LEFT | LRANGE n 0 -1 | LMOVE m m LEFT RIGHT
LMOVE n n LEFT RIGHT | LRANGE n 0 -1 | LMOVE n n RIGHT RIGHT | LMOVE n n LEFT LEFT | LMOVE n m UP LEFT
LMOVE n m LEFT UP | LMOVE gone m LEFT LEFT | LMOVE gone s LEFT LEFT | LMOVE gone m UP LEFT
LMOVE m n left right | EXISTS m | LRANGE n 0 -1 | LMOVE n m LEFT | RPOPLPUSH n n | RPOPLPUSH n m
RPOPLPUSH gone n | RPOPLPUSH gone gone | RPOPLPUSH n | LRANGE n 0 -1 | LRANGE m 0 -1
DEL one | RPUSH one a | EXPIREAT one {FAR_S} | LMOVE one one LEFT LEFT | EXPIRETIME one | RPUSH one b
EXPIRETIME one | LPOP one | EXPIRETIME one | LMOVE one other LEFT LEFT | EXPIRETIME other | EXISTS one
LMPOP 1 n LEFT | LMPOP 2 gone n RIGHT COUNT 10 | LMPOP 1 n LEFT | LMPOP 2 n gone LEFT COUNT 2
LMPOP 0 n LEFT | LMPOP -1 n LEFT | LMPOP x n LEFT | LMPOP 2 n LEFT | LMPOP 1 n | LMPOP 1 n UP
LMPOP 1 n LEFT X
LMPOP 1 n LEFT COUNT | LMPOP 1 n LEFT COUNT 0 | LMPOP 1 n LEFT COUNT x | LMPOP 1 n LEFT COUNT 1 COUNT 1
LMPOP 1 n LEFT COUNT -1 | LMPOP 9 n LEFT | LMPOP {MAX} n LEFT | LMPOP 1 n LEFT FOO 1 | RPUSH n a b c d
LMPOP 1 n left count 3 | LMPOP 3 gone n m RIGHT | LMPOP 1 n LEFT COUNT {MAX}
RPUSH e '' | LPOP e | RPUSH e '' '' | LREM e 0 '' | RPUSH e a | RENAME e f | LRANGE f 0 -1 | COPY f g
LRANGE g 0 -1
GET g | INCR g | APPEND g x | STRLEN g | SETRANGE g 0 x | GETSET g x | SET g x GET | SET g x | GET g
"""


@pytest.mark.parametrize("proto", [2, 3])
def test_script(shard, real_port, proto):
    real = Connection(real_port, proto)
    shard.proto = proto
    for args in commands(SCRIPT):
        compare(shard, real, args)


MANY = " ".join(f"value{number}" for number in range(300))
LONG = " ".join(["a"] * 100 + ["b"] * 100 + ["x" * 700, "a", "y" * 400])
NUMBERS = [b"0", b"1", b"-1", b"2", b"-2", b"5", b"-7", b"40", b"-60", b"150", b"-170", b"x"]
TEMPLATES = f"""
LPUSH k v | RPUSH k v v v | LPUSHX k v | RPUSHX k v v | LPUSH k v v | RPUSH k {MANY} | LPUSH k {LONG}
RPUSH k {LONG}
LPOP k | RPOP k | LPOP k n | RPOP k n | LLEN k | LRANGE k n n | LRANGE k 0 -1 | LINDEX k n | LSET k n v
LSET k n v | LINSERT k BEFORE v v | LINSERT k AFTER v v | LREM k n v | LREM k n v | LTRIM k n n | LPOS k v
LPOS k v RANK n | LPOS k v COUNT n RANK n | LPOS k v MAXLEN n COUNT 0 | LPOS k v RANK -1 MAXLEN n
LMOVE k k LEFT RIGHT | LMOVE k k RIGHT LEFT | LMOVE k k LEFT LEFT | RPOPLPUSH k k | LMPOP 2 k k LEFT COUNT 3
LMPOP 1 k RIGHT COUNT 100 | LTRIM k 1 -2 | LTRIM k 0 100 | DEL k | SET s v | LMOVE k s LEFT LEFT
LMOVE s k LEFT LEFT
RENAME k k | COPY k k REPLACE | EXPIREAT k {FAR_S} | PERSIST k | EXPIRETIME k | LINSERT k AFTER value200 v
TYPE k
LPOS k value250 | LREM k 0 a | DBSIZE | RENAME s k
"""
POOLS = {
    "k": [b"k%d" % number for number in range(4)],
    "v": [b"", b"a", b"b", b"value7", b"10", b"x" * 600, b"\x00\xff"],
    "n": NUMBERS,
}


@pytest.mark.parametrize("seed", SEEDS)
def test_random_commands(shard, real_port, seed):
    real = Connection(real_port)
    for args in random_commands(TEMPLATES, POOLS, seed, 700):
        compare(shard, real, args)
