"""A deadline that passes after a command has read its last page still ends the command."""

import pytest

from quoit.data.collections import Hash, SortedSet, Stream, sorted_set, tree
from quoit.data.collections.buckets import LinearHash
from quoit.data.commands import geo
from quoit.data.commands.streams import reading
from quoit.data.deadline import Deadline
from quoit.data.glob import Glob, _Segment
from quoit.data.view import View
from quoit.wire import resp

OVERDUE = b"-ERR the command ran for too long"
LONG = bytes(200_000)


def pass_deadline_in(shard, monkeypatch, owner, name) -> list[None]:
    """Let the deadline pass when a function is first called. Returns one item for each call."""
    calls = []
    function = getattr(owner, name)
    monkeypatch.setattr(owner, name, lambda *args: calls.append(None) or function(*args))
    shard.view.deadline = Deadline().begin(lambda: len(calls), 0, 0)
    return calls


@pytest.mark.parametrize(
    ("add", "scan"),
    [(("SADD", LONG), "SSCAN"), (("HSET", LONG, 1), "HSCAN"), (("ZADD", 1, LONG), "ZSCAN")],
)
def test_the_deadline_ends_the_search_in_one_long_member(shard, monkeypatch, add, scan):
    shard.run(add[0], "k", *add[1:])
    pass_deadline_in(shard, monkeypatch, _Segment, "find")
    assert shard.run(scan, "k", 0, "MATCH", "*[0-9]x*").startswith(OVERDUE)


def test_the_deadline_ends_many_short_searches_in_one_member(shard, monkeypatch):
    shard.run("SADD", "k", (bytes(10_000) + b"a1") * 20)
    calls = pass_deadline_in(shard, monkeypatch, _Segment, "find")
    assert shard.run("SSCAN", "k", 0, "MATCH", "*a[0-9]" * 20 + "*").startswith(OVERDUE)
    assert len(calls) < 10


@pytest.mark.parametrize("before", range(65_533, 65_538))
def test_a_match_may_span_two_steps_of_the_search(before):
    glob = Glob(b"*a[0-9]x*")
    assert glob.matches(bytes(before) + b"a1x", lambda work: None)
    assert not glob.matches(bytes(before) + b"a1\0x", lambda work: None)


def test_the_deadline_ends_a_long_reply_of_places(shard, monkeypatch):
    shard.run("GEOADD", "k", *[word for number in range(1_000) for word in (1, 1, number)])
    calls = pass_deadline_in(shard, monkeypatch, geo, "_coordinates")
    assert shard.run("GEORADIUS_RO", "k", 1, 1, 1, "km", "WITHCOORD").startswith(OVERDUE)
    assert len(calls) < 600


@pytest.mark.slow
@pytest.mark.parametrize(
    ("command", "owner", "name"),
    [
        ("XREAD", reading, "entry_reply"),
        ("XREADGROUP GROUP g c", reading, "entry_reply"),
        ("XREADGROUP GROUP g c", Stream, "has_gap_after"),
    ],
)
def test_the_deadline_ends_the_delivery_of_a_long_backlog(shard, monkeypatch, command, owner, name):
    shard.batch(*[[b"XADD", b"k", b"*", b"a", b"b"]] * 700)
    shard.run("XGROUP", "CREATE", "k", "g", 0)
    after = b"0" if command == "XREAD" else b">"
    shard.view.begin_batch(shard.now_ms, shard.seq, shard.counts)
    calls = pass_deadline_in(shard, monkeypatch, owner, name)
    assert shard.handle([*command.encode().split(), b"STREAMS", b"k", after]).startswith(OVERDUE)
    assert len(calls) < 600


@pytest.mark.parametrize(
    ("command", "owner", "name"),
    [
        ("ZRANGE z 0 -1 WITHSCORES", resp, "double"),
        ("ZUNION 1 z WITHSCORES", resp, "double"),
        ("ZPOPMIN z 1000", resp, "double"),
        ("ZPOPMIN z 1000", sorted_set, "unpack_score"),
        ("ZMPOP 1 z MAX COUNT 1000", resp, "double"),
        ("ZRANDMEMBER z 1000", View, "draw"),
        ("SRANDMEMBER s 999", View, "draw"),
    ],
)
@pytest.mark.parametrize("proto", [2, 3])
def test_the_deadline_ends_a_command_that_returns_many_members(
    shard, monkeypatch, command, owner, name, proto
):
    shard.run("ZADD", "z", *[word for number in range(1_000) for word in (number, number)])
    shard.run("SADD", "s", *range(1_000))
    shard.proto = proto
    shard.view.begin_batch(shard.now_ms, shard.seq, shard.counts)
    calls = pass_deadline_in(shard, monkeypatch, owner, name)
    assert shard.handle(command.encode().split()).startswith(OVERDUE)
    assert len(calls) < 600
    assert shard.view.finish() is None


@pytest.mark.parametrize(
    ("command", "owner", "name"),
    [
        ("ZUNIONSTORE to 1 z", sorted_set, "pack_score"),
        ("ZUNIONSTORE to 1 z", LinearHash, "_cover"),
    ],
)
def test_the_deadline_ends_the_building_of_a_large_result(shard, monkeypatch, command, owner, name):
    shard.run("ZADD", "z", *[word for number in range(1_000) for word in (number, number)])
    shard.view.begin_batch(shard.now_ms, shard.seq, shard.counts)
    calls = pass_deadline_in(shard, monkeypatch, owner, name)
    assert shard.handle(command.encode().split()).startswith(OVERDUE)
    assert len(calls) < 600


@pytest.mark.parametrize(
    ("add", "owner", "name"),
    [("HSET", Hash, "put"), ("ZADD", SortedSet, "set"), ("RPUSH", tree, "_part")],
)
def test_the_deadline_ends_the_restoring_of_many_elements(shard, monkeypatch, add, owner, name):
    shard.run(add, "k", *range(50_000 if add == "RPUSH" else 2_000))
    payload = shard.run("DUMP", "k").partition(b"\r\n")[2][:-2]
    shard.view.begin_batch(shard.now_ms, shard.seq, shard.counts)
    calls = pass_deadline_in(shard, monkeypatch, owner, name)
    assert shard.handle([b"RESTORE", b"to", b"0", payload]).startswith(OVERDUE)
    assert len(calls) < 600
    assert shard.view.finish() is None
