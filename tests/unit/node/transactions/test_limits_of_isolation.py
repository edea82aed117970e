"""Differences from Redis that docs/reference/commands.md states for transactions and functions."""

import pytest

from quoit.data.scripts.cache import digest
from tests.known_limits import beyond
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import another_leaders_shard, key_in

LIBRARY = """#!lua name=shop
local price = 0
redis.register_function('write', function(keys) price = redis.call('INCR', keys[1]) end)
redis.register_function{function_name='read', callback=function() return price end, flags={'no-writes'}}
"""


@pytest.mark.parametrize(
    "shards", [1, beyond("over several shards, only the result is written", 2)]
)
def test_watch_notices_a_key_that_one_transaction_creates_and_deletes(shards):
    cluster = Cluster(1, shards=shards)
    client = Client(cluster, 1)
    client.watch(b"a")
    Client(cluster, 1).transact("SET b 1", "SET a 1", "DEL a")
    assert client.transact("SET a 2") == b"*-1\r\n"


@pytest.mark.parametrize(
    "call", ["FCALL", beyond("FCALL_RO sees uncommitted variables", "FCALL_RO")]
)
def test_a_function_returns_no_variable_that_an_uncommitted_call_has_set(call):
    cluster = Cluster()
    writer, reader = (Client(cluster, cluster.leader()) for _ in range(2))
    writer.ask("FUNCTION", "LOAD", LIBRARY)
    cluster.held.update(cluster.nodes)
    assert writer.ask("FCALL", "write", "1", "price") is None
    assert reader.ask(call, "read", "1", "price") in (None, b":0\r\n")


@pytest.mark.parametrize("is_queued", [False, beyond("in a MULTI, SCRIPT uses one node", True)])
def test_script_flush_reaches_the_leaders_of_all_shards(is_queued):
    cluster = Cluster(shards=2)
    client = Client(cluster, 1)
    client.ask("SCRIPT", "LOAD", "return(7)")
    if is_queued:
        client.transact("SCRIPT FLUSH")
    else:
        client.ask("SCRIPT", "FLUSH")
    for shard in 0, another_leaders_shard(cluster):
        reply = client.ask("EVALSHA", digest(b"return(7)"), "1", key_in(cluster, shard))
        assert reply.startswith(b"-NOSCRIPT")
