"""The life of whole clusters, drawn from a seed: nodes join, die, leave and are removed, and shards split.
In the end every acknowledged write is there, and every shard is on nodes that should hold it."""

import random

import pytest

from quoit.base.slots import META_SHARD
from quoit.cluster.changes import BeginSplit, SetState
from tests.unit.cluster.test_on_nodes import OK, Record, all_voters
from tests.unit.node.harness import Client, Cluster


def may_lose(record, node):
    """Whether every shard has a leader, and a majority without this node."""
    up, known = set(record.cluster.nodes) - {node}, all_voters(record.cluster)
    shards = {META_SHARD, *(shard.id for shard in record.state.shards)}
    return shards <= set(known) and all(2 * len(up & one) > len(one) for one in known.values())


def live(seed, steps):
    rng = random.Random(seed)
    cluster = Cluster(
        7, absent=(5, 6, 7), founders=(1, 2, 3, 4), give_back_after_us=500_000, meta_shard=True
    )
    record, wrote, fresh = Record(cluster, dead_after_s=5), {}, [5, 6, 7]
    for step in range(steps):
        key = f"key{rng.randrange(40)}"
        if Client(cluster, 1).ask("SET", key, str(step)) == OK:
            wrote[key] = step
        # Node 1 stays, because the test asks it.
        others = [one.id for one in record.state.nodes if one.state == "live" and one.id != 1]
        node, what = rng.choice(others), rng.choice(["join", "leave", "die", "split", "bury", ""])
        if what == "join" and fresh:
            cluster.start(fresh.pop(0))
        elif what == "leave" and len(others) > 3:
            record.change(SetState(node, "decommissioning"))
        elif what == "die" and len(others) > 3 and node in cluster.nodes and may_lose(record, node):
            cluster.power_off(node)
        elif what == "split" and not record.state.splits and len(record.state.shards) < 3:
            record.change(BeginSplit(record.state.shards[-1].id))
        elif what == "bury":
            for one in record.state.nodes:
                if one.state == "dead" and may_lose(record, one.id):
                    record.change(SetState(one.id, "removed"))
        for one in [one for one in cluster.nodes if cluster.members[one].cluster.removed]:
            cluster.stop(one)
        cluster.pass_ms(rng.choice([50, 300, 1_000]))
    factor = record.state.settings.replication_factor

    def settled():
        holders = {one.id for one in record.state.nodes if one.state in ("live", "draining")}
        known = all_voters(cluster)
        whole = {META_SHARD, *(shard.id for shard in record.state.shards)} == set(known)
        size = min(factor, len(holders))
        return whole and all(one <= holders and len(one) == size for one in known.values())

    record.until(settled)
    for key, step in wrote.items():
        reply = Client(cluster, 1).ask("GET", key)
        assert reply is not None and int(reply.split(b"\r\n")[1]) >= step


@pytest.mark.slow
def test_a_cluster_keeps_its_data_while_nodes_come_and_go():
    live(1, 25)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(2, 22))
def test_clusters_keep_their_data_for_long(seed):
    live(seed, 120)
