"""HyperLogLog: the same strings and the same estimates."""

import random

import pytest

from tests.compare.real import FAR_S, SEEDS, Connection, commands, compare, random_commands, same

SCRIPT = f"""
PFADD | PFADD e | PFADD e | GET e | PFCOUNT e | PFADD a x | GET a | PFADD a x | PFADD a y z | PFCOUNT a
PFCOUNT | PFCOUNT gone | PFADD a '' | PFADD a {"long" * 9} 1234567 12345678 123456789 | GET a
PFCOUNT a e gone | PFCOUNT a a | PFADD b x 1 2 3 4 5 6 7 8 9 | PFCOUNT a b | PFMERGE m a b | GET m
PFCOUNT m | PFMERGE m | PFMERGE n | GET n | PFMERGE | PFMERGE o gone | GET o | PFMERGE a b | PFCOUNT a
EXPIREAT a {FAR_S} | PFADD a new | PFMERGE a n | EXPIRETIME a | SET s 1 | PFADD s x | PFCOUNT s
PFCOUNT a s | PFMERGE s a | PFMERGE a s | SET s HYLL | PFADD s x | SET s HYLLxxxxxxxxxxxxxxxxxx | PFCOUNT s
XADD t 1-1 f v | PFADD t x | PFCOUNT t | PFMERGE t | PFMERGE a t
"""


def judge(args, ours, theirs):
    if args[0].upper() == b"GET" and b"HYLL" in ours and b"HYLL" in theirs:
        # Their PFCOUNT writes the count into the string. What PFMERGE made may have other runs.
        mine, real = (value[value.index(b"HYLL") : -2] for value in (ours, theirs))
        return mine[:8] == real[:8] and mine[16:] == real[16:]
    return same(args, ours, theirs)


@pytest.mark.parametrize("proto", [2, 3])
def test_script(shard, real_port, proto):
    real = Connection(real_port, proto)
    shard.proto = proto
    for args in commands(SCRIPT):
        compare(shard, real, args, judge)


@pytest.mark.slow
@pytest.mark.parametrize("step", [1, 30, 400])
def test_a_growing_counter_has_the_same_string_all_the_time(shard, real_port, step):
    rng = random.Random(step)
    real = Connection(real_port)
    for number in range(60):
        if number > 3 and shard.run(b"STRLEN", b"k") == b":12304\r\n":
            step = 3_000
        elements = [b"%d" % rng.randrange(10**9) for _ in range(rng.randrange(1, step + 1))]
        compare(shard, real, [b"PFADD", b"k", *elements], judge)
        compare(shard, real, [b"GET", b"k"], judge)
        compare(shard, real, [b"PFCOUNT", b"k"], judge)


def test_damaged_counters(shard, real_port):
    real = Connection(real_port)
    head = b"HYLL\1\0\0\0" + b"\0" * 7 + b"\x80"
    for runs in (
        b"",
        b"\x7f",
        b"\x7f\xfe",
        b"\x7f\xff\0",
        b"\x7f\xff\x7f\xff",
        b"\x3f",
        b"\x80" * 99,
    ):
        compare(shard, real, [b"SET", b"k", head + runs])
        compare(shard, real, [b"PFCOUNT", b"k"])
        compare(shard, real, [b"PFMERGE", b"other", b"k"])
        # Theirs reads behind the end here, ours may refuse.
        assert shard.run(b"PFADD", b"k", b"element")[:1] in b":-"


ELEMENTS = [b"%d" % number for number in range(300)]
POOLS = {"k": [b"k1", b"k2", b"k3", b"k4"], "e": ELEMENTS}
TEMPLATES = """
PFADD k e e e e e e e e | PFADD k e e e | PFADD k e | PFCOUNT k | PFCOUNT k k | PFMERGE k k | PFMERGE k k k
DEL k | PFADD k | PFCOUNT k k k
"""


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
def test_random_commands(shard, real_port, seed):
    real = Connection(real_port)
    for args in random_commands(TEMPLATES, POOLS, seed, 700):
        compare(shard, real, args, judge)
