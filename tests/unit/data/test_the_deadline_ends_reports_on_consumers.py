"""Describing a consumer or a group takes ten times as long as reading its share of a page. A stream can have
a million consumers, for instance if each process takes a new name."""

import pytest
from tests.unit.data.test_late_deadlines import OVERDUE, pass_deadline_in

from quoit.data.collections import stream
from quoit.data.commands.streams import info

pytestmark = pytest.mark.slow

MANY = 1_000


@pytest.mark.parametrize(
    ("command", "owner", "name"),
    [
        ("XINFO CONSUMERS k g", stream, "decode_consumer"),
        ("XINFO CONSUMERS k g", info, "_facts"),
        ("XINFO STREAM k FULL", stream, "decode_consumer"),
        ("XINFO STREAM k FULL", info, "_facts"),
        ("XPENDING k g", stream, "decode_consumer"),
        ("DUMP k", stream, "decode_consumer"),
    ],
)
def test_the_deadline_ends_a_report_on_many_consumers(shard, monkeypatch, command, owner, name):
    shard.run("XADD", "k", "*", "a", "b")
    shard.run("XGROUP", "CREATE", "k", "g", 0)
    shard.run("XREADGROUP", "GROUP", "g", "busy", "STREAMS", "k", ">")
    shard.batch(*[[b"XGROUP", b"CREATECONSUMER", b"k", b"g", b"%d" % one] for one in range(MANY)])
    calls = pass_deadline_in(shard, monkeypatch, owner, name)
    assert shard.run(*command.split()).startswith(OVERDUE)
    assert len(calls) < 600


@pytest.mark.parametrize(
    ("command", "owner", "name"),
    [
        ("XINFO GROUPS k", stream, "_decode_group"),
        ("XINFO GROUPS k", info, "_facts"),
        ("XINFO STREAM k", stream, "_decode_group"),
        ("XINFO STREAM k FULL", info, "_facts"),
        ("MEMORY USAGE k", stream, "_decode_group"),
    ],
)
def test_the_deadline_ends_a_report_on_many_groups(shard, monkeypatch, command, owner, name):
    shard.run("XADD", "k", "*", "a", "b")
    shard.batch(*[[b"XGROUP", b"CREATE", b"k", b"%d" % one, b"0"] for one in range(MANY)])
    calls = pass_deadline_in(shard, monkeypatch, owner, name)
    assert shard.run(*command.split()).startswith(OVERDUE)
    assert len(calls) < 600
