"""A command removes only so many expired fields of a hash. The others stay stored, but are invisible."""

import pytest

from quoit.data.table import COMMANDS
from quoit.shard.batch import Runner
from quoit.shard.items import Item


@pytest.mark.parametrize("expired", [10, 1001])
@pytest.mark.parametrize(
    ("command", "reply"), [(b"HDEL h", b":0\r\n"), (b"HGETDEL h FIELDS 1", b"*1\r\n$-1\r\n")]
)
def test_a_deletion_that_finds_no_field_sends_no_hdel_event(shard, expired, command, reply):
    names = [b"%04d" % number for number in range(expired)]
    shard.run("HSET", "h", "stays", "v", *[word for name in names for word in (name, "v")])
    shard.run("HPEXPIRE", "h", 5, "FIELDS", expired, *names)
    runner = Runner(shard.view, print)
    runner.notify("Eh")
    args = [*command.split(), names[-1]]
    item = Item(None, 0, COMMANDS[args[0]], args, 0, 2)
    _, replies = runner.batch([item], shard.now_ms + 10, shard.seq, shard.counts)
    assert replies == [reply]
    assert runner.published() == [(b"c__keyevent@0__:hexpired", b"h")]
