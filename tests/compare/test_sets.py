"""Sets."""

import hiredis
import pytest

from tests.compare.real import (
    FAR_S,
    MAX,
    MIN,
    Connection,
    commands,
    compare,
    random_commands,
    same,
)

SCRIPT = f"""
SET s v | SADD k | SADD k a | SADD k a b a c | SADD s a | SADD k '' | SMEMBERS k | SMEMBERS gone
SMEMBERS s | SMEMBERS | SCARD k | SCARD gone | SCARD s | SISMEMBER k a | SISMEMBER k z | SISMEMBER gone a
SISMEMBER s a | SISMEMBER k | SMISMEMBER k a z a | SMISMEMBER gone a b | SMISMEMBER s a | SMISMEMBER k
SREM k z | SREM k a a | SREM gone a | SREM s a | SREM k | SREM k b c '' | EXISTS k | TYPE k | SADD k 1 2 3
TYPE k | SMOVE k j 1 | SMOVE k j 1 | SMOVE gone j 1 | SMOVE gone s 1 | SMOVE s j 1 | SMOVE k s 1
SMOVE k s 2 | SMOVE k k 2 | SMOVE k k 9 | SMOVE k j | SADD j 2 | SMOVE k j 2 | SMOVE k j 3 | EXISTS k
SMEMBERS j | SMOVE s s 1 | SPOP gone | SPOP gone 1 | SPOP gone 0 | SPOP s | SPOP s 1 | SPOP j 0 | SPOP j -1
SPOP j x | SPOP j 1 2 | SPOP s x | SPOP j 1.5 | SPOP j 10 | EXISTS j | SADD j only | SPOP j | EXISTS j
SADD j only | SPOP j 1 | EXISTS j | SPOP j {MAX} | SPOP j {MIN} | SADD j only | SRANDMEMBER j
SRANDMEMBER j 1 | SRANDMEMBER j 5 | SRANDMEMBER j -3 | SRANDMEMBER j 0 | SRANDMEMBER gone
SRANDMEMBER gone 1 | SRANDMEMBER s | SRANDMEMBER s 1 | SRANDMEMBER j x | SRANDMEMBER j {MIN}
SRANDMEMBER j {MAX} | SRANDMEMBER j 1 2 | SRANDMEMBER s x | SRANDMEMBER | SPOP | SSCAN j 0 | SSCAN j 5
SSCAN j x | SSCAN gone 0 | SSCAN gone 0 FOO | SSCAN s 0 | SSCAN j 0 COUNT 0 | SSCAN j 0 MATCH o*
SSCAN j 0 MATCH x* COUNT 5 | SSCAN j 0 TYPE set | SSCAN j 0 COUNT | SSCAN j | DEL a b c | SADD a 1 2 3 4
SADD b 3 4 5 | SADD c 4 6 | SINTER a | SINTER a b | SINTER a b c | SINTER a gone | SINTER gone a
SINTER a s | SINTER gone s | SINTER s gone | SINTER a gone s | SINTER | SINTER a a | SUNION a | SUNION a b c
SUNION gone | SUNION a gone | SUNION a s | SUNION gone s | SUNION | SDIFF a | SDIFF a b | SDIFF a b c
SDIFF a gone | SDIFF gone a | SDIFF gone s | SDIFF a s | SDIFF a a | SDIFF | SINTERSTORE d a b | SMEMBERS d
SINTERSTORE d a gone | EXISTS d | SINTERSTORE d a s | SINTERSTORE d gone s | SINTERSTORE d
SINTERSTORE a a b | SMEMBERS a | SUNIONSTORE s2 a b c | SMEMBERS s2 | SUNIONSTORE s2 gone | EXISTS s2
SUNIONSTORE d a s | SUNIONSTORE d | SDIFFSTORE d b c | SMEMBERS d | SDIFFSTORE d gone b | EXISTS d
SDIFFSTORE d s b | SDIFFSTORE d | SET d text EXAT {FAR_S} | SUNIONSTORE d a b | TYPE d | EXPIRETIME d
SMEMBERS d | SET d text | SINTERSTORE d gone | EXISTS d | SET d text | SINTERSTORE d s | GET d | HSET h f 1
SADD h a | SMEMBERS h | SINTER h a | SADD a 1 2 3 4 | SINTERCARD 2 a b | SINTERCARD 1 a
SINTERCARD 2 a gone | SINTERCARD 2 a s | SINTERCARD 2 gone s | SINTERCARD 0 a | SINTERCARD -1 a
SINTERCARD x a | SINTERCARD 3 a b | SINTERCARD 2 a b LIMIT 1 | SINTERCARD 2 a b LIMIT 0
SINTERCARD 2 a b LIMIT 9 | SINTERCARD 2 a b LIMIT -1 | SINTERCARD 2 a b LIMIT x | SINTERCARD 2 a b LIMIT
SINTERCARD 2 a b FOO | SINTERCARD 2 a b FOO 1 | SINTERCARD 1 a b | SINTERCARD 1 a LIMIT 1 LIMIT 2
SINTERCARD 1 | SINTERCARD {MAX} a | SINTERCARD 1 a LIMIT -1 FOO | SINTERCARD 99999999999 a
EXPIREAT a {FAR_S} | SADD a z | SREM a z | EXPIRETIME a | COPY a a2 | SADD a2 y | SMEMBERS a | RENAME a2 a3
SMEMBERS a3 | EXPIREAT a3 1 | SMEMBERS a3 | SADD a3 1 | EXPIRETIME a3 | SMEMBERS a3
"""


def _reply(raw: bytes) -> object:
    reader = hiredis.Reader()
    reader.feed(raw)
    return reader.gets()


def judge(args: list[bytes], ours: bytes, theirs: bytes) -> bool:
    """Like `same`, but a walk may find large sets in another order, and random members may be others."""
    name = args[0].upper()
    if ours == theirs or ours[:1] != theirs[:1] or ours[:1] == b"-":
        return ours == theirs
    if name == b"SSCAN":
        mine, real = _reply(ours), _reply(theirs)
        whole = mine[0] == real[0] == b"0" and args[2] == b"0"
        return not whole or sorted(mine[1]) == sorted(real[1])
    if name in (b"SRANDMEMBER", b"SPOP"):
        mine, real = _reply(ours), _reply(theirs)
        return isinstance(mine, bytes) or len(mine) == len(real)
    return same(args, ours, theirs)


@pytest.mark.parametrize("proto", [2, 3])
def test_script(shard, real_port, proto):
    real = Connection(real_port, proto)
    shard.proto = proto
    for args in commands(SCRIPT):
        compare(shard, real, args, judge)


KEYS = [b"k%d" % number for number in range(5)]
MEMBERS = [b"%d" % number for number in range(12)] + [b"", b"word", b"x" * 900]
NUMBERS = [b"0", b"1", b"-1", b"7", b"%d" % MAX, b"1.5", b"x", b"-3"]
MANY = " ".join(map(str, range(600)))
SOME = " ".join(map(str, range(5, 60, 2)))
GONE = " ".join(map(str, range(0, 600, 2)))
TEMPLATES = f"""
SADD k m | SADD k m m m | SREM k m | SREM k m m m | SMEMBERS k | SCARD k | SISMEMBER k m | SMISMEMBER k m m
SMOVE k k m | SMOVE k k m | SPOP k 0 | SPOP k {MAX} | SRANDMEMBER k n | SRANDMEMBER k | SSCAN k 0
SSCAN k 0 COUNT 9999 | SINTER k k | SINTER k k k | SUNION k k | SUNION k k k | SDIFF k k | SDIFF k k k
SINTERSTORE k k k | SUNIONSTORE k k k | SUNIONSTORE k k | SDIFFSTORE k k k | SINTERCARD 2 k k
SINTERCARD 2 k k LIMIT 3 | SADD k {MANY} | SADD k {SOME} | SREM k {GONE} | SREM k {SOME}
SMISMEMBER k {SOME} | SADD k {MANY} | DEL k k | RENAME k k | COPY k k REPLACE | EXISTS k | TYPE k | SET k m
DEL k | EXPIREAT k t | EXPIREAT k 5 | EXPIRETIME k | PERSIST k | HSET k m 1 | DEL k k k
"""
POOLS = {
    "k": KEYS, "m": MEMBERS, "n": NUMBERS, "t": [b"%d" % FAR_S, b"%d" % (FAR_S + 1)],
}  # fmt: skip


@pytest.mark.slow
@pytest.mark.parametrize("proto", [2, 3])
def test_random_commands(shard, real_port, proto):
    real = Connection(real_port, proto)
    shard.proto = proto
    for args in random_commands(TEMPLATES, POOLS, proto, 700):
        compare(shard, real, args, judge)


@pytest.mark.parametrize("size", [5, 2000])
def test_members_are_popped_once(shard, size):
    names = {b"member:%d" % number for number in range(size)}
    shard.run("SADD", "s", *names)
    popped = [_reply(shard.run("SPOP", "s")) for _ in range(3)]
    while shard.run("EXISTS", "s") == b":1\r\n":
        popped += _reply(shard.run("SPOP", "s", size // 4 + 1))
    assert len(popped) == size
    assert set(popped) == names
    assert not shard.live()
