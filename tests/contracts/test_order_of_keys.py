"""In which order contracts get the keys of one command."""

import pytest

from tests.contracts.shop import library
from tests.contracts.test_batches import load
from tests.known_limits import beyond
from tests.unit.node.harness import Client, Cluster

EARLIER = "a key that has expired or was flushed can reach its contracts earlier"
IN_ORDER = b"$2\r\nab\r\n"


@pytest.fixture
def client():
    cluster = Cluster()
    client = Client(cluster, cluster.leader())
    load(client, library("[ab]", "if new == 'new' then redis.call('APPEND', 'order', key) end"))
    return client


@pytest.mark.parametrize("expired", ["a", beyond(EARLIER, "b")])
def test_an_expired_key_keeps_its_place(client, expired):
    client.ask("SET", expired, "old", "PX", "5000")
    client.cluster.clock.wall_shift_ms = 6_000
    client.ask("MSETNX", "a", "new", "b", "new")
    assert client.ask("GET", "order") == IN_ORDER


@pytest.mark.parametrize("flushed", ["a", beyond(EARLIER, "b")])
def test_a_flushed_key_of_the_same_batch_keeps_its_place(client, flushed):
    client.send("SET", flushed, "old")
    client.ask("EVAL", "redis.call('FLUSHDB') redis.call('MSET', 'a', 'new', 'b', 'new')", "0")
    assert client.ask("GET", "order") == IN_ORDER


@pytest.mark.parametrize("has_expired", [False, True])
@pytest.mark.parametrize(
    "command",
    [("EVAL", "redis.call('SET', 'a', 2) redis.call('GET', 'b')", "0"), ("DEL", "a", "b")],
    ids=["script", "deletion"],
)
def test_an_expired_key_does_not_let_one_contract_call_another(command, has_expired):
    client = Client(Cluster(size=1), 1)
    client.ask("SET", "a", "1")
    if has_expired:
        client.ask("SET", "b", "old", "PX", "5000")
    load(client, library("a", "redis.call('SET', 'b', 'derived')", "derive"))
    load(client, library("b", "return {err='REFUSED only for contracts'}", "protect"))
    client.cluster.clock.wall_shift_ms = 6_000
    assert client.ask(*command)[:1] != b"-"
    assert client.ask("GET", "b") == b"$7\r\nderived\r\n"
