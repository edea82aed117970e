"""A node can ask what its pop has taken only when the shard works again, so the receipt has to last."""

import pytest

from quoit.shard import forgetting, receipts
from tests.known_limits import beyond
from tests.unit.node.blocking.test_delayed_pops import hand_over
from tests.unit.node.blocking.test_late_returns import abandon, length, lose_replies
from tests.unit.node.harness import Client, Cluster

pytestmark = pytest.mark.slow
FORGET_MS = 4_000


@pytest.fixture(autouse=True)
def short_lives(monkeypatch):
    monkeypatch.setattr(forgetting, "FORGET_MS", FORGET_MS)


def after_outage():
    """A pop's reply is lost, and its shard loses its majority. The worker's node stays connected to the next
    leader, but a write of another client gets there first."""
    cluster = Cluster(5, replication_factor=5)
    leader = cluster.leader()
    node, successor, *others = cluster.followers()
    abandon(cluster, node)
    cluster.pass_ms(10)
    Client(cluster, leader).ask("INCR", "n")
    cluster.pass_ms(100)
    for number in (leader, *others):
        cluster.stop(number)
    cluster.release()
    cluster.pass_ms(FORGET_MS * 5 // 4, tick_ms=50)
    Client(cluster, successor).send("INCR", "n")
    cluster.start(others[0])
    cluster.settle()
    cluster.pass_s(2)
    return cluster


def test_a_job_goes_back_after_its_shard_has_had_no_majority():
    assert length(after_outage()) == 1


def test_receipts_still_go_after_an_outage():
    cluster = after_outage()
    cluster.pass_ms(FORGET_MS * 5 // 4, tick_ms=50)
    Client(cluster, cluster.leader()).ask("INCR", "n")
    kept = cluster.engines[cluster.leader()].scan(*receipts.receipts_range(0))
    assert not any(b"job" in receipt for _, receipt in kept)


@pytest.mark.only("paxos")
def test_a_job_goes_back_after_a_write_all_shard_has_lacked_a_voter():
    cluster = Cluster(quorum="all")
    node, away = cluster.followers()
    other = Client(cluster, cluster.leader())
    other.ask("RPUSH", "q", "job")
    cluster.edit = lose_replies
    Client(cluster, node).ask("BLPOP", "q", "0")
    cluster.edit = None
    cluster.stop(away)
    for second in range(20):
        if second == 12:
            cluster.start(away)
        for number in cluster.nodes:
            Client(cluster, number).send("INCR", "n")
        cluster.pass_s(1)
    assert length(cluster) == 1


@pytest.mark.only("paxos")
@pytest.mark.parametrize(
    "restarts", [False, beyond("a restarted leader does not know of the outage", True)]
)
def test_erasure_spares_a_job_for_a_while_after_a_long_outage(monkeypatch, restarts):
    """The worker's node gets no reply until the leader has looked for replies to erase."""
    monkeypatch.setattr(forgetting, "_OUTAGE_MS", 3_000)
    cluster = Cluster(quorum="all")
    leader, (node, away) = cluster.leader(), cluster.followers()
    other = Client(cluster, leader)
    other.ask("RPUSH", "q", "job")
    cluster.edit = lose_replies
    Client(cluster, node).ask("BLPOP", "q", "0")
    cluster.stop(away)
    other.send("INCR", "n")
    cluster.pass_s(7)
    cluster.start(away)
    if restarts:
        for number in (leader, away):
            cluster.stop(number)
            cluster.start(number)
    cluster.pass_s(2)
    if restarts:
        hand_over(cluster, away)

    def has_old_replies():
        replica = cluster.nodes[cluster.leader()].replicas[0]
        return replica.drop_replies(6_000, cluster.clock.us)

    has_old_replies()
    cluster.pass_ms(100)
    cluster.edit = None
    cluster.pass_s(7)
    assert length(cluster) == 1
    cluster.pass_s(7)
    assert has_old_replies()
    cluster.pass_ms(100)
    assert not has_old_replies()


def test_a_leader_whose_count_begins_anew_goes_on_writing():
    counter = forgetting.Forgetting({})
    counter.watch(7, 0, waits=True)
    long_us = FORGET_MS * 125
    counter.outdated(1_000, long_us - 1, [])
    counter.watch(7, long_us, waits=True)
    assert counter.outdated(5_000, long_us, []) == {}


@pytest.mark.only("raft")
def test_a_job_goes_back_although_the_next_leader_was_frozen_during_the_outage():
    cluster = Cluster()
    leader = cluster.leader()
    node, successor = cluster.followers()
    abandon(cluster, node)
    for _ in range(12):
        Client(cluster, leader).ask("INCR", "n")
        cluster.pass_ms(50)
    cluster.stop(leader)
    cluster.release()
    frozen = cluster.nodes.pop(successor)
    cluster.pass_ms(FORGET_MS * 5 // 4, tick_ms=50)
    cluster.nodes[successor] = frozen
    cluster.members[successor].long_work.was_away(FORGET_MS * 1250, cluster.clock.us, frozen=True)
    cluster.disconnect(node, successor)
    cluster.connect(node, successor)
    Client(cluster, successor).send("INCR", "n")
    cluster.settle()
    cluster.pass_s(2)
    assert length(cluster) == 1
