"""A lookup in a small collection reads no page. A command can name such a set or entry a million times."""

import pytest
from tests.unit.data.test_late_deadlines import OVERDUE, pass_deadline_in

from quoit.data.collections import Map, Stream

MANY = 1_000


@pytest.mark.parametrize(("command", "member"), [("SINTER", 1), ("SDIFF", "other")])
def test_the_deadline_ends_lookups_in_a_repeated_set(shard, monkeypatch, command, member):
    shard.run("SADD", "first", member)
    shard.run("SADD", "larger", *range(20))
    calls = pass_deadline_in(shard, monkeypatch, Map, "get")
    assert shard.run(command, "first", *["larger"] * MANY).startswith(OVERDUE)
    assert len(calls) < 600


def test_the_deadline_ends_lookups_of_a_repeated_entry(shard, monkeypatch):
    shard.run("XADD", "k", "1-1", "a", "b")
    shard.run("XGROUP", "CREATE", "k", "g", 0)
    shard.view.begin_batch(shard.now_ms, shard.seq, shard.counts)
    calls = pass_deadline_in(shard, monkeypatch, Stream, "get")
    assert shard.handle([b"XCLAIM", b"k", b"g", b"c", b"0", *[b"1-1"] * MANY]).startswith(OVERDUE)
    assert len(calls) < 600
