"""A command removes only so many expired fields of a hash. The others stay stored, but are invisible."""

import pytest
from tests.known_limits import beyond

from quoit.data.table import COMMANDS
from quoit.shard.batch import Runner
from quoit.shard.items import Item


@pytest.mark.parametrize(
    "expired", [10, beyond("HDEL also removes fields that have expired, and tells of that", 1001)]
)
def test_an_hdel_that_finds_no_field_sends_no_hdel_event(shard, expired):
    names = [b"%04d" % number for number in range(expired)]
    shard.run("HSET", "h", "stays", "v", *[word for name in names for word in (name, "v")])
    shard.run("HPEXPIRE", "h", 5, "FIELDS", expired, *names)
    runner = Runner(shard.view, print)
    runner.notify("Eh")
    item = Item(None, 0, COMMANDS[b"HDEL"], [b"HDEL", b"h", names[-1]], 0, 2)
    _, replies = runner.batch([item], shard.now_ms + 10, shard.seq, shard.counts)
    assert replies == [b":0\r\n"]
    assert runner.published() == [(b"c__keyevent@0__:hexpired", b"h")]
