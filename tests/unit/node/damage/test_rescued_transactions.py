"""A rescue from a node that stopped between a transaction's decision and its last step."""

import pytest

from quoit.base.slots import slot_of
from tests.known_limits import beyond
from tests.unit.node.damage.test_survivors import KEYS, flush, mset, rescued, survivor, write
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.splits.test_splitting import HALF, split

pytestmark = pytest.mark.slow

IN_PART = "a rescued transaction can be there in part, if one of its shards lacks the last writes"
CHILD = 2


def stopped_with_an_intent():
    """The cluster, the node that has stopped, and the shard in which that node has only the intent."""
    cluster = Cluster(shards=2)
    write(cluster, "old")
    cluster.pass_s(2)
    number = min(set(cluster.followers(0)) & set(cluster.followers(1)))
    logs = [cluster.nodes[number].replicas[shard].core.log for shard in (0, 1)]
    before = [log.last_index for log in logs]
    client = Client(cluster, cluster.leader())
    ticket, grown = client.send(*mset("new")), []
    for _ in range(50):
        if len(grown) < 2:
            grown += [
                one for one in (0, 1) if one not in grown and logs[one].last_index > before[one]
            ]
            cluster.step()
    behind = survivor(cluster, number)
    cluster.pass_ms(100)
    assert client.replies[ticket] == b"+OK\r\n"
    assert rescued(behind) == dict.fromkeys(KEYS, "new")
    return cluster, behind, grown[0]


def survivor_with_only(cluster, shard):
    flush(cluster)
    node = survivor(cluster, cluster.leader(shard))
    node.states = {shard: node.states[shard]}
    return node


@pytest.mark.parametrize("newer", ["parent", beyond(IN_PART, "child"), beyond(IN_PART, "home")])
def test_a_newer_replica_of_one_shard_leaves_a_transaction_whole(newer):
    """The child takes a half of the intent's slots. The home has forgotten its decision."""
    cluster, behind, shard = stopped_with_an_intent()
    if newer == "child":
        split(cluster, shard, shard * HALF + HALF // 2, CHILD)
    cluster.pass_s(2)
    node = survivor_with_only(cluster, {"parent": shard, "child": CHILD, "home": 1 - shard}[newer])
    assert rescued(behind, node) == dict.fromkeys(KEYS, "new")


def test_an_intent_from_before_a_split_revives_nothing_in_the_other_half():
    cluster, behind, shard = stopped_with_an_intent()
    low, at = shard * HALF, shard * HALF + HALF // 2
    split(cluster, shard, at, CHILD)
    deleted = {key for key in KEYS if low <= slot_of(key.encode()) < at}
    assert Client(cluster, cluster.leader()).ask("DEL", *deleted) == b":%d\r\n" % len(deleted)
    assert set(rescued(behind, survivor_with_only(cluster, shard))) == set(KEYS) - deleted
