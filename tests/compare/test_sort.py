"""SORT and SORT_RO."""

from itertools import product

import pytest

from tests.compare.real import MAX, SEEDS, Connection, commands, compare, random_commands
from tests.unit.data.conftest import Shard

MANY = " ".join(str(number * 7919 % 1000) for number in range(300))

SCRIPT = f"""
RPUSH l 3 1 2 10 -5 2 1.5 1.50 | SORT l | SORT l DESC | SORT l ASC | SORT l ALPHA | SORT l ALPHA DESC
SORT l LIMIT 1 2 | SORT l LIMIT 0 0 | SORT l LIMIT -5 2 | SORT l LIMIT 2 -1 | SORT l LIMIT 100 5
SORT l LIMIT x 1 | SORT l LIMIT 1 | SORT l FOO | SORT | SORT gone | SORT gone STORE d | SORT l BY
SORT l GET | SORT l STORE | SORT l DESC ASC | SORT l desc alpha limit 0 3 | RPUSH w b a c | SORT w
SORT w ALPHA | SORT w BY nosort | SORT w BY nosort DESC | SORT w BY nosort LIMIT 1 1 | SORT w BY # ALPHA
MSET w_a 3 w_b 1 w_c 2 o_a A o_b B | SORT w BY w_* | SORT w BY w_* DESC | SORT w BY w_* GET o_*
SORT w BY w_* GET # GET o_* GET none | SORT w BY w_* ALPHA | SORT w BY o_* ALPHA | SORT w BY o_*
SORT w GET w_* ALPHA | SORT w BY none_* | SORT w BY none_* DESC | HSET h_a f 2 g x | HSET h_b f 3
HSET h_c f 1 | SORT w BY h_*->f | SORT w BY h_*->f GET h_*->g | SORT w BY h_* | SORT w BY h_*->
SORT w BY w_*->f | SORT w BY h_*->f GET h_* | SORT w BY *_x | SORT w BY nosort GET w_* GET h_*->f
SORT w ALPHA GET *->f | SORT w BY w_* STORE d | SORT d BY nosort | SORT w BY w_* GET o_* STORE d
SORT d BY nosort | TYPE d | SORT w ALPHA STORE w_a | TYPE w_a | SORT w BY w_* | SORT gone STORE d | EXISTS d
SORT w ALPHA STORE w | SORT w BY nosort | SORT l LIMIT 100 5 STORE w | EXISTS w | SORT l STORE
SADD s 5 3 9 1 | SORT s | SORT s DESC LIMIT 0 2 | SORT s ALPHA | SORT s BY nosort STORE d | SORT d BY nosort
SORT s BY nosort DESC STORE d | SORT d BY nosort | ZADD z 3 a 2 b 1 c | SORT z | SORT z ALPHA
SORT z BY nosort | SORT z BY nosort DESC | SORT z BY nosort LIMIT 1 5 | SORT z BY nosort DESC LIMIT 0 1
SORT z BY w_* ALPHA DESC | SET str 1 | SORT str | SORT str STORE d | SORT h_a | XADD x 1-1 f v | SORT x
SORT_RO str | SORT_RO z ALPHA | SORT_RO | SORT_RO l DESC | SORT_RO l STORE d | SORT_RO gone
SORT_RO l BY nosort GET # GET w_* | RPUSH n inf -inf 1e3 .5 5. +7 | SORT n | RPUSH n nan | SORT n
RPUSH p 1e400 | SORT p | RPUSH q 1x | SORT q | RPUSH r 1_0 | SORT r | RPUSH big {MANY} | SORT big
SORT big ALPHA DESC LIMIT 5 50 | SORT big STORE copy | SORT copy BY nosort | SADD bigs {MANY}
SORT bigs STORE copy | SORT copy BY nosort
"""


@pytest.mark.parametrize("proto", [2, 3])
def test_script(shard, real_port, proto):
    real = Connection(real_port, proto)
    shard.proto = proto
    for args in commands(SCRIPT):
        compare(shard, real, args)


def test_an_empty_element_counts_as_0(shard):
    """As in Redis 7.2. Valkey refuses it."""
    shard.run(b"RPUSH", b"k", b"1", b"", b"-1")
    assert shard.run(b"SORT", b"k") == b"*3\r\n$2\r\n-1\r\n$0\r\n\r\n$1\r\n1\r\n"


def test_keys_of_other_shards_are_refused():
    shard = Shard(0, 8191)
    shard.run(b"RPUSH", b"{b}", b"1", b"2", b"3")
    assert shard.run(b"SORT", b"{b}", b"BY", b"w{b}*")[:1] == b"*"
    assert shard.run(b"SORT", b"{b}", b"BY", b"w*").startswith(b"-CROSSSLOT")


POOLS = {
    "k": [b"k1", b"k2", b"k3", b"k4"],
    "n": [b"1", b"2", b"3", b"10", b"-4", b"2.5"],
    "w": [b"a", b"b", b"c", b"1"],
    "f": [b"f", b"g"],
    "d": [b"ASC", b"DESC"],
    "p": [b"nosort", b"v*", b"h*->f", b"k*"],
    "g": [b"#", b"v*", b"h*->f", b"h*->g", b"x"],
    "v": [b"v1", b"v2", b"v3", b"v10", b"va", b"vb"],
    "h": [b"h1", b"h2", b"h3", b"h-4", b"ha", b"hb"],
    "o": [b"0", b"1", b"2", b"-1"],
}
TEMPLATES = """
RPUSH k n n n | RPUSH k n w | SADD k n n | SADD k w w | ZADD k n w n n | DEL k | SET v n | SET v w
HSET h f n | DEL v | DEL h | SORT k d | SORT k d ALPHA | SORT k d LIMIT o o | SORT k BY v* d
SORT k BY h*->f d | SORT k GET g d | SORT k d ALPHA GET g GET g | SORT k BY v* GET g LIMIT o o
SORT k d STORE k | SORT k d ALPHA STORE k | SORT k BY h*->f d GET # STORE k | SORT_RO k BY v* d
"""


@pytest.mark.slow
@pytest.mark.parametrize("seed", SEEDS)
def test_random_commands(shard, real_port, seed):
    real = Connection(real_port)
    for args in random_commands(TEMPLATES, POOLS, seed, 700):
        compare(shard, real, args)


def test_any_by_without_a_star_keeps_the_order(shard, real_port):
    real = Connection(real_port)
    for args in commands("""
        RPUSH l 3 1 2 | MSET w1 3 w2 2 w3 1 | SORT l BY nosort BY w* | SORT l BY w* BY nosort | SORT l BY ''
        SORT l BY x* BY w* | SADD s 3 1 2 | SORT s BY nosort BY w* STORE d | LRANGE d 0 -1
    """):
        compare(shard, real, args)


@pytest.mark.parametrize("options", [b"", b"DESC", b"LIMIT 1 2", b"GET w*"])
def test_a_script_gets_a_set_in_alphabetic_order_despite_nosort(shard, real_port, options):
    real = Connection(real_port)
    for args in commands("SADD s c 9 a 10 b | RPUSH l c a b | MSET wa 1 wc 2"):
        compare(shard, real, args)
    source = b"return redis.call('SORT', KEYS[1], 'BY', 'nosort', unpack(ARGV))"
    for key in (b"s", b"l"):
        compare(shard, real, [b"EVAL", source, b"1", key, *options.split()])


@pytest.mark.parametrize("size", [3, 600])
def test_a_limit_without_sorting(shard, real_port, size):
    real = Connection(real_port)
    numbers = [b"%d" % number for number in range(size)]
    compare(shard, real, [b"RPUSH", b"l", *numbers])
    compare(shard, real, [b"ZADD", b"z", *sorted(numbers * 2)])
    bounds = [b"%d" % number for number in (-2, 0, 1, size - 1, size, size + 1, MAX)]
    for key, order, start, count in product([b"l", b"z"], [b"ASC", b"DESC"], bounds, bounds):
        compare(shard, real, [b"SORT", key, b"BY", b"nosort", order, b"LIMIT", start, count])
