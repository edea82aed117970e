"""What the time of the newest write, which `quoit rescue` prints, says about the rescued data."""

import pytest

from quoit.backup.survivors import Remains
from tests.known_limits import beyond
from tests.unit.node.damage.test_survivors import KEYS, UPPER, rescued, survivor, write
from tests.unit.node.harness import Client, Cluster

ONE_SHARD = "the time of a directory's newest write hides shards that are further behind"


@pytest.mark.parametrize("is_cut", [False, beyond(ONE_SHARD, True)])
def test_a_rescue_has_the_writes_from_before_its_newest_one(is_cut):
    cluster = Cluster(shards=2)
    write(cluster, "old")
    cluster.pass_ms(200)
    (number,) = set(cluster.followers(0)) & set(cluster.followers(1))
    if is_cut:
        cluster.cut.add((cluster.leader(1), number))
    client = Client(cluster, cluster.leader(0))
    assert client.ask("SET", UPPER[0], "new") == b"+OK\r\n"
    backup_ms = cluster.nodes[cluster.leader(1)].replicas[1].state.stamp_ms
    cluster.pass_ms(100)
    assert client.ask("SET", next(key for key in KEYS if key not in UPPER), "new") == b"+OK\r\n"
    cluster.pass_ms(20)
    node = survivor(cluster, number)
    newest_ms = max(claim.replica.stamp_ms for claim in Remains([node]).claims)
    assert newest_ms <= backup_ms or rescued(node)[UPPER[0]] == "new"
