"""The node with the only copy of a transaction's home dies, as a worker of a machine can.

docs/explanation/what-acknowledged-means.md says what the other shard refuses until that node is back.
"""

import pytest

from tests.unit.node.harness import Client, Cluster

INCREMENT = "return redis.call('INCR', KEYS[1])"


@pytest.mark.slow
@pytest.mark.parametrize(("is_decided", "value"), [(False, b"$-1\r\n"), (True, b"$1\r\n1\r\n")])
def test_the_other_shard_refuses_the_locked_key_and_scripts_until_the_home_is_back(
    is_decided, value
):
    cluster = Cluster(size=2, shards=2, replication_factor=1)
    home, other = cluster.leader(0), cluster.leader(1)
    keys = {cluster.nodes[1].commands.router.shard(0, key): key for key in (b"{a}", b"{b}")}
    Client(cluster, home).send("MSET", keys[0], "1", keys[1], "1")
    grants = cluster.nodes[other].serving[1].locks.grants
    for _ in range(20):
        if not any(grant.used for grant in grants.values()):
            cluster.step()
    # The other shard has got the request to prepare. Hold back the outcome, or its vote.
    cluster.slow = {(home, other)} if is_decided else {(other, home)}
    cluster.run()
    cluster.power_off(home)
    cluster.release()
    cluster.pass_s(2)

    locked, free = keys[1], keys[1] + b"free"
    reader, scripter = Client(cluster, other), Client(cluster, other)
    reader.send("GET", locked)
    scripter.send("EVAL", INCREMENT, "1", free)
    assert Client(cluster, other).ask("INCR", free) == b":1\r\n"
    cluster.pass_s(5)
    assert reader.replies[1].startswith(b"-BUSY an unfinished transaction")
    assert scripter.replies[1].startswith(b"-BUSY an unfinished transaction")

    cluster.start(home)
    cluster.settle()
    cluster.pass_s(2)
    assert reader.ask("MGET", *keys.values()) == b"*2\r\n" + 2 * value
    assert scripter.ask("EVAL", INCREMENT, "1", free) == b":2\r\n"
