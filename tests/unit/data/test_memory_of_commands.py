"""A short command can use one large value thousands of times. It must not keep a copy for each of them."""

import tracemalloc

import pytest
from tests.unit.data.conftest import Shard

from quoit.base import limits
from quoit.data.collections import SortedSet

LARGE = b"x" * 20_000
TIMES = 200
IDS = [f"{number}-1" for number in range(TIMES)]
TOO_LARGE = b"-ERR the values are too large"


@pytest.fixture
def shard(monkeypatch: pytest.MonkeyPatch) -> Shard:
    monkeypatch.setattr(limits, "TRANSACTION_REPLIES_BYTES_MAX", 10 * len(LARGE))
    one = Shard()
    one.view.bytes_max = 10 * len(LARGE)
    return one


def run_in_little_memory(shard: Shard, *args: bytes | str | int) -> bytes:
    tracemalloc.start()
    try:
        reply = shard.run(*args)
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert peak < TIMES * len(LARGE) // 4
    return reply


def test_hgetex_stops_reading_at_the_limit(shard: Shard) -> None:
    shard.run("HSET", "hash", "field", LARGE)
    reply = run_in_little_memory(shard, "HGETEX", "hash", "FIELDS", TIMES, *["field"] * TIMES)
    assert reply.startswith(TOO_LARGE)


def test_hgetdel_stops_reading_at_the_limit(shard: Shard) -> None:
    shard.view.bytes_max = limits.ENTRY_BYTES_MAX
    shard.run("HSET", "hash", *[word for name in IDS for word in (name, LARGE)])
    reply = run_in_little_memory(shard, "HGETDEL", "hash", "FIELDS", TIMES, *IDS)
    assert reply.startswith(TOO_LARGE)
    assert shard.run("HLEN", "hash") == b":%d\r\n" % TIMES


def test_the_weights_of_sort_have_a_limit(shard: Shard) -> None:
    shard.run("SET", "weight", LARGE)
    shard.run("RPUSH", "list", *["eight"] * TIMES)
    assert run_in_little_memory(shard, "SORT", "list", "BY", "w*", "ALPHA").startswith(TOO_LARGE)


def test_the_keys_that_sort_needs_from_other_shards_have_a_limit(shard: Shard) -> None:
    shard.run("RPUSH", "list", *range(TIMES))
    shard.view.slot_high -= 1
    assert run_in_little_memory(shard, "SORT", "list", "GET", LARGE + b"*").startswith(TOO_LARGE)


def test_a_repeated_sorted_set_is_opened_once_but_has_each_weight(shard: Shard) -> None:
    shard.run("ZADD", "sorted", 1, LARGE)
    sources = ["sorted"] * TIMES
    reply = run_in_little_memory(
        shard, "ZUNION", TIMES, *sources, "WEIGHTS", *range(TIMES), "WITHSCORES"
    )
    assert reply.endswith(b"\r\n%d\r\n" % sum(range(TIMES)))


def test_a_repeated_set_is_opened_once(shard: Shard) -> None:
    shard.run("SADD", "set", *range(100, 230))
    assert run_in_little_memory(shard, "SINTERCARD", TIMES, *["set"] * TIMES) == b":130\r\n"


@pytest.mark.parametrize(
    "command",
    [
        ["XREADGROUP", "GROUP", "new", LARGE, "STREAMS", "stream", ">"],
        ["XCLAIM", "stream", "old", LARGE, 0, *IDS],
        ["XAUTOCLAIM", "stream", "old", LARGE, 0, 0, "COUNT", TIMES],
    ],
    ids=lambda command: command[0],
)
def test_a_long_consumer_name_is_copied_only_as_often_as_a_batch_allows(
    shard: Shard, command: list[bytes | str | int]
) -> None:
    shard.batch(*[[b"XADD", b"stream", id_.encode(), b"field", b"value"] for id_ in IDS])
    shard.run("XGROUP", "CREATE", "stream", "new", 0)
    shard.run("XGROUP", "CREATE", "stream", "old", 0)
    shard.run("XREADGROUP", "GROUP", "old", "one", "STREAMS", "stream", ">")
    before = dict(shard.engine)
    assert run_in_little_memory(shard, *command).startswith(b"-ERR too much would change")
    assert shard.engine == before


def test_a_sorted_set_that_fits_into_no_batch_is_refused_before_it_is_built(
    shard: Shard, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Building it takes much longer than reading its members, and nothing can interrupt that."""
    shard.run("SADD", "set", *range(8_000))
    monkeypatch.delattr(SortedSet, "replace")
    assert shard.run("ZUNIONSTORE", "to", 1, "set").startswith(b"-ERR too much would change")


@pytest.mark.slow
@pytest.mark.parametrize("command", ["PFCOUNT", "PFMERGE"])
def test_counters_are_merged_one_after_the_other(shard: Shard, command: str) -> None:
    shard.run("PFADD", "dense", *range(3_000))
    for number in range(TIMES):
        shard.run("COPY", "dense", number)
    assert run_in_little_memory(shard, command, *range(TIMES))[:1] != b"-"


@pytest.mark.parametrize("command", ["ZINTERCARD", "ZUNION", "ZDIFF"])
def test_sorted_sets_are_combined_one_after_the_other(shard: Shard, command: str) -> None:
    """The record of a sorted set with a single member contains that member."""
    for number in range(TIMES):
        shard.run("ZADD", number, 1, LARGE)
    assert run_in_little_memory(shard, command, TIMES, *range(TIMES))[:1] != b"-"


@pytest.mark.parametrize("command", [["SUNIONSTORE", "to"], ["ZUNIONSTORE", "to", TIMES]])
def test_a_union_that_fits_into_no_batch_is_refused_before_it_is_complete(
    shard: Shard, command: list[str | int]
) -> None:
    for number in range(TIMES):
        shard.run("SADD", number, b"%d" % number + LARGE)
    reply = run_in_little_memory(shard, *command, *range(TIMES))
    assert reply.startswith(b"-ERR too much would change")


def test_streams_are_read_one_after_the_other(shard: Shard) -> None:
    """The record of a stream with a single entry contains that entry."""
    for number in range(TIMES):
        shard.run("XADD", number, "*", "field", LARGE)
    reply = run_in_little_memory(shard, "XREAD", "STREAMS", *range(TIMES), *["$"] * TIMES)
    assert reply == b"*-1\r\n"


@pytest.mark.parametrize(
    "line",
    [
        "XREAD STREAMS stream 0",
        "XREADGROUP GROUP new one STREAMS stream >",
        "XREADGROUP GROUP new one NOACK STREAMS stream >",
        "XREADGROUP GROUP old one STREAMS stream 0",
    ],
)
def test_a_reader_of_a_long_stream_stops_at_the_limit(shard: Shard, line: str) -> None:
    shard.run("XGROUP", "CREATE", "stream", "new", 0, "MKSTREAM")
    shard.run("XGROUP", "CREATE", "stream", "old", 0)
    for id_ in IDS:
        shard.run("XADD", "stream", id_, "field", LARGE)
        shard.run("XREADGROUP", "GROUP", "old", "one", "STREAMS", "stream", ">")
    before = dict(shard.engine)
    assert run_in_little_memory(shard, *line.split()).startswith(TOO_LARGE)
    assert shard.engine == before


def test_a_group_stops_opening_streams_at_the_limit(shard: Shard) -> None:
    for number in range(TIMES):
        shard.run("XADD", number, "*", "field", LARGE)
        shard.run("XGROUP", "CREATE", number, "group", "$")
    streams = [*range(TIMES), *[">"] * TIMES]
    reply = run_in_little_memory(shard, "XREADGROUP", "GROUP", "group", "one", "STREAMS", *streams)
    assert reply.startswith(TOO_LARGE)
