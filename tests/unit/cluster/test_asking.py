"""A shard's leader and what it is asked for: once, and only if the members are still those meant."""

import pytest

from quoit.cluster.messages import OperationRequest
from quoit.node.services.snapshot_sending import SnapshotChunk
from tests.unit.node import harness
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.letters import letters


@pytest.fixture(params=["raft", "paxos"])
def cluster(request, monkeypatch):
    """Nodes 1 to 3 keep the shard; 4 and 5 hold nothing."""
    monkeypatch.setattr(harness, "CONSENSUS", request.param)
    return Cluster(5, founders=(1, 2, 3))


def report(cluster):
    """What the shard's leader tells of it."""
    return cluster.members[cluster.leader(0)].rebalancer.reports.report(0).shards[0]


def ask(cluster, kind, node, source=0):
    """OperationRequest the leader for a change of the present members."""
    wanted = OperationRequest(kind, 0, node, source, report(cluster).index)
    send(cluster, wanted)
    return wanted


def send(cluster, wanted):
    cluster.members[cluster.leader(0)].rebalancer.take(5, wanted, cluster.clock.us)


def others(cluster):
    return [one for one in (1, 2, 3) if one != cluster.leader(0)]


@pytest.mark.slow
def test_an_ask_is_done_once(cluster):
    source = others(cluster)[0]
    wanted = ask(cluster, "move", 4, source)
    under_way = report(cluster).operation
    assert (under_way.kind, under_way.node, under_way.source) == ("move", 4, source)
    changes = cluster.members[cluster.leader(0)].membership.changes
    send(cluster, wanted)  # as after a lost report
    assert cluster.members[cluster.leader(0)].membership.changes == changes
    cluster.pass_ms(2_000)
    done = report(cluster)
    assert set(done.members.voters) == {1, 2, 3, 4} - {source} and not done.members.learners
    assert (done.operation, done.failure[1]) == (None, "")
    send(cluster, wanted)
    cluster.pass_ms(1_000)
    assert report(cluster) == done


@pytest.mark.slow
def test_an_old_ask_to_take_a_replica_away_takes_none_that_came_since(cluster):
    node = others(cluster)[0]
    old = ask(cluster, "remove-replica", node)
    cluster.pass_ms(1_000)
    assert node not in report(cluster).members.everyone
    ask(cluster, "add-replica", node)
    cluster.pass_ms(2_000)
    assert node in report(cluster).members.voters
    send(cluster, old)
    cluster.pass_ms(1_000)
    assert node in report(cluster).members.voters


def test_why_nothing_is_begun_is_reported(cluster):
    source, other = others(cluster)
    ask(cluster, "add-replica", source)
    assert "is already a member" in report(cluster).failure[1]
    ask(cluster, "move", 4, source)
    ask(cluster, "move", 5, other)
    assert report(cluster).operation.node == 4 and not report(cluster).failure[1]
    wanted = OperationRequest("move", 0, 5, other, report(cluster).index)
    cluster.members[other].rebalancer.take(5, wanted, cluster.clock.us)
    assert not cluster.members[other].membership.operations


@pytest.mark.slow
def test_who_leaves_and_leads_hands_over_first(cluster):
    old = cluster.leader(0)
    ask(cluster, "move", 4, old)
    cluster.pass_ms(3_000)
    assert cluster.leader(0) == 4
    assert (report(cluster).leader, report(cluster).operation) == (4, None)
    ask(cluster, "remove-replica", old)
    cluster.pass_ms(1_000)
    assert old not in report(cluster).members.everyone


@pytest.mark.slow
def test_shards_are_measured(cluster):
    client = Client(cluster, 1)
    for number in range(300):
        client.ask("SET", f"key{number}", "x" * 500)
    cluster.pass_ms(2_000)
    shard = report(cluster)
    assert shard.keys == 300 and 500 * 300 < shard.bytes < 600 * 300
    assert set(shard.members.voters) == {1, 2, 3} and shard.operation is None
    for _ in range(1_000):
        client.ask("GET", "key1")
    cluster.pass_ms(1_000)
    assert report(cluster).ops > 100


@pytest.mark.slow
def test_a_replica_costs_its_live_data_and_not_the_log(cluster):
    """Every key was written a hundred times, and the log still has all of that."""
    client = Client(cluster, 1)
    for turn in range(100):
        for number in range(20):
            client.send("SET", f"key{number}", f"{turn:03}" * 100)
        cluster.run()
    leader = cluster.members[cluster.leader(0)]
    assert leader.node.replicas[0].core.first_index == 1
    ask(cluster, "move", 4, others(cluster)[0])
    cluster.pass_ms(3_000)
    assert 4 in report(cluster).members.voters
    (copy,) = leader.rebalancer.reports.report(0).copies
    assert (copy.shard, copy.node) == (0, 4)
    assert 20 * 300 < copy.size < 20 * 400
    # Beside the data only the entries that changed the members.
    assert copy.size <= copy.sent < copy.size + 200


@pytest.mark.slow
def test_what_is_written_during_a_copy_counts_and_changes_nothing_about_its_size(cluster):
    client = Client(cluster, 1)
    client.ask("SET", "key", "x" * 1000)

    def hold_answers(source, target, frame):
        if any(isinstance(one, SnapshotChunk) for one in letters(frame)):
            cluster.slow = {(target, source)}
        return frame

    cluster.edit = hold_answers
    ask(cluster, "add-replica", 4)
    cluster.pass_ms(300)
    assert cluster.slow
    cluster.edit = None
    client.ask("SET", "other", "x" * 5000)
    cluster.release()
    cluster.pass_ms(2_000)
    assert 4 in report(cluster).members.voters
    (copy,) = cluster.members[cluster.leader(0)].rebalancer.reports.report(0).copies
    assert copy.size < 2_000 and copy.sent > 6_000
