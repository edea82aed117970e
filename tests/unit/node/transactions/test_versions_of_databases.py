"""The version of a SQL database comes from its shard's log, which a transaction on several shards does not
know while it runs."""

import pytest

from tests.known_limits import beyond
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import key_in


@pytest.mark.parametrize("shard", [0, beyond("a borrowed key has a placeholder", 1)])
def test_each_write_in_a_transaction_gives_another_version(shard):
    cluster = Cluster(1, shards=2)
    client, key, other = Client(cluster, 1), key_in(cluster, 0), key_in(cluster, shard)
    lines = f"SET {key} x", f"SQL.PULL {key} 0", f"EXISTS {other}"
    assert client.transact(*lines) != client.transact(*lines)
