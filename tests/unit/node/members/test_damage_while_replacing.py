"""A new node's log is damaged while it replaces a dead node."""

import pytest

from quoit.storage.log_format import segment_name
from quoit.storage.recovery import segment_numbers
from tests.known_limits import beyond
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.members.test_membership import begin, finish

OK = b"+OK\r\n"


@pytest.mark.slow
@pytest.mark.parametrize(
    "has_left",
    [True, beyond("two of four voters cannot elect the leader that healing needs", False)],
)
def test_a_shard_goes_on_after_damage_to_the_successor_of_a_dead_node(has_left):
    cluster = Cluster(4, founders=(1, 2, 3))
    leader = cluster.leader()
    dead = next(node for node in (1, 2, 3) if node != leader)
    cluster.stop(dead)
    finish(cluster, begin(cluster, "add-replica", 4))
    if has_left:
        finish(cluster, begin(cluster, "remove-replica", dead))
    for number in range(20):
        assert Client(cluster, leader).ask("SET", f"k{number}", "v" * 50) == OK
    cluster.stop(4)
    disk = cluster.disks[4]
    disk.kill()
    disk.flip_at(segment_name(segment_numbers(disk)[-1]), 1000)
    cluster.pass_s(2)
    cluster.start(4)
    if not cluster.nodes[4].replicas[0].core.damaged:
        pytest.fail("the start has found no damage")
    cluster.pass_s(10)
    assert Client(cluster, leader).ask("SET", "later", "v") == OK
