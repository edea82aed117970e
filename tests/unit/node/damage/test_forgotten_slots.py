"""A node's engine has forgotten a new replica, and the node has not stored that this shard has split. The
replica must not claim the slots of the other half."""

import pytest

from quoit.data.keys import shard_ranges
from quoit.node.services.snapshot_receiving import IncomingSnapshots
from quoit.shard.state import state_key
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.members.test_membership import begin
from tests.unit.node.splits.test_merging import SMALL_LOG, give, lead, values, write
from tests.unit.node.splits.test_shard_orders import LOWER, UPPER
from tests.unit.node.splits.test_splitting import HALF, keys, split


def forget(cluster):
    """Return a node that has the data of shard 1, and only the log of shard 0."""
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
    assert cluster.engines[new].get(state_key(0)) is None
    assert cluster.nodes[new].replicas[0].core.incomplete
    return new


def delay_snapshot(monkeypatch, node):
    """No snapshot of shard 0 reaches the node."""
    receive = IncomingSnapshots._receive

    def unless_delayed(self, peer, chunk, now_us):
        if (self.links.own, chunk.shard) != (node, 0):
            receive(self, peer, chunk, now_us)

    monkeypatch.setattr(IncomingSnapshots, "_receive", unless_delayed)


@pytest.mark.slow
@pytest.mark.parametrize("crashes_again", [False, True])
def test_its_snapshot_spares_the_data_of_a_shard_that_was_split_from_it(crashes_again):
    cluster = Cluster(4)
    new = forget(cluster)
    # The snapshot is safe even if the replica claims too much.
    cluster.nodes[new].replicas[0].take_slots(0, 16383)
    if crashes_again:
        cluster.still = {new}
        cluster.pass_s(2)
        cluster.power_off(new, kept=1)
        cluster.still = set()
        cluster.start(new)
    cluster.pass_s(15)
    for shard, key in enumerate((LOWER, UPPER)):
        lead(cluster, shard, new)
        assert b"old" in Client(cluster, new).ask("GET", key)


@pytest.mark.slow
def test_a_merge_of_the_other_half_loses_no_keys(monkeypatch):
    """If the node took the gift for received, it would send snapshots without it. The next leader would then
    offer no records."""
    cluster = Cluster(4, **SMALL_LOG)
    new = forget(cluster)
    delay_snapshot(monkeypatch, new)
    cluster.pass_s(1)
    lead(cluster, 1, new)
    behind = next(one for one in cluster.nodes if one not in (new, cluster.leader(0)))
    cluster.stop(behind)
    write(cluster, "new")
    write(cluster, "new")
    give(cluster, 1, 0)
    cluster.pass_s(1)
    cluster.start(behind)
    cluster.pass_s(3)
    lead(cluster, 1, behind)
    cluster.pass_s(1)
    client = Client(cluster, cluster.leader(0))
    assert {client.ask("GET", key) for key in keys()} == {b"$3\r\nnew\r\n"}
    assert client.ask("DEL", UPPER) == b":1\r\n"
    monkeypatch.undo()
    cluster.pass_s(20)
    lead(cluster, 0, new)
    assert Client(cluster, new).ask("EXISTS", UPPER) == b":0\r\n"


@pytest.mark.slow
def test_the_other_half_can_get_a_snapshot_first(monkeypatch):
    cluster = Cluster(4, **SMALL_LOG)
    new = forget(cluster)
    delay_snapshot(monkeypatch, new)
    cluster.power_off(new)
    write(cluster, "new")
    write(cluster, "new")
    cluster.pass_s(1)
    cluster.start(new)
    cluster.pass_s(15)
    assert cluster.nodes[new].counters["snapshots_installed"]
    lead(cluster, 1, new)
    assert values(cluster, new) == {"new"}


@pytest.mark.slow
def test_the_removal_of_the_other_half_deletes_its_data(monkeypatch):
    cluster = Cluster(4)
    new = forget(cluster)
    delay_snapshot(monkeypatch, new)
    cluster.pass_s(1)
    begin(cluster, "remove-replica", new, shard=1)
    cluster.pass_s(3)
    assert 1 not in cluster.nodes[new].replicas
    assert not any(list(cluster.engines[new].scan(*one)) for one in shard_ranges(HALF, 16383))


@pytest.mark.slow
def test_a_founder_does_not_replay_its_log_over_the_other_half():
    """The engine has shard 1, but nothing of shard 0, whose log begins before the split."""
    cluster = Cluster()
    write(cluster, "old")
    split(cluster)
    lead(cluster, 1, cluster.leader(0))
    write(cluster, "new")
    cluster.pass_s(1)
    node = cluster.follower()
    cluster.stop(node)
    cluster.engines[node].write([(shard_ranges(0, HALF - 1), {state_key(0): None})])
    cluster.start(node)
    cluster.pass_s(5)
    for shard in (0, 1):
        lead(cluster, shard, node)
    assert values(cluster, node) == {"new"}


@pytest.mark.slow
def test_a_forgotten_giver_does_not_hide_the_gift_of_its_taker():
    """Node 4 never hears that shard 2 has ended, so that replica claims slots which shard 1 has taken."""
    cluster = Cluster(4, shards=3, founders=(1, 2, 3), **SMALL_LOG)
    write(cluster, "old")
    begin(cluster, "add-replica", 4, shard=1)
    cluster.pass_s(3)
    give(cluster, 2, 1)
    cluster.pass_s(1)
    cluster.engines[4].flush()
    cluster.still = {4}
    begin(cluster, "add-replica", 4, shard=2)
    cluster.pass_s(3)
    cluster.power_off(4)
    cluster.still = set()
    cluster.start(4)
    for node in (1, 2, 3):
        cluster.nodes[node].shards.end_merged(lambda shard: shard == 2)
    cluster.pass_s(1)
    lead(cluster, 1, 4)
    behind = next(one for one in (1, 2, 3) if one != cluster.leader(0))
    cluster.stop(behind)
    write(cluster, "new")
    write(cluster, "new")
    give(cluster, 1, 0)
    cluster.pass_s(1)
    cluster.start(behind)
    cluster.pass_s(3)
    lead(cluster, 1, behind)
    cluster.pass_s(2)
    client = Client(cluster, cluster.leader(0))
    assert {client.ask("GET", key) for key in keys()} == {b"$3\r\nnew\r\n"}
