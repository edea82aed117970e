"""Wrong data that the comparison of replicas does not remove (docs/explanation/storage-and-damage.md)."""

import pytest

from quoit.base.errors import Diverged
from tests.known_limits import beyond, limit
from tests.unit.node.damage.test_differing_replicas import VALUE, restart, with_a_key
from tests.unit.node.damage.test_digests import corrupt
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import key_in
from tests.unit.node.splits.test_splitting import merge, split

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    "role", ["follower", beyond("a merge takes the data of the leader alone", "leader")]
)
def test_a_merge_keeps_the_value_that_most_replicas_have(role):
    cluster = Cluster()
    split(cluster)
    key, wrong = key_in(cluster, 1, "k500"), getattr(cluster, role)(1)
    Client(cluster, 1).ask("SET", key, "value")
    cluster.pass_ms(200)
    corrupt(cluster, wrong)
    merge(cluster)
    cluster.stop(wrong)
    cluster.settle()
    assert Client(cluster, cluster.leader()).ask("GET", key) == VALUE


@limit("the replica of an observer is not marked")
def test_an_observer_that_differs_gives_up_its_data_when_it_restarts():
    cluster, leader = with_a_key(4, digest_interval_us=3_000_000)
    core = cluster.nodes[leader].replicas[0].core
    (observer,) = set(cluster.nodes).difference(core.members.voters)
    core.change(core.members.with_observers((observer,)), cluster.clock.us)
    cluster.pass_s(4)
    corrupt(cluster, observer)
    with pytest.raises(Diverged):
        cluster.pass_s(4)
    restart(cluster, observer)
    cluster.pass_s(1)
    records = cluster.engines[observer].scan(b"a", b"z")
    assert not any(value.endswith(b"valu?") for _, value in records)
