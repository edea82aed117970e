"""Commands that read or hold more than they return (docs/reference/limits.md and commands.md)."""

import tracemalloc

import pytest
from tests.known_limits import beyond
from tests.unit.data.test_collection_cost import PAGES, CountingShard

pytestmark = pytest.mark.slow

PASSES = "a group has one list of pending entries for all its consumers"


@pytest.mark.parametrize("others", [10, beyond(PASSES, 2_000)])
@pytest.mark.parametrize(
    "command",
    [
        "XREADGROUP GROUP group late STREAMS stream 0",
        "XPENDING stream group - + 10 late",
        "XGROUP DELCONSUMER stream group late",
    ],
)
def test_a_consumer_with_one_pending_entry_reads_few_pages(command, others):
    shard = CountingShard()
    shard.run("XGROUP", "CREATE", "stream", "group", "0", "MKSTREAM")
    shard.batch(*[[b"XADD", b"stream", b"*", b"f", b"v"]] * (others + 1))
    shard.run("XREADGROUP", "GROUP", "group", "busy", "COUNT", others, "STREAMS", "stream", ">")
    shard.run("XREADGROUP", "GROUP", "group", "late", "STREAMS", "stream", ">")
    assert shard.cost(command)[0] <= PAGES


@pytest.mark.parametrize("members", [10, beyond("LIMIT applies to the whole intersection", 3_000)])
@pytest.mark.parametrize("command", ["SINTERCARD", "ZINTERCARD"])
def test_an_intersection_with_a_limit_reads_few_pages(command, members):
    shard = CountingShard()
    for key in "ab":
        shard.run("SADD", key, *(f"member{number}" for number in range(members)))
    assert shard.cost(f"{command} 2 a b LIMIT 1")[0] <= PAGES


MEMBERS = [b"%03d" % number + bytes(10_000) for number in range(200)]
HOLDS = "only the time of the command limits what it holds"


@pytest.mark.parametrize(
    "line",
    [
        "SCARD set",
        "ZCOUNT zset -inf +inf",
        beyond(HOLDS, "SORT set ALPHA LIMIT 0 1"),
        beyond(HOLDS, "SINTERCARD 2 set copy"),
        beyond(HOLDS, "SDIFF set copy"),
        beyond(HOLDS, "GEOSEARCH zset FROMLONLAT 0 0 BYRADIUS 10 km ASC COUNT 1"),
    ],
)
def test_a_command_with_a_short_reply_does_not_hold_all_large_members(shard, line):
    for key in ("set", "copy"):
        shard.run("SADD", key, *MEMBERS)
    shard.run("GEOADD", "zset", *(word for member in MEMBERS for word in (0, 0, member)))
    tracemalloc.start()
    try:
        reply = shard.run(*line.split())
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    if reply.startswith(b"-"):
        pytest.fail(reply.decode())
    assert peak < sum(map(len, MEMBERS)) // 2


@pytest.mark.parametrize(
    "line",
    [
        "ZREMRANGEBYRANK zset 0 0",
        "ZRANGESTORE target zset 0 0",
        beyond(HOLDS, "ZREMRANGEBYRANK zset 0 98"),
        beyond(HOLDS, "ZREMRANGEBYSCORE zset 0 98"),
        beyond(HOLDS, "ZREMRANGEBYLEX letters - (099"),
        beyond(HOLDS, "COPY zset target"),
        beyond(HOLDS, "ZRANGESTORE target zset 0 -1"),
        beyond(HOLDS, "ZUNIONSTORE target 1 zset"),
        beyond(HOLDS, "SUNIONSTORE target set"),
        beyond(HOLDS, "SORT set ALPHA STORE target"),
    ],
)
def test_a_write_holds_few_of_the_large_members_that_it_removes_or_stores(shard, line):
    shard.run("SADD", "set", *MEMBERS)
    shard.run("ZADD", "zset", *(word for pair in enumerate(MEMBERS) for word in pair))
    shard.run("ZADD", "letters", *(word for member in MEMBERS for word in (0, member)))
    tracemalloc.start()
    try:
        reply = shard.run(*line.split())
        kept, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    if not reply.startswith(b":") or reply == b":0\r\n":
        pytest.fail(reply.decode())
    # The engine is in memory, so what it keeps does not count.
    assert peak - kept < sum(map(len, MEMBERS)) // 4


@pytest.mark.parametrize(
    "prefix", ["", beyond("RANDOMKEY draws a slot before it draws a key", "{tag}")]
)
def test_randomkey_does_not_favour_one_of_many_keys(shard, prefix):
    shard.run(
        "MSET", "alone", "v", *(w for number in range(500) for w in (f"{prefix}{number}", "v"))
    )
    drawn = 0
    for _ in range(1_000):
        shard.now_ms += 1
        drawn += shard.run("RANDOMKEY") == b"$5\r\nalone\r\n"
    assert drawn < 10
