"""Work that a short command causes again and again is either done once or counts for its deadline."""

import pytest

from quoit.data.collections.buckets import LinearHash
from quoit.data.table import COMMANDS, Context
from quoit.data.view import View
from tests.unit.data.conftest import Shard
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.load.test_deadlines import OVERDUE
from tests.unit.node.load.test_long_commands import slow

LARGE = "x" * 600_000


@pytest.fixture
def client():
    return Client(Cluster(size=1), 1)


@pytest.mark.parametrize(
    ("before", "command"),
    [
        (["SET", "key", LARGE], ["EXISTS", *["key"] * 10]),
        (["SET", "key", LARGE], ["TOUCH", *["key"] * 10]),
        (["SET", "key", LARGE], ["BITOP", "OR", "to", "key", *["missing"] * 10]),
        (["RPUSH", "key", *"0123456789"], ["SORT", "key", "GET", LARGE + "*"]),
        (["SADD", "key", *[LARGE[:40_000] + one for one in "12345"]], ["SSCAN", "key", "0"]),
        (["HSET", "key", *[LARGE[:40_000] + one for one in "1122334455"]], ["HSCAN", "key", "0"]),
        (
            ["ZADD", "key", *[word for one in "12345" for word in (one, LARGE[:40_000] + one)]],
            ["ZSCAN", "key", "0"],
        ),
    ],
    ids=lambda words: words[0],
)
def test_the_length_of_what_a_command_uses_counts_for_its_deadline(client, before, command):
    client.ask(*before)
    slow(client.cluster, 2_000_000)
    pattern = ["MATCH", "*[ab]*"] if command[0].endswith("SCAN") else []
    assert client.ask(*command, *pattern).startswith(OVERDUE)


def test_a_command_that_waits_asks_once_for_the_version_of_a_repeated_key(monkeypatch):
    asked = []
    version = View.version
    monkeypatch.setattr(View, "version", lambda *args: asked.append(args) or version(*args))
    shard = Shard()
    shard.view.begin_read(lambda: 0)
    args = [b"XREAD", b"BLOCK", b"0", b"STREAMS", *[b"key"] * 10, *[b"$"] * 10]
    COMMANDS[b"XREAD"].handler(shard.view, args, Context(may_wait=True))
    assert len(asked) == 1


@pytest.mark.parametrize("command", ["XINFO STREAM key FULL", "DUMP key"])
def test_the_consumers_of_all_groups_are_found_in_one_pass(client, command, monkeypatch):
    for group in range(20):
        client.send("XGROUP", "CREATE", "key", f"group{group}", "0", "MKSTREAM")
        client.send("XGROUP", "CREATECONSUMER", "key", f"group{group}", "consumer")
    client.cluster.run()
    passes = []
    walk = LinearHash.walk
    monkeypatch.setattr(LinearHash, "walk", lambda table: passes.append(table) or walk(table))
    assert (
        client.ask(*command.split()).count(b"\r\nconsumer\r\n" if "X" in command else b"consumer")
        == 20
    )
    assert len(passes) <= 2


def test_xinfo_has_a_deadline(client):
    for _ in range(600):
        client.send("XADD", "key", "*", "field", "x" * 600)
    client.cluster.run()
    slow(client.cluster, 6_000_000)
    assert client.ask("XINFO", "STREAM", "key", "FULL", "COUNT", "0").startswith(OVERDUE)


@pytest.mark.parametrize(
    ("command", "option"), [("XRANGE key - +", "COUNT 1"), ("GEORADIUS key 1 1 1 m", "STORE to")]
)
def test_an_option_does_not_copy_all_arguments_after_it(command, option):
    copied = []

    class Arguments(list):
        def __getitem__(self, place):
            found = super().__getitem__(place)
            if not isinstance(place, slice):
                return found
            copied.append(len(found))
            return Arguments(found)

    args = Arguments(command.encode().split() + option.encode().split() * 100)
    assert not Shard().batch(args)[0].startswith(b"-")
    assert sum(copied) < 5 * len(args)


def test_a_key_that_watch_names_again_and_again_is_read_once(monkeypatch):
    cluster = Cluster(1)
    commands, sent = cluster.nodes[1].commands, []
    monkeypatch.setattr(commands, "dispatch", lambda shard, item, joins: sent.append(item.args))
    Client(cluster, 1).send_watch("big", "other", "big", "big")
    assert sent == [[b"WATCH", b"big", b"other"]]
