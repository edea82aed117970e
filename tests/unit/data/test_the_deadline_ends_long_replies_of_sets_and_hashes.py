"""Formatting the members of a set takes as long as reading them, and the pairs of HRANDFIELD in RESP3 five
times as long."""

import pytest
from tests.unit.data.test_late_deadlines import OVERDUE, pass_deadline_in

from quoit.data.commands.streams import info
from quoit.wire import resp

LENGTH = 5_000


@pytest.mark.parametrize(
    ("command", "proto"),
    [
        (f"HRANDFIELD k {LENGTH} WITHVALUES", 3),
        (f"HRANDFIELD k {LENGTH} WITHVALUES", 2),
        (f"HRANDFIELD k {LENGTH}", 2),
        (f"SRANDMEMBER k {LENGTH}", 2),
        (f"SPOP k {LENGTH}", 2),
        ("SUNION k", 2),
        ("SINTER k", 3),
        ("SDIFF k", 2),
    ],
)
def test_the_deadline_ends_a_reply_of_many_members(shard, monkeypatch, command, proto):
    if command.startswith("H"):
        shard.run("HSET", "k", *range(2 * LENGTH))
    else:
        shard.run("SADD", "k", *range(LENGTH))
    shard.proto = proto
    shard.view.begin_batch(shard.now_ms, shard.seq, shard.counts)
    calls = pass_deadline_in(shard, monkeypatch, resp, "bulk_array")
    assert shard.handle(command.encode().split()).startswith(OVERDUE)
    assert len(calls) < 600
    assert shard.view.finish() is None


@pytest.mark.slow
def test_the_deadline_ends_the_report_on_the_entries_of_one_consumer(shard, monkeypatch):
    shard.batch(*[[b"XADD", b"k", b"*", b"a", b"b"]] * 700)
    shard.run("XGROUP", "CREATE", "k", "g", 0)
    shard.run("XREADGROUP", "GROUP", "g", "c", "STREAMS", "k", ">")
    calls = pass_deadline_in(shard, monkeypatch, info, "_delivery")
    assert shard.run("XINFO", "STREAM", "k", "FULL", "COUNT", 0).startswith(OVERDUE)
    assert len(calls) < 600
