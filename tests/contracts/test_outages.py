"""In an outage, pipelined writes whose contracts need a locked key wait one after the other."""

import pytest

from quoit.node.services.participant import End
from tests.contracts.shop import library
from tests.contracts.test_batches import load
from tests.known_limits import beyond
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import HeldLetters, another_leaders_shard, key_in


@pytest.mark.slow
@pytest.mark.parametrize("writes", [1, beyond("each write waits anew for the lock", 6)])
def test_a_write_behind_such_writes_does_not_undo_a_much_newer_one(writes):
    cluster = Cluster(shards=3)
    shard = another_leaders_shard(cluster)
    total = key_in(cluster, shard)
    load(Client(cluster, 1), library("*:order*", f"redis.call('INCR', '{total}')"))
    HeldLetters(cluster, End)
    Client(cluster, cluster.leader()).transact(f"SET {key_in(cluster, 0)} v", f"INCR {total}")
    client, other = (Client(cluster, cluster.leader(shard)) for _ in range(2))
    for number in range(writes):
        client.send("SET", f"{{{total}}}:order{number}", "1")
    client.ask("SET", f"{{{total}}}:state", "old")
    cluster.pass_s(8)
    other.ask("SET", f"{{{total}}}:state", "new")
    cluster.pass_s(25)
    assert other.ask("GET", f"{{{total}}}:state") == b"$3\r\nnew\r\n"
