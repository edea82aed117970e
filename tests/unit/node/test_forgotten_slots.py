"""A node whose engine has forgotten a new replica takes that shard for as wide as it last knew it."""

from tests.unit.node.harness import Client, Cluster
from tests.unit.node.test_membership import begin
from tests.unit.node.test_merging import lead, write
from tests.unit.node.test_shard_orders import LOWER, UPPER
from tests.unit.node.test_splitting import split


def test_its_snapshot_spares_the_data_of_a_shard_that_was_split_from_it():
    cluster = Cluster(4)
    write(cluster, "old")
    split(cluster)
    (new,) = [number for number, node in cluster.nodes.items() if not node.replicas]
    begin(cluster, "add-replica", new, shard=1)
    cluster.pass_s(2)
    cluster.still = {new}
    begin(cluster, "add-replica", new, shard=0)
    cluster.pass_ms(200)
    cluster.power_off(new)
    cluster.still = set()
    cluster.start(new)
    assert cluster.nodes[new].replicas[0].range.slot_high == 16383
    cluster.pass_s(15)
    for shard, key in enumerate((LOWER, UPPER)):
        lead(cluster, shard, new)
        assert cluster.leader(shard) == new
        assert b"old" in Client(cluster, new).ask("GET", key)
