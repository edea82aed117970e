"""Fields of hashes that expire."""

import random

import hiredis
import pytest

from quoit.data.keys import split_index_key
from quoit.data.record import field_expiry_of
from tests.compare.real import FAR_S, MAX, Connection, commands, compare, random_commands, slack
from tests.compare.test_hashes import judge as judge_hash
from tests.seeds import seeds

FAR = f"{FAR_S}000"
SCRIPT = f"""
SET s v | HSET h a 1 b 2 c 3 d 4 | HEXPIRE h 100 FIELDS 1 a | HTTL h FIELDS 3 a b nofield
HPTTL h FIELDS 1 a | HPEXPIREAT h {FAR} FIELDS 2 a nofield | HPEXPIRETIME h FIELDS 1 a
HEXPIRETIME h FIELDS 2 a b | HEXPIREAT h {FAR_S} NX FIELDS 2 a b | HPEXPIRETIME h FIELDS 2 a b
HPEXPIREAT h {FAR_S}001 XX FIELDS 2 a c | HPEXPIREAT h {FAR_S}001 GT FIELDS 3 a b c
HPEXPIREAT h {FAR_S}000 LT FIELDS 3 a b c | HEXPIRETIME h FIELDS 3 a b c
HPEXPIREAT h {FAR_S}000 LT FIELDS 3 a b c | HPEXPIREAT h {FAR_S}000 GT FIELDS 3 a b c
HPEXPIREAT h {FAR_S}001 lt FIELDS 1 a | HPERSIST h FIELDS 3 a d nofield | HTTL h FIELDS 1 a
HPERSIST h FIELDS 1 a | HGETALL h | HEXPIRE h 0 FIELDS 1 a | HEXISTS h a | HPEXPIREAT h 5 FIELDS 2 b nofield
HLEN h | HEXPIREAT h 1 XX FIELDS 1 d | HEXPIREAT h 1 NX FIELDS 2 d d | HGETALL h | HEXPIREAT h 1 FIELDS 1 c
EXISTS h | HEXPIRE gone 10 FIELDS 2 a b | HTTL gone FIELDS 2 a b | HPERSIST gone FIELDS 1 a
HEXPIRE s 10 FIELDS 1 a | HTTL s FIELDS 1 a | HPERSIST s FIELDS 1 a | HPEXPIRETIME s FIELDS 1 a
HGETDEL s FIELDS 1 a | HGETEX s FIELDS 1 a | HSETEX s FIELDS 1 a 1 | HSET h a 1 b 2 c 3
HEXPIREAT h {FAR_S} FIELDS 2 a b | HSET h a 2 | HEXPIRETIME h FIELDS 2 a b | HINCRBY h b 5
HEXPIRETIME h FIELDS 1 b | HINCRBYFLOAT h b 0.5 | HEXPIRETIME h FIELDS 1 b | HGET h b | HMGET h a b c
HKEYS h | HVALS h | HGETALL h | HSTRLEN h b | HSCAN h 0 | HRANDFIELD h 3 WITHVALUES | COPY h h2
HEXPIRETIME h2 FIELDS 1 b | EXPIREAT h2 {FAR_S} | HEXPIRETIME h2 FIELDS 1 b | EXPIRETIME h2 | PERSIST h2
RENAME h2 h3 | HEXPIRETIME h3 FIELDS 2 a b | HDEL h3 b | HTTL h3 FIELDS 1 b | HSETNX h3 b 1
HTTL h3 FIELDS 1 b | TYPE h3 | HSETNX h b 1 | HGETDEL h FIELDS 2 a nofield | HGETDEL h FIELDS 2 b b
HGETDEL h FIELDS 1 c | EXISTS h | HGETDEL h FIELDS 1 c | HSETEX h EXAT {FAR_S} FIELDS 2 a 1 b 2
HEXPIRETIME h FIELDS 2 a b | HSETEX h KEEPTTL FIELDS 2 a 3 c 4 | HEXPIRETIME h FIELDS 3 a b c
HSETEX h FIELDS 1 a 5 | HEXPIRETIME h FIELDS 1 a | HSETEX h FNX FIELDS 2 a 6 new 6
HSETEX h FXX FIELDS 2 a 7 new 7 | HSETEX h FXX FIELDS 2 a 8 b 8 | HSETEX h FNX PXAT {FAR} FIELDS 2 x 9 y 9
HGETALL h | HPEXPIRETIME h FIELDS 5 a b c x y | HSETEX h2 FXX FIELDS 1 a 1 | EXISTS h2
HSETEX h2 EX 100 FIELDS 1 a 1 | HTTL h2 FIELDS 1 a | HSETEX h2 PX 100000 FIELDS 1 a 1 | HPTTL h2 FIELDS 1 a
HGETEX h FIELDS 2 a nofield | HGETEX h PERSIST FIELDS 2 x a | HEXPIRETIME h FIELDS 3 x a y
HGETEX h EXAT {FAR_S} FIELDS 2 a z | HEXPIRETIME h FIELDS 1 a | HGETEX h EX 50 FIELDS 1 a
HTTL h FIELDS 1 a | HGETEX h PX 50000 FIELDS 1 a | HPTTL h FIELDS 1 a | HGETEX h PXAT 5 FIELDS 1 a
HEXISTS h a | HGETEX gone EX 10 FIELDS 2 a b | HGETEX h PXAT 5 FIELDS 4 b c x y | EXISTS h
"""

TIMES = {b"HTTL", b"HPTTL", b"HEXPIRETIME"}


def _reply(raw: bytes) -> object:
    reader = hiredis.Reader()
    reader.feed(raw)
    return reader.gets()


def judge(args: list[bytes], ours: bytes, theirs: bytes) -> bool:
    """Times may differ by a little: each side counts from a moment of its own, and Redis rounds seconds up
    where Valkey takes the nearest."""
    if args[0] not in TIMES or ours[:1] != b"*":
        return judge_hash(args, ours, theirs)
    return all(
        mine == real or (mine > 0 < real and abs(mine - real) <= slack(args[0]))
        for mine, real in zip(_reply(ours), _reply(theirs), strict=True)
    )


@pytest.mark.parametrize("proto", [2, 3])
def test_script(shard, real_port, proto):
    real = Connection(real_port, proto)
    shard.proto = proto
    for args in commands(SCRIPT):
        compare(shard, real, args, judge)


MANY = " ".join(f"f{number} {number}" for number in range(200))
MANY_NAMES = " ".join(f"f{number}" for number in range(200))
TEMPLATES = f"""
HSET k f v | HSET k f v f v f v | HSETNX k f v | HGET k f | HMGET k f f f | HGETALL k | HLEN k | HDEL k f
HDEL k f f f | HINCRBY k f 1 | HSET k {MANY} | HDEL k {MANY_NAMES} | HPEXPIREAT k t FIELDS 200 {MANY_NAMES}
DEL k | COPY k k REPLACE | RENAME k k | HPEXPIREAT k t FIELDS 2 f f | HPEXPIREAT k t NX FIELDS 2 f f
HPEXPIREAT k t XX FIELDS 2 f f | HPEXPIREAT k t GT FIELDS 2 f f | HPEXPIREAT k t LT FIELDS 2 f f
HPEXPIRETIME k FIELDS 3 f f f | HPERSIST k FIELDS 1 f | HEXPIRETIME k FIELDS 200 {MANY_NAMES}
HTTL k FIELDS 2 f f | HGETDEL k FIELDS 2 f f | HGETEX k FIELDS 1 f | HGETEX k PXAT t FIELDS 2 f f
HGETEX k PERSIST FIELDS 2 f f | HSETEX k PXAT t FIELDS 2 f v f v | HSETEX k KEEPTTL FIELDS 2 f v f v
HSETEX k FNX PXAT t FIELDS 1 f v | HSETEX k FXX PXAT t FIELDS 2 f v f v | EXPIREAT k {FAR_S} | EXPIRETIME k
PERSIST k | HSCAN k 0
"""
POOLS = {
    "k": [b"k1", b"k2", b"k3"],
    "f": [b"f%d" % number for number in range(12)],
    "v": [b"", b"5", b"x" * 200],
    "t": [b"%d" % (FAR_S * 1000 + number) for number in (0, 1, 2, 70_000)] + [b"5"],
}


@pytest.mark.slow
@pytest.mark.parametrize("proto", [2, 3])
def test_random_commands(shard, real_port, proto):
    real = Connection(real_port, proto)
    shard.proto = proto
    for args in random_commands(TEMPLATES, POOLS, proto, 700):
        compare(shard, real, args, judge)


PLACE = "ERR Mandatory argument FIELDS is missing or not at the right position"
NUMBER = "ERR Number of fields must be a positive integer"
MATCH = "ERR The `numfields` parameter must match the number of arguments"
NEGATIVE = "ERR invalid expire time, must be >= 0"
UNITS = "ERR Only one of EX, PX, EXAT, PXAT or KEEPTTL arguments can be specified"
CONDITIONS = "ERR Only one of FXX or FNX arguments can be specified"
ARITY = "ERR wrong number of arguments for 'hsetex' command"


@pytest.mark.parametrize(
    ("text", "error"),
    [
        ("HEXPIRE h -1 FIELDS 1 a", NEGATIVE),
        (f"HEXPIRE h {MAX} FIELDS 1 a", "ERR invalid expire time in 'hexpire' command"),
        (
            "HPEXPIREAT h 70368744177664 FIELDS 1 a",
            "ERR invalid expire time in 'hpexpireat' command",
        ),
        ("HEXPIRE h 10 FOO 1 a", PLACE),
        ("HEXPIRE h 10 NX XX FIELDS 1 a", PLACE),
        ("HEXPIRE h 10 FIELDS 0 a", "ERR Parameter `numFields` should be greater than 0"),
        ("HEXPIRE h 10 FIELDS 2 a", MATCH),
        (
            "HEXPIRE s x FIELDS 1 a",
            "WRONGTYPE Operation against a key holding the wrong kind of value",
        ),
        ("HTTL h FOO 1 a", PLACE),
        ("HTTL h FIELDS x a", NUMBER),
        ("HTTL h FIELDS 2 a", MATCH),
        ("HPERSIST h FIELDS 0 a", NUMBER),
        ("HGETDEL h FIELDS 2 a", MATCH),
        ("HGETEX h KEEPTTL FIELDS 1 a", PLACE),
        ("HGETEX h EX 10 FIELDS", NUMBER),
        ("HGETEX h EX -1 FIELDS 1 a", NEGATIVE),
        ("HSETEX h FOO FIELDS 1 a 1", "ERR unknown argument: FOO"),
        ("HSETEX h EX 10 KEEPTTL FIELDS 1 a 1", UNITS),
        ("HSETEX h FNX FNX FIELDS 1 a 1", CONDITIONS),
        ("HSETEX h FIELDS 0 a 1", "ERR invalid number of fields"),
        ("HSETEX h FIELDS 2 a 1", ARITY),
        ("HSETEX h FNX FXX1 a 1", "ERR unknown argument: FXX1"),
        ("HSETEX h FNX EX 5 KEEPTTL", UNITS),
        ("HSETEX h FNX EX 5 FIELDS", ARITY),
        ("HSETEX h FNX EX 5 PX", UNITS),
        ("HSETEX h FNX KEEPTTL FIELDS 1", ARITY),
    ],
)
def test_errors_are_those_of_redis(shard, text, error):
    """Valkey has other texts for these, so they come from the source of Redis 8."""
    for args in commands("SET s v | HSET h a 1"):
        shard.run(*args)
    before = dict(shard.engine)
    assert shard.run(*commands(text)[0]) == b"-" + error.encode() + b"\r\n"
    assert shard.engine == before


def test_seconds_are_rounded_up(shard):
    shard.run("HSET", "h", "a", "1")
    shard.run("HPEXPIREAT", "h", shard.now_ms + 1001, "FIELDS", 1, "a")
    assert _reply(shard.run("HTTL", "h", "FIELDS", 1, "a")) == [2]
    assert _reply(shard.run("HEXPIRETIME", "h", "FIELDS", 1, "a")) == [shard.now_ms // 1000 + 2]


@pytest.mark.parametrize("seed", seeds(4, 12))
def test_due_fields_are_gone(shard, seed):
    """Random commands while time passes, against a dictionary: field -> (expiry time or 0, value)."""
    rng = random.Random(seed)
    names = [b"field:%d" % number for number in range(rng.choice((4, 30, 400)))]
    model: dict[bytes, tuple[int, bytes]] = {}
    for _ in range(300):
        shard.now_ms += rng.choice((0, 1, 1, 50))
        now = shard.now_ms
        model = {name: pair for name, pair in model.items() if not 0 < pair[0] < now}
        some = rng.sample(names, min(len(names), rng.choice((1, 1, 3, 100))))
        value, expire_ms = b"%d" % rng.randrange(1000), now + rng.randrange(1, 200)
        command = rng.choice(("HSET", "HSETEX", "HPEXPIREAT", "HDEL", "HINCRBY", "HPERSIST"))
        if command == "HSET":
            shard.run(command, "h", *(part for name in some for part in (name, value)))
            model |= dict.fromkeys(some, (0, value))
        elif command == "HSETEX":
            pairs = [part for name in some for part in (name, value)]
            shard.run(command, "h", "PXAT", expire_ms, "FIELDS", len(some), *pairs)
            model |= dict.fromkeys(some, (expire_ms, value))
        elif command == "HPEXPIREAT":
            shard.run(command, "h", expire_ms, "FIELDS", len(some), *some)
            model |= {name: (expire_ms, model[name][1]) for name in some if name in model}
        elif command == "HDEL":
            gone = [model.pop(name, None) for name in some]
            expected = len(some) - gone.count(None)
            assert shard.run(command, "h", *some) == b":%d\r\n" % expected
        elif command == "HINCRBY":
            until, old = model.get(some[0], (0, b"0"))
            model[some[0]] = (until, b"%d" % (int(old) + 1))
            assert shard.run(command, "h", some[0], 1) == b":%d\r\n" % (int(old) + 1)
        else:
            shard.run(command, "h", "FIELDS", len(some), *some)
            model |= {name: (0, model[name][1]) for name in some if name in model}
        found = _reply(shard.run("HGETALL", "h"))
        assert dict(zip(found[::2], found[1::2], strict=True)) == {
            name: value for name, (_, value) in model.items()
        }
        assert shard.run("HLEN", "h") == b":%d\r\n" % len(model)
        times = _reply(shard.run("HPEXPIRETIME", "h", "FIELDS", len(some), *some))
        assert times == [model[name][0] or -1 if name in model else -2 for name in some]
        # The record names the first of them, and the expiry index has it.
        first = min((until for until, _ in model.values() if until), default=0)
        records = shard.live()
        assert [field_expiry_of(raw) for raw in records.values()] == [first] * bool(model)
        index = [split_index_key(key) for key in shard.engine if key[:1] == b"x"]
        assert not first or (first, next(iter(records))) in index
    shard.now_ms += 1000
    shard.run("HLEN", "h")
    shard.run("DEL", "h")
    assert not [key for key in shard.engine if key[:1] != b"x"]


def test_many_due_fields_are_removed_in_steps(shard):
    """Nobody sees them, although each command removes only some."""
    names = [b"field:%d" % number for number in range(5000)]
    shard.run("HSET", "h", "stay", "1", *(part for name in names for part in (name, b"1")))
    shard.run("HPEXPIRE", "h", 10, "FIELDS", len(names), *names)
    shard.now_ms += 11
    pages = len(shard.engine)
    assert shard.run("HLEN", "h") == b":1\r\n"
    assert field_expiry_of(next(iter(shard.live().values()))) == shard.now_ms - 1
    assert _reply(shard.run("HRANDFIELD", "h", -5)) == [b"stay"] * 5
    assert shard.run("HSET", "h", names[-1], "2") == b":1\r\n"
    assert shard.run("HDEL", "h", names[-1], names[-2]) == b":1\r\n"
    assert _reply(shard.run("HGETALL", "h")) == [b"stay", b"1"]
    assert _reply(shard.run("HSCAN", "h", 0, "COUNT", 10_000)) == [b"0", [b"stay", b"1"]]
    assert field_expiry_of(next(iter(shard.live().values()))) == 0
    assert len(shard.engine) < pages // 2


def test_a_hash_whose_fields_are_all_due_is_gone(shard):
    names = [b"field:%d" % number for number in range(5000)]
    shard.run("HSET", "h", *(part for name in names for part in (name, b"1")))
    shard.run("PEXPIRE", "h", 1_000_000)
    shard.run("HPEXPIRE", "h", 10, "FIELDS", len(names), *names)
    shard.now_ms += 11
    assert shard.run("HSET", "h", "new", "1") == b":1\r\n"
    assert shard.run("TTL", "h") == b":-1\r\n"
    assert _reply(shard.run("HGETALL", "h")) == [b"new", b"1"]
    assert [key[:1] for key in shard.engine if key[:1] != b"x"] == [b"m"]
