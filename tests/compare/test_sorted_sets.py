"""Sorted sets."""

import hiredis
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
ZADD z 1 a 2 b 3 c | ZADD z 1 a 5 b | ZADD z CH 1 a 6 b 7 d | ZADD z NX 9 a 9 e | ZADD z XX 8 a 8 new
ZADD z GT 7 a 9 a | ZADD z LT 10 a 2 a | ZADD z GT CH 1 a 3 a 5 fresh | ZADD z XX GT CH 100 a 1 none | ZADD z
ZADD z 1 | ZADD z x a | ZADD z 1 a x b | ZADD z 1 a 2 | ZADD z NX XX 1 a | ZADD z GT LT 1 a | ZADD z NX GT 1 a
ZADD z NX LT 1 a | ZADD z NX | ZADD z NX 1 | ZADD z INCR 1 a | ZADD z INCR 1 a 2 b | ZADD z INCR NX 1 a
ZADD z INCR XX 1 none | ZADD z INCR GT -5 a | ZADD z INCR LT -5 a | ZADD z INCR x a | ZADD z INCR CH 2 a
ZADD z INCR NX 2 inc | ZADD z NX XX INCR 1 a 2 b | ZADD z nx ch incr 1 q | ZADD z FOO 1 a | ZADD gone XX 1 a
EXISTS gone | ZADD gone XX INCR 1 a | ZADD z inf i | ZADD z -inf j | ZADD z +inf k | ZADD z Infinity l
ZADD z INCR -inf i | ZINCRBY z inf j | ZADD z nan a | ZADD z '' a | ZADD z 1e400 a | ZADD z 1e-400 a
ZADD z 1_0 a | ZADD z 0e5 zero | ZADD z 0.000 zero | ZADD z -0 zero | ZSCORE z zero | ZADD z 1. a
ZADD z .5 a
ZADD z 1e5 a | ZADD z 1e-310 tiny | ZADD z 1 a 2 a 3 a | ZSCORE z a | ZADD z CH 1 a 3 a
ZRANGE z 0 -1 WITHSCORES
SET s v | ZADD s 1 a | ZADD s x a | ZADD s 1 | ZINCRBY s 1 a | ZREM s a | ZCARD s | ZSCORE s a | ZMSCORE s a
ZRANK s a | ZRANGE s 0 1 | ZRANGE s x 1 | ZPOPMIN s | ZPOPMIN s 0 | ZMPOP 1 s MIN | ZRANDMEMBER s | ZSCAN s 0
ZCOUNT s 0 1 | ZLEXCOUNT s - + | ZREMRANGEBYRANK s 0 1 | ZUNION 1 s | ZUNIONSTORE d 2 z s
ZRANGESTORE d s 0 1
ZINTERCARD 1 s | ZDIFF 1 s | ZSCAN s x | ZSCAN s 0 FOO | ZINCRBY s x a
ZINCRBY z 1.5 a | ZINCRBY z 0.1 a | ZINCRBY z 0.2 a | ZINCRBY z x a | ZINCRBY z 1 | ZINCRBY fresh 3 a
ZREM fresh a b | EXISTS fresh | ZREM fresh a | ZREM z | ZREM z d d | ZCARD z | ZCARD gone | ZCARD
ZSCORE z gone | ZSCORE gone a | ZSCORE z | ZMSCORE z a gone b | ZMSCORE gone a b | ZMSCORE z
DEL n | ZADD n 12345.6789012 a 1700000000.123456 b 0.0001234567891234 c 1e17 d 1e18 e 5e18 f 1e22 g 1e-7 h
ZADD n 123456789012345678901234567890 i 0.00001 j 0.1 k 4611686018427387904 l 4611686018427387905 m
ZADD n 9007199254740993 n 1.5e300 o -0.0 p -1.5e-10 q 123456.7 r 1e21 s 1.25e21 t 5e-324 u
ZADD n 1.7976931348623157e308 v
ZADD n 3.14159265358979323846 w -2.5 x 0.30000000000000004 y 1234567.125 z 1e-6 A 1.25e-6 B 100000.00000001 C
ZRANGE n 0 -1 WITHSCORES | ZMSCORE n a b c d e f g h i j k l m n o p q r s t u v w x y z A B C | ZSCAN n 0
DEL z | ZADD z 1 a 2 b 2 c 3 d 4 e | ZRANK z a | ZRANK z c | ZRANK z gone | ZRANK gone a | ZREVRANK z a
ZREVRANK z e WITHSCORE | ZRANK z b withscore | ZRANK z gone WITHSCORE | ZRANK gone a WITHSCORE | ZRANK z a FOO
ZRANK z a WITHSCORE x | ZREVRANK z a b c | ZRANK z | ZREVRANK gone a
ZRANGE z 0 -1 | ZRANGE z 1 2 WITHSCORES | ZRANGE z -2 -1 | ZRANGE z 3 1 | ZRANGE z 0 100 | ZRANGE z 100 200
ZRANGE z x 1 | ZRANGE z 0 | ZRANGE z 0 1 FOO | ZRANGE z 0 1 REV | ZRANGE z 0 1 REV WITHSCORES
ZRANGE z -2 -1 REV
ZRANGE z 0 1 REV REV | ZRANGE z 0 1 LIMIT 0 1 | ZRANGE z 0 1 LIMIT 0 -1 | ZRANGE z 0 1 LIMIT 0
ZRANGE z 0 1 LIMIT x 1
ZRANGE z {MIN} {MAX} | ZRANGE z {MAX} {MIN} | ZRANGE gone 0 1 | ZRANGE gone x 1
ZRANGE z 1 3 BYSCORE | ZRANGE z (1 3 BYSCORE | ZRANGE z (1 (3 BYSCORE WITHSCORES | ZRANGE z 3 1 BYSCORE
ZRANGE z 3 1 BYSCORE REV | ZRANGE z +inf -inf BYSCORE REV LIMIT 1 2 | ZRANGE z -inf +inf BYSCORE LIMIT 1 2
ZRANGE z -inf +inf BYSCORE LIMIT 0 -1 | ZRANGE z -inf +inf BYSCORE LIMIT -1 2
ZRANGE z -inf inf BYSCORE LIMIT 0 0
ZRANGE z -inf +inf BYSCORE LIMIT 9 2 | ZRANGE z x 1 BYSCORE | ZRANGE z 1 ((3 BYSCORE
ZRANGE z 1 3 BYSCORE BYSCORE
ZRANGE z 1 3 BYSCORE BYLEX | ZRANGE z '' 3 BYSCORE | ZRANGE z ( 3 BYSCORE | ZRANGE z 1e400 3 BYSCORE
ZRANGE z nan 3 BYSCORE | ZRANGE z 1 3 BYSCORE LIMIT {MAX} {MAX} | ZRANGE z 1 3 BYSCORE LIMIT 1 {MIN}
ZRANGE z 0 1 BYLEX | ZRANGE z - + BYLEX WITHSCORES | ZRANGE z 1 1 BYSCORE | ZRANGE z (1 1 BYSCORE
ZREVRANGE z 0 1 | ZREVRANGE z 0 -1 WITHSCORES | ZREVRANGE z 0 1 REV | ZREVRANGE z 0 1 BYSCORE
ZREVRANGE z 0 1 FOO | ZRANGE z 0 -1 LIMIT 1 -1 | ZREVRANGE z 0 -1 LIMIT -1 -1
ZREVRANGE z 0 1 LIMIT 0 1 | ZREVRANGE z x 1 | ZREVRANGE gone 0 1 | ZREVRANGE z -3 -2 | ZREVRANGE z 3 1
ZRANGEBYSCORE z 1 3 | ZRANGEBYSCORE z (1 3 WITHSCORES LIMIT 1 1 | ZRANGEBYSCORE z 1 3 limit 0 1 withscores
ZRANGEBYSCORE z x 3 | ZRANGEBYSCORE z 1 3 REV | ZRANGEBYSCORE z 1 3 LIMIT 1 | ZREVRANGEBYSCORE z 3 1
ZREVRANGEBYSCORE z 3 (1 WITHSCORES | ZREVRANGEBYSCORE z 1 3 | ZREVRANGEBYSCORE z inf -inf LIMIT 1 2
ZREVRANGEBYSCORE gone 1 3 | ZRANGEBYSCORE gone 1 3 | ZRANGEBYSCORE gone x 3
ZCOUNT z 1 2 | ZCOUNT z (1 2 | ZCOUNT z -inf inf | ZCOUNT z 3 1 | ZCOUNT z x 1 | ZCOUNT gone 1 2 | ZCOUNT z 1
ZCOUNT z (inf inf | ZCOUNT z -inf (-inf | ZCOUNT gone x 1
ZADD lex 0 a 0 b 0 ba 0 c 0 d 0 '' | ZRANGEBYLEX lex - + | ZRANGEBYLEX lex [b (d | ZRANGEBYLEX lex (b [d
ZRANGEBYLEX lex + - | ZRANGEBYLEX lex b c | ZRANGEBYLEX lex [b | ZRANGEBYLEX lex - + LIMIT 1 2
ZRANGEBYLEX lex [ [
ZRANGEBYLEX lex ( + | ZRANGEBYLEX lex -x + | ZRANGEBYLEX lex [z + | ZRANGEBYLEX lex - [aa
ZRANGEBYLEX lex '' +
ZRANGEBYLEX lex - + WITHSCORES | ZREVRANGEBYLEX lex + - | ZREVRANGEBYLEX lex [c (a LIMIT 0 2
ZREVRANGEBYLEX lex - +
ZLEXCOUNT lex - + | ZLEXCOUNT lex [b [c | ZLEXCOUNT lex (b (c | ZLEXCOUNT lex + - | ZLEXCOUNT lex x y
ZLEXCOUNT gone - +
ZRANGE lex [c [a BYLEX REV | ZRANGE lex [a [c BYLEX LIMIT 1 1 | ZRANGEBYLEX gone - + | ZRANGEBYLEX gone x +
ZREMRANGEBYLEX lex [b (c | ZREMRANGEBYLEX lex x c | ZREMRANGEBYLEX gone - + | ZRANGE lex 0 -1
ZREMRANGEBYLEX lex + -
ZREMRANGEBYLEX lex - + | EXISTS lex
ZRANGESTORE d z 0 2 | ZRANGE d 0 -1 WITHSCORES | ZRANGESTORE d z 1 3 BYSCORE LIMIT 1 1 | ZRANGE d 0 -1
ZRANGESTORE d z 0 1 WITHSCORES | ZRANGESTORE d gone 0 -1 | EXISTS d | ZRANGESTORE s z 0 1 REV | TYPE s
ZRANGESTORE d z x 1 | ZRANGESTORE z z 0 2 | ZRANGE z 0 -1 | ZRANGESTORE d z 0 | EXPIREAT s {FAR_S}
ZRANGESTORE s z 0 1 | EXPIRETIME s
ZADD z 1 a 2 b 2 c 3 d 4 e | ZREMRANGEBYRANK z 0 0 | ZREMRANGEBYRANK z -1 -1 | ZREMRANGEBYRANK z 5 9
ZREMRANGEBYRANK z x 1 | ZREMRANGEBYRANK gone 0 1 | ZREMRANGEBYSCORE z (2 3 | ZREMRANGEBYSCORE z x 3
ZREMRANGEBYSCORE gone 1 2 | ZREMRANGEBYSCORE z 3 1 | ZRANGE z 0 -1 | ZREMRANGEBYSCORE z -inf inf | EXISTS z
ZADD z 1 a 2 b 2 c 3 d 4 e | ZPOPMIN z | ZPOPMAX z | ZPOPMIN z 2 | ZPOPMIN z 0 | ZPOPMIN z -1 | ZPOPMIN z x
ZPOPMIN z 1 1 | ZPOPMIN gone | ZPOPMIN gone 2 | ZPOPMAX gone 0 | ZPOPMAX z 10 | EXISTS z | ZPOPMIN
ZPOPMIN gone x
ZADD z 1 a 2 b 2 c 3 d 4 e | ZMPOP 1 z MIN | ZMPOP 2 gone z MAX COUNT 2 | ZMPOP 1 gone MIN | ZMPOP 0 z MIN
ZMPOP x z MIN | ZMPOP 1 z | ZMPOP 2 z MIN | ZMPOP 1 z LEFT | ZMPOP 1 z MIN COUNT 0 | ZMPOP 1 z MIN COUNT x
ZMPOP 1 z MIN COUNT | ZMPOP 1 z MIN COUNT 1 COUNT 1 | ZMPOP 1 z MIN FOO | ZMPOP 1 z MAX COUNT {MAX}
ZMPOP -1 z MIN
ZMPOP 1 z MAX
ZADD one 5 m | ZRANDMEMBER one | ZRANDMEMBER one 3 | ZRANDMEMBER one -3 | ZRANDMEMBER one 1 WITHSCORES
ZRANDMEMBER one -2 WITHSCORES | ZRANDMEMBER one 0 | ZRANDMEMBER one x | ZRANDMEMBER one 1 FOO
ZRANDMEMBER gone
ZRANDMEMBER gone 2 | ZRANDMEMBER gone -2 WITHSCORES | ZRANDMEMBER one 1 WITHSCORES 1 | ZRANDMEMBER one {MIN}
ZRANDMEMBER one {MAX} WITHSCORES | ZRANDMEMBER one {MAX} | ZRANDMEMBER one {MIN + 1} WITHSCORES
ZRANDMEMBER one {MAX} FOO
ZSCAN one 0 | ZSCAN one 0 MATCH m* | ZSCAN one 0 MATCH x* | ZSCAN one 0 COUNT 5 | ZSCAN one 0 COUNT 0
ZSCAN one 0 COUNT x | ZSCAN one 0 FOO 1 | ZSCAN one x | ZSCAN gone 0 | ZSCAN gone 0 FOO | ZSCAN one 0 MATCH
ZSCAN one 0 TYPE zset | ZSCAN one | ZSCAN gone x
ZADD a 1 x 2 y 3 z | ZADD b 10 y 20 z 30 w | SET s v | ZUNION 2 a b | ZUNION 2 a b WITHSCORES
ZUNION 2 a b WEIGHTS 2 0.5 WITHSCORES | ZUNION 2 a b AGGREGATE MIN WITHSCORES
ZUNION 2 a b AGGREGATE MAX WITHSCORES
ZUNION 2 a b AGGREGATE AVG | ZUNION 2 a b AGGREGATE | ZUNION 2 a b WEIGHTS 1 | ZUNION 2 a b WEIGHTS x 1
ZUNION 2 a b WEIGHTS 1 x | ZUNION 0 a | ZUNION -1 a | ZUNION x a | ZUNION 3 a b | ZUNION 2 a b FOO
ZUNION 1 gone
ZUNION 2 a s | ZUNION 2 a s FOO | ZUNION 2 gone s | ZUNION 2 a a WITHSCORES
ZUNION 2 a b WEIGHTS inf 0 WITHSCORES
ZUNION 2 a b weights 1 -1 aggregate sum withscores | ZUNION 2 a b WEIGHTS 1 1 WEIGHTS 3 3 WITHSCORES
ZINTER 2 a b | ZINTER 2 a b WITHSCORES | ZINTER 2 a b WEIGHTS 2 3 AGGREGATE MAX WITHSCORES | ZINTER 2 a gone
ZINTER 2 a a WITHSCORES | ZINTER 2 gone s | ZINTER 1 a WITHSCORES | ZINTER 0 a | ZINTER 2 a b LIMIT 1
ZDIFF 2 a b | ZDIFF 2 a b WITHSCORES | ZDIFF 1 a WITHSCORES | ZDIFF 2 a gone | ZDIFF 2 gone a | ZDIFF 2 a a
ZDIFF 2 a b WEIGHTS 1 1 | ZDIFF 2 a b AGGREGATE MIN | ZDIFF 0 a | ZDIFF 3 a b b | ZDIFF 2 gone s
ZINTERCARD 2 a b | ZINTERCARD 2 a b LIMIT 1 | ZINTERCARD 2 a b LIMIT 0 | ZINTERCARD 2 a b LIMIT -1
ZINTERCARD 2 a b LIMIT x | ZINTERCARD 2 a b LIMIT | ZINTERCARD 2 a b WITHSCORES | ZINTERCARD 0 a
ZINTERCARD 3 a b
ZINTERCARD 2 a gone | ZINTERCARD 2 a b WEIGHTS 1 1 | ZINTERCARD 2 a b LIMIT 1 LIMIT 5
ZUNIONSTORE d 2 a b | ZRANGE d 0 -1 WITHSCORES | ZUNIONSTORE d 2 a b WEIGHTS 2 3 AGGREGATE MIN
ZRANGE d 0 -1 WITHSCORES | ZUNIONSTORE d 2 a b WITHSCORES | ZUNIONSTORE d 0 a | ZUNIONSTORE d 1 gone
EXISTS d
ZINTERSTORE d 2 a b | ZRANGE d 0 -1 WITHSCORES | ZINTERSTORE a 2 a b | ZRANGE a 0 -1 WITHSCORES
ZINTERSTORE d x a
ZDIFFSTORE d 2 b a | ZRANGE d 0 -1 WITHSCORES | ZDIFFSTORE d 2 a b | EXISTS d | ZDIFFSTORE d 0 a
ZDIFFSTORE d 1
ZDIFFSTORE s 1 b | TYPE s | ZUNIONSTORE d 3 a b | ZINTERSTORE d 0 a | ZUNIONSTORE d 1
ZADD inf1 inf m | ZADD inf2 -inf m | ZUNION 2 inf1 inf2 WITHSCORES | ZINTER 2 inf1 inf2 WITHSCORES
ZINTER 1 inf1 WEIGHTS 0 WITHSCORES
"""


def judge(args: list[bytes], ours: bytes, theirs: bytes) -> bool:
    """ZRANDMEMBER draws, so only the shape and the number of members can be the same. Redis sometimes keeps
    the sign of a zero; we never do."""
    theirs = theirs.replace(b"$2\r\n-0\r\n", b"$1\r\n0\r\n")
    if args[0].upper() != b"ZRANDMEMBER" or ours[:1] not in b"*$":
        return same(args, ours, theirs)
    return _shape(ours) == _shape(theirs)


def _shape(reply: bytes) -> object:
    reader = hiredis.Reader()
    reader.feed(reply)
    found = reader.gets()
    return [type(one) for one in found] if isinstance(found, list) else type(found)


@pytest.mark.parametrize("proto", [2, 3])
def test_script(shard, real_port, proto):
    real = Connection(real_port, proto)
    shard.proto = proto
    for args in commands(SCRIPT):
        compare(shard, real, args)


MANY = " ".join(f"{number % 37} member{number}" for number in range(300))
LEX = " ".join(f"0 {number:x}" for number in range(200))
TEMPLATES = f"""
ZADD k n v | ZADD k n v n v | ZADD k n v | ZADD k CH n v n v | ZADD k NX n v | ZADD k XX n v
ZADD k GT CH n v
ZADD k LT CH n v | ZADD k INCR n v | ZADD k INCR GT n v | ZINCRBY k n v | ZADD k {MANY} | ZADD k XX CH {MANY}
ZREM k v | ZREM k v v | ZCARD k | ZSCORE k v | ZMSCORE k v v | ZRANK k v | ZREVRANK k v WITHSCORE
ZCOUNT k n n | ZCOUNT k (2 n | ZRANGE k i i | ZRANGE k i i WITHSCORES | ZRANGE k i i REV WITHSCORES
ZRANGE k n n BYSCORE | ZRANGE k n n BYSCORE REV LIMIT o i | ZRANGEBYSCORE k (5 +inf WITHSCORES LIMIT o i
ZREVRANGE k i i WITHSCORES | ZREVRANGEBYSCORE k n n | ZRANGE k 0 -1 WITHSCORES | ZRANGE k 0 -1 WITHSCORES
ZRANGESTORE k k i i | ZRANGESTORE k k n n BYSCORE LIMIT o i | ZREMRANGEBYRANK k i i | ZREMRANGEBYSCORE k n n
ZREMRANGEBYSCORE k (3 7 | ZPOPMIN k | ZPOPMAX k | ZPOPMIN k i | ZPOPMAX k i | ZMPOP 2 k k MIN COUNT 5
ZMPOP 2 k k MAX | ZRANDMEMBER k i | ZRANDMEMBER k i WITHSCORES | ZRANDMEMBER k
ZUNION 2 k k WITHSCORES | ZUNION 3 k k k WEIGHTS n 2 1 AGGREGATE MAX WITHSCORES | ZINTER 2 k k WITHSCORES
ZINTER 3 k k k AGGREGATE MIN WITHSCORES | ZDIFF 2 k k WITHSCORES | ZINTERCARD 2 k k | ZINTERCARD 2 k k LIMIT 3
ZUNIONSTORE k 2 k k | ZINTERSTORE k 2 k k WEIGHTS 1 n | ZDIFFSTORE k 2 k k | DEL k | SET s v | ZADD s n v
ZUNIONSTORE k 2 k s | RENAME k k | COPY k k REPLACE | EXPIREAT k {FAR_S} | PERSIST k | EXPIRETIME k | TYPE k
ZADD l {LEX} | ZADD l 0 v | ZREM l v | ZRANGEBYLEX l b b | ZRANGEBYLEX l b b LIMIT o i | ZREVRANGEBYLEX l b b
ZLEXCOUNT l b b | ZREMRANGEBYLEX l b b | ZRANGE l b b BYLEX REV | ZLEXCOUNT l - b | DEL s | ZRANK k member200
"""
POOLS = {
    "k": [b"k%d" % number for number in range(4)],
    "v": [b"", b"a", b"b", b"member7", b"member9", b"10", b"x" * 600, b"\x00\xff", b"member200"],
    "n": [b"0", b"1", b"-1", b"2.5", b"5", b"7", b"30", b"inf", b"-inf", b"1e3", b"0.1", b"x"],
    "i": [b"0", b"1", b"-1", b"2", b"-2", b"5", b"-7", b"40", b"-60", b"150", b"-170"],
    # Not negative: Valkey then counts from the end in large sets, where Redis 7.2 finds nothing.
    "o": [b"0", b"1", b"3", b"50"],
    "b": [b"-", b"+", b"[a", b"(a", b"[3", b"(7f", b"[b", b"[", b"(c0", b"[member", b"x"],
}


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
def test_random_commands(shard, real_port, seed):
    real = Connection(real_port)
    for args in random_commands(TEMPLATES, POOLS, seed, 700):
        compare(shard, real, args, judge)
