"""Hashes."""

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
SET s v | HGET h f | HSET h f | HSET h | HSET h f 1 g | HSET h f 1 | HSET h f 2 | HSET h f 3 g 4 f 5
HGETALL h | HGET h f | HGET h nofield | HGET h | HGET s f | HSET s f 1 | HSET s f 1 g | HMSET h a 1 b 2
HMSET h a | HMSET h a 1 b | HMSET s a 1 | HSETNX h a 9 | HSETNX h new 9 | HSETNX h new | HSETNX s a 1
HSETNX h2 a 1 | HGETALL h2 | HSET h '' '' | HGET h '' | HSTRLEN h '' | HEXISTS h '' | HMGET h a nofield b a
HMGET gone a b | HMGET h | HMGET s a | HGETALL h | HGETALL gone | HGETALL s | HGETALL | HKEYS h | HKEYS gone
HKEYS s | HVALS h | HVALS gone | HVALS s | HLEN h | HLEN gone | HLEN s | HSTRLEN h a | HSTRLEN h nofield
HSTRLEN gone a | HSTRLEN s a | HSTRLEN h | HEXISTS h a | HEXISTS h nofield | HEXISTS gone a | HEXISTS s a
HDEL h | HDEL gone a | HDEL s a | HDEL h nofield | HDEL h a a b | HLEN h | HDEL h2 a | EXISTS h2 | TYPE h
TYPE h2 | DEL h | HINCRBY h i 5 | HINCRBY h i -7 | HINCRBY h i x | HINCRBY h i 1.5 | HINCRBY h i
HINCRBY s i 1 | HINCRBY s i x | HSET h i {MAX} | HINCRBY h i 1 | HINCRBY h i {MIN} | HINCRBY h i {MIN}
HSET h i {MIN} | HINCRBY h i -1 | HSET h i word | HINCRBY h i 1 | HSET h i '' | HINCRBY h i 1 | HSET h i 012
HINCRBY h i 1 | HINCRBY h i {MAX + 1} | HSET h i 1.5 | HINCRBY h i 1 | HINCRBYFLOAT h i 0.1
HINCRBYFLOAT h i x | HINCRBYFLOAT h i nan | HINCRBYFLOAT h i inf | HINCRBYFLOAT h i -inf
HINCRBYFLOAT h i '' | HINCRBYFLOAT h fl 0.1 | HINCRBYFLOAT h fl 0.2 | HINCRBYFLOAT h fl 1e3
HINCRBYFLOAT h fl -1000.3 | HSET h fl 5.0e3 | HINCRBYFLOAT h fl 2.0e2 | HSET h fl word | HINCRBYFLOAT h fl 1
HSET h fl inf | HINCRBYFLOAT h fl 1 | HSET h fl '' | HINCRBYFLOAT h fl 1 | HINCRBYFLOAT s fl 1
HINCRBYFLOAT s fl x | HINCRBYFLOAT h fl | HSET h fl 1.1e4932 | HINCRBYFLOAT h fl 1.1e4932
HINCRBYFLOAT h fresh 3 | HGET h fresh | DEL h | HRANDFIELD h | HRANDFIELD h 1 | HRANDFIELD h -1
HRANDFIELD h 0 WITHVALUES | HSET h only 1 | HRANDFIELD h | HRANDFIELD h 1 | HRANDFIELD h 5 | HRANDFIELD h -3
HRANDFIELD h 0 | HRANDFIELD h 5 WITHVALUES | HRANDFIELD h -3 WITHVALUES | HRANDFIELD h 1 withvalues
HRANDFIELD h x | HRANDFIELD h 1 FOO | HRANDFIELD h 1 WITHVALUES x | HRANDFIELD h {MIN}
HRANDFIELD h {MIN + 1} WITHVALUES | HRANDFIELD h {MAX} WITHVALUES | HRANDFIELD h {MAX}
HRANDFIELD h {MAX // 2} WITHVALUES | HRANDFIELD s | HRANDFIELD s 1 | HRANDFIELD s x
HRANDFIELD h 1.5 WITHVALUES | HRANDFIELD h x FOO | HRANDFIELD h | HRANDFIELD | HSCAN h 0 | HSCAN h 5
HSCAN h x | HSCAN h '' | HSCAN h -1 | HSCAN gone 0 | HSCAN gone x | HSCAN gone 0 FOO | HSCAN s 0 | HSCAN s x
HSCAN h 0 COUNT | HSCAN h 0 COUNT 0 | HSCAN h 0 COUNT x | HSCAN h 0 COUNT -1 | HSCAN h 0 COUNT 1 MATCH o*
HSCAN h 0 MATCH x* | HSCAN h 0 MATCH | HSCAN h 0 FOO | HSCAN h 0 FOO 1 | HSCAN h 0 TYPE hash
HSCAN h 0 NOVALUES | HSCAN h 0 COUNT 5 novalues MATCH * | HSCAN h 0 MATCH novalues
HSCAN h 99999999999999999999999 | HSCAN h | HSCAN h {MAX} | HSCAN h 18446744073709551615
HSCAN h 0 COUNT {MAX} | HSCAN h 0 MATCH only COUNT x | EXPIREAT h {FAR_S} | HSET h z 1 | HDEL h only
HINCRBY h z 1 | EXPIRETIME h | RENAME h h3 | HGETALL h3 | EXPIRETIME h3 | COPY h3 h4 | HSET h4 y 1
HGETALL h3 | EXPIRETIME h4 | PERSIST h4 | HGETALL h4 | GET h4 | SET h4 v | HGET h4 z | GETSET h3 1
APPEND h3 1 | INCR h3 | MGET h3 | STRLEN h3 | GETDEL h3 | SETRANGE h3 0 '' | SET h3 v GET | LCS h3 s
EXPIREAT h3 1 | HGETALL h3 | HSET h3 a 1 | EXPIRETIME h3
"""


def _reply(raw: bytes) -> object:
    reader = hiredis.Reader()
    reader.feed(raw)
    return reader.gets()


def judge(args: list[bytes], ours: bytes, theirs: bytes) -> bool:
    """Like `same`, but a walk may find large hashes in another order, and random fields may be others."""
    name = args[0].upper()
    if ours == theirs or ours[:1] != theirs[:1] or ours[:1] == b"-":
        return ours == theirs
    if name == b"HSCAN":
        mine, real = _reply(ours), _reply(theirs)
        whole = mine[0] == real[0] == b"0" and args[2] == b"0"
        return not whole or sorted(mine[1]) == sorted(real[1])
    if name == b"HRANDFIELD":
        mine, real = _reply(ours), _reply(theirs)
        return not isinstance(real, list) or len(mine) == len(real)
    return same(args, ours, theirs)


@pytest.mark.parametrize("proto", [2, 3])
def test_script(shard, real_port, proto):
    real = Connection(real_port, proto)
    shard.proto = proto
    for args in commands(SCRIPT):
        compare(shard, real, args, judge)


KEYS = [b"k%d" % number for number in range(5)]
FIELDS = [b"f%d" % number for number in range(8)] + [b"", b"\x00\xff"]
VALUES = [b"", b"a", b"10", b"-5", b"3.25", b"%d" % MAX, b"x" * 50, b"x" * 900]
NUMBERS = [b"0", b"1", b"-1", b"7", b"%d" % MAX, b"1.5", b"x", b"-3"]
MANY = " ".join(f"m{number} {number}" for number in range(300))
SOME = " ".join(f"m{number} {number}" for number in range(100, 130))
GONE = " ".join(f"m{number}" for number in range(0, 300, 2))
TEMPLATES = f"""
HSET k f v | HSET k f v f v f v | HSETNX k f v | HMSET k f v f v | HGET k f | HGET k f | HMGET k f f f
HGETALL k | HKEYS k | HVALS k | HLEN k | HSTRLEN k f | HEXISTS k f | HDEL k f | HDEL k f f f | HINCRBY k f n
HINCRBYFLOAT k f n | HRANDFIELD k | HRANDFIELD k n | HRANDFIELD k 3 WITHVALUES | HSCAN k 0
HSCAN k 0 MATCH f* COUNT 1000 | HSET k {MANY} | HSET k {SOME} | HDEL k {GONE} | HDEL k {SOME} | HGET k m100
HINCRBY k m101 1 | HMGET k {GONE} | DEL k | RENAME k k | COPY k k REPLACE | EXISTS k | TYPE k | SET k v
DEL k | GET k | HGETALL k | EXPIREAT k t | EXPIREAT k 5 | EXPIRETIME k | PERSIST k | DEL k k k
"""
POOLS = {
    "k": KEYS, "f": FIELDS, "v": VALUES, "n": NUMBERS, "t": [b"%d" % FAR_S, b"%d" % (FAR_S + 1)],
}  # fmt: skip


@pytest.mark.parametrize("proto", [2, 3])
def test_random_commands(shard, real_port, proto):
    real = Connection(real_port, proto)
    shard.proto = proto
    for args in random_commands(TEMPLATES, POOLS, proto, 700):
        compare(shard, real, args, judge)


def _fields(size: int) -> list[str]:
    return [f"field:{number}" for number in range(size)]


@pytest.mark.slow
def test_a_walk_finds_what_is_there_all_the_time(shard):
    stay, others = _fields(500), [f"other:{number}" for number in range(3000)]
    shard.run("HSET", "h", *(part for name in stay for part in (name, "1")))
    found, cursor, calls = [], b"0", 0
    while calls == 0 or cursor != b"0":
        cursor, part = _reply(shard.run("HSCAN", "h", cursor, "COUNT", "20", "NOVALUES"))
        found += part
        if calls % 4 == 0:
            shard.run("HSET", "h", *(part for name in others for part in (name, "1")))
        elif calls % 4 == 2:
            shard.run("HDEL", "h", *others)
        calls += 1
    assert calls > 5
    assert {name.encode() for name in stay} <= set(found)


@pytest.mark.parametrize("size", [5, 2000])
def test_every_field_is_drawn(shard, size):
    names = {name.encode() for name in _fields(size)}
    shard.run("HSET", "h", *(part for name in _fields(size) for part in (name, name)))
    different = _reply(shard.run("HRANDFIELD", "h", size - 1))
    assert len(set(different)) == size - 1
    assert set(different) < names
    few = _reply(shard.run("HRANDFIELD", "h", 4, "WITHVALUES"))
    assert few[::2] == few[1::2]
    assert len(set(few)) == 4
    assert set(_reply(shard.run("HRANDFIELD", "h", -20 * size))) == names


@pytest.mark.slow
def test_repeated_draws_are_bounded(shard):
    shard.run("HSET", "h", "f", "x" * 1_000_000)
    assert b"drawn at once" in shard.run("HRANDFIELD", "h", -100_001)
    assert b"drawn at once" in shard.run("HRANDFIELD", "h", -100, "WITHVALUES")
    assert len(_reply(shard.run("HRANDFIELD", "h", -100_000))) == 100_000
