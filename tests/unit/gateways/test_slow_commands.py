"""SLOWLOG and LATENCY show what kept the node busy."""

import pytest

from quoit.data.slow_log import SlowLog
from quoit.shard import batch
from tests.unit.gateways.harness import Client, Place
from tests.unit.node import harness as nodes


@pytest.fixture
def place() -> Place:
    return Place()


@pytest.fixture
def client(place: Place) -> Client:
    log = place.host.commands.slow_log = SlowLog(lambda: 5_000_999)
    log.note("GET", [b"GET", b"a"], 9_999)
    log.note("GET", [b"GET", b"a"], 12_345)
    log.note("MSET", [b"MSET", *[b"x" * 200] * 40], 2_000_000)
    log.note("EXEC", object(), 10_000)
    return place.client()


def test_the_newest_commands_come_first(client: Client) -> None:
    assert client.run("SLOWLOG", "LEN") == b":3\r\n"
    assert client.run("SLOWLOG", "GET", "1") == (
        b"*1\r\n*6\r\n:2\r\n:5000\r\n:10000\r\n*1\r\n$4\r\nEXEC\r\n$0\r\n\r\n$0\r\n\r\n"
    )
    everything = client.run("SLOWLOG", "GET", "-1")
    assert everything.startswith(b"*3\r\n")
    assert b"*32\r\n$4\r\nMSET\r\n" in everything
    assert b"x" * 128 + b"... (72 more bytes)" in everything
    assert b"... (10 more arguments)" in everything
    assert client.run("SLOWLOG", "GET", "-2")[:1] == b"-"
    assert client.run("SLOWLOG", "RESET") == b"+OK\r\n"
    assert client.run("SLOWLOG", "GET") == b"*0\r\n"


def test_latencies(client: Client) -> None:
    latest = b"*1\r\n*4\r\n$7\r\ncommand\r\n:5000\r\n:10\r\n:2000\r\n"
    assert client.run("LATENCY", "LATEST") == latest
    history = b"*3\r\n*2\r\n:5000\r\n:12\r\n*2\r\n:4998\r\n:2000\r\n*2\r\n:5000\r\n:10\r\n"
    assert client.run("LATENCY", "HISTORY", "command") == history
    assert client.run("LATENCY", "HISTORY", "fork") == b"*0\r\n"
    assert client.run("LATENCY", "RESET", "fork") == b":0\r\n"
    assert client.run("LATENCY", "RESET") == b":1\r\n"
    assert client.run("LATENCY", "LATEST") == b"*0\r\n"


def test_the_settings(client: Client, place: Place) -> None:
    assert client.run("CONFIG", "SET", "slowlog-log-slower-than", "-1") == b"+OK\r\n"
    place.host.commands.slow_log.note("GET", [b"GET", b"a"], 1 << 40)
    assert client.run("SLOWLOG", "LEN") == b":3\r\n"
    assert client.run("CONFIG", "SET", "slowlog-max-len", "2") == b"+OK\r\n"
    assert client.run("SLOWLOG", "LEN") == b":2\r\n"
    assert client.run("CONFIG", "GET", "slowlog*") == (
        b"*4\r\n$23\r\nslowlog-log-slower-than\r\n$2\r\n-1\r\n$15\r\nslowlog-max-len\r\n$1\r\n2\r\n"
    )
    for value in ("x", "-2"):
        assert client.run("CONFIG", "SET", "slowlog-max-len", value)[:1] == b"-"


def test_which_changes_are_published(place: Place) -> None:
    client = place.client()
    setting = "notify-keyspace-events"
    assert client.run("CONFIG", "SET", setting, "KEA") == b"+OK\r\n"
    assert client.run("CONFIG", "GET", setting).endswith(b"\r\n$3\r\nAKE\r\n")
    assert client.run("CONFIG", "SET", setting, "Exg") == b"+OK\r\n"
    assert client.run("CONFIG", "GET", setting).endswith(b"\r\n$3\r\ngxE\r\n")
    assert client.run("CONFIG", "SET", setting, "Q")[:1] == b"-"


def test_a_command_over_several_shards_is_named(monkeypatch) -> None:
    """It runs as a transaction, like every script of a user with limited rights."""
    monkeypatch.setattr(batch, "LONG_US", -1)
    cluster = nodes.Cluster(1, shards=2)
    log = cluster.nodes[1].commands.slow_log
    log.than_us = 0
    words = [b"EVAL", b"return 1", b"2", b"a", b"b"]
    nodes.Client(cluster, 1).ask(*words)
    assert words in [one.words for one in log.kept]


@pytest.mark.parametrize("is_forwarded", [False, True])
@pytest.mark.parametrize("line", [b"RANDOMKEY", b"DBSIZE", b"KEYS a", b"FUNCTION FLUSH"])
def test_a_command_on_all_keys_is_listed_as_it_was_sent(monkeypatch, line, is_forwarded) -> None:
    monkeypatch.setattr(batch, "LONG_US", -1)
    cluster = nodes.Cluster()
    log = cluster.nodes[cluster.leader()].commands.slow_log
    log.than_us = 0
    client = nodes.Client(cluster, cluster.follower() if is_forwarded else cluster.leader())
    client.ask(*line.split())
    assert [one.words for one in log.kept] == [line.split()]
