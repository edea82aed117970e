"""The commit of a SQL database cannot become a transaction on several shards for its contract."""

import pytest

from tests.contracts.shop import library
from tests.contracts.test_batches import load
from tests.known_limits import beyond
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import key_in

_COMMIT = "SQL.COMMIT {} 0 owner 0 4096 0 " + "x" * 4096
_REFUSED = "a SQL commit gets CROSSSLOT if its contract uses a key of another shard"


@pytest.mark.parametrize(
    ("line", "shard"),
    [("INCR {}", 1), (_COMMIT, 0), beyond(_REFUSED, _COMMIT, 1)],
    ids=["string", "database", "database and another shard"],
)
def test_a_contract_counts_the_writes_of_a_key(line, shard):
    cluster = Cluster(shards=2)
    client = Client(cluster, 1)
    key, counter = key_in(cluster, 0), key_in(cluster, shard, "writes")
    load(client, library(key, f"redis.call('INCR', '{counter}')"))
    reply = client.ask(*line.format(key).split())
    if reply.startswith(b"-CROSSSLOT") and client.ask("EXISTS", key, counter) != b":0\r\n":
        pytest.fail("a refused commit must change nothing")
    assert reply.startswith(b":"), reply
    assert client.ask("GET", counter) == b"$1\r\n1\r\n"
