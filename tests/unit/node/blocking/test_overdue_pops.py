"""A node goes on looking for a counted pop's receipt after 80 seconds, unless it could find an old copy."""

import pytest

from quoit.base import limits
from quoit.base.slots import slot_of
from quoit.node.node import Node
from quoit.node.numbering import Claim, Counted
from quoit.node.services import freshness, returning
from quoit.shard import forgetting, pinned
from tests.known_limits import beyond
from tests.unit.node.agreement.test_old_reads import without_entries_for
from tests.unit.node.blocking.test_late_returns import (
    abandon,
    cut_off,
    length,
    lose_replies,
    wait,
)
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import key_in
from tests.unit.node.receipts.test_receipts import count
from tests.unit.node.splits.test_splitting import split

pytestmark = pytest.mark.slow
SLOT = slot_of(b"q")


@pytest.fixture(autouse=True)
def short_lives(monkeypatch):
    """Two minutes take twelve seconds."""
    monkeypatch.setattr(Node, "check", lambda node: None)
    for module in (forgetting, returning):
        monkeypatch.setattr(module, "FORGET_MS", 12_000)
    monkeypatch.setattr(returning, "_PATIENCE_US", 8_000_000)
    monkeypatch.setattr(returning, "_LATE_US", 3_000_000)


def pop(cluster, node, **claim):
    client = Client(cluster, node)
    count(client, 1, **claim)
    client.send("BLPOP", "q", "0")
    return client


@pytest.mark.only("paxos")
@pytest.mark.parametrize("where", ["leader", "follower"])
@pytest.mark.parametrize("repeats", [0, 3])
def test_a_job_goes_back_once_although_its_pop_stays_open_during_a_slow_reboot(where, repeats):
    cluster = Cluster(quorum="all")
    leader, (follower, away) = cluster.leader(), cluster.followers()
    Client(cluster, leader).ask("RPUSH", "q", "job")
    cluster.held.add(away)
    pop(cluster, leader if where == "leader" else follower)
    cluster.pass_ms(10)
    cluster.held.clear()
    cluster.power_off(away)
    wait(cluster, 6)
    for attempt in range(repeats):
        pop(cluster, (leader, follower)[attempt % 2], again=1)
    wait(cluster, 25)
    cluster.start(away)
    wait(cluster, 2)
    assert length(cluster) == 1
    wait(cluster, 10)
    assert length(cluster) == 1 and cluster.idle()


def test_a_job_that_the_client_has_got_elsewhere_stays_away():
    cluster = Cluster()
    node = cluster.follower()
    abandon(cluster, node, counts=True)
    with cut_off(cluster, node):
        client = Client(cluster, cluster.leader())
        count(client, 1, again=1)
        assert b"job" in client.ask("BLPOP", "q", "0")
        wait(cluster, 20)
    wait(cluster, 3)
    assert length(cluster) == 0 and cluster.idle()


def test_an_overdue_pop_takes_no_later_job():
    cluster = Cluster()
    node, other = cluster.follower(), Client(cluster, cluster.leader())
    cluster.slow.add((other.number, node))
    pop(cluster, node)
    cluster.run()
    with cut_off(cluster, node):
        wait(cluster, 20)
        other.ask("RPUSH", "q", "job")
        other.ask("EXPIRE", "q", "1000")
    wait(cluster, 3)
    assert int(other.ask("TTL", "q")[1:]) > 0 and cluster.idle()


@pytest.mark.parametrize("seconds", [13, beyond("a split may have copied the receipt", 0)])
def test_a_job_goes_back_in_a_shard_that_has_split_earlier(seconds):
    cluster = Cluster()
    split(cluster, at=SLOT + 1)
    wait(cluster, seconds)
    node = cluster.follower()
    abandon(cluster, node, counts=True)
    with cut_off(cluster, node):
        wait(cluster, 10)
    wait(cluster, 3)
    assert length(cluster) == 1


@pytest.mark.parametrize("settings", [{}, {"log_tail_entries": 1, "flush_log_bytes": 500}])
def test_the_copy_of_a_receipt_that_a_merge_brings_back_does_not_double_the_job(
    settings, monkeypatch
):
    """With a short log, the node learns of the split and the merge only from a snapshot."""
    monkeypatch.setattr(forgetting, "LASTING_MAX", 0)
    monkeypatch.setattr(pinned, "PINNED_MAX", 0)
    cluster = Cluster(**settings)
    node, leader = cluster.follower(), cluster.leader()
    abandon(cluster, node, counts=True)
    with cut_off(cluster, node):
        splitting = cluster.members[leader].splitting
        assert splitting.begin(0, SLOT + 1, 1, 0) == ""
        wait(cluster, 5)
        client = Client(cluster, leader)
        count(client, 1, again=1)
        assert b"job" in client.ask("BLPOP", "q", "0")
        for _ in range(30):
            Client(cluster, leader).ask("INCR", "{q}n")
            wait(cluster, 1)
        while not cluster.nodes[leader].replicas[0].state.taken:
            cluster.members[cluster.leader(1)].splitting.give(1, 0, 1)
            cluster.pass_ms(100)
    wait(cluster, 5)
    assert length(cluster) == 0 and cluster.idle()


@pytest.mark.parametrize("linger_us", [60_000_000, 6_000_000])
def test_a_node_asks_ever_more_rarely_for_a_reply_that_never_gets_through(linger_us, monkeypatch):
    """Six seconds are to the other times here as the real minute is to theirs."""
    monkeypatch.setattr(freshness, "_LINGER_US", linger_us)
    cluster = Cluster()
    node = cluster.follower()
    abandon(cluster, node, counts=True)
    cluster.edit = lose_replies
    cluster.release()
    wait(cluster, 60)
    before = cluster.nodes[node].counters["forwards"]
    wait(cluster, 40)
    assert 0 < cluster.nodes[node].counters["forwards"] - before <= 3
    cluster.edit = None
    wait(cluster, 60)
    assert length(cluster) == 1 and cluster.idle()


@pytest.mark.parametrize("reads_first", [False, True])
def test_a_client_that_accepts_old_data_sees_its_own_write_after_an_overdue_pop(reads_first):
    """Both ask for the age of the node's replicas, but only old reads need to know what clients have seen."""
    cluster = Cluster()
    node = cluster.follower()
    abandon(cluster, node, counts=True)
    with cut_off(cluster, node):
        wait(cluster, 10)
    wait(cluster, 3)
    client = Client(cluster, node)
    cluster.members[node].old_reads.accept(client.session, 1000)
    if reads_first:
        client.ask("GET", "a")
        wait(cluster, 1)
    cluster.edit = without_entries_for(node)
    assert client.ask("SET", "a", "1") == b"+OK\r\n"
    assert client.ask("GET", "a") == b"$1\r\n1\r\n"


def test_a_job_goes_back_although_its_node_first_needs_a_snapshot():
    cluster = Cluster(log_tail_entries=1, flush_log_bytes=2000)
    node = cluster.follower()
    abandon(cluster, node, counts=True)
    with cut_off(cluster, node):
        for number in range(30):
            Client(cluster, cluster.leader()).ask("SET", f"k{number}", "v" * 1000)
        wait(cluster, 9)
    cluster.still.add(node)
    wait(cluster, 1)
    assert cluster.nodes[node].replicas[0].state.incomplete
    cluster.still.clear()
    wait(cluster, 2)
    assert length(cluster) == 1 and cluster.idle()


@pytest.mark.parametrize("counts", [False, True])
def test_an_overdue_pop_leaves_its_room_to_the_job_of_another_shard(counts, monkeypatch):
    monkeypatch.setattr(limits, "LATE_RETURNS_MAX", 1)
    cluster = Cluster(5, shards=5, leader_wait_us=400_000, outcome_wait_us=500_000)
    first = {number for number, one in cluster.nodes.items() if 0 in one.replicas}
    node = min(first)
    shard = next(
        shard
        for shard in range(5)
        if sum(shard in cluster.nodes[other].replicas for other in cluster.nodes.keys() - first)
        == 2
    )
    for other in first - {node}:
        cluster.stop(other)
    wait(cluster, 2)
    worker = Client(cluster, node)
    worker.session.numbering = Counted(Claim(b"worker-2", 1, again=1), 1)
    worker.ask("BLPOP", key_in(cluster, 0), "0")
    wait(cluster, 12)
    assert len(cluster.members[node].waiting.returns.late) == 1

    queue, leader = key_in(cluster, shard), cluster.leader(shard)
    producer, worker = Client(cluster, leader), Client(cluster, node)
    producer.ask("RPUSH", queue, "job")
    if counts:
        count(worker, 1)
    cluster.slow.add((leader, node))
    worker.ask("BLPOP", queue, "0")
    worker.node.commands.close_session(worker.session)
    assert producer.ask("LLEN", queue) == b":0\r\n"
    with cut_off(cluster, node):
        wait(cluster, 6)
    wait(cluster, 3)
    assert producer.ask("LLEN", queue) == b":1\r\n"


def test_an_old_read_that_has_waited_for_long_sees_its_own_write_after_an_overdue_pop(monkeypatch):
    monkeypatch.setattr(freshness, "_LINGER_US", 4_000_000)
    cluster = Cluster()
    node = cluster.follower()
    client, other = Client(cluster, node), Client(cluster, cluster.leader())
    cluster.members[node].old_reads.accept(client.session, 3000)
    client.send("BLMOVE", "from", "to", "LEFT", "LEFT", "0")
    ticket = client.send("LLEN", "to")
    cluster.run()
    abandon(cluster, node, counts=True)
    cluster.edit = lose_replies
    cluster.release()
    for wants_proofs in (False, True):
        while bool(cluster.members[node].freshness.until_us) != wants_proofs:
            cluster.pass_ms(100)
    wait(cluster, 1)
    cluster.edit = without_entries_for(node)
    other.ask("RPUSH", "from", "x")
    cluster.pass_ms(200)
    assert client.replies[ticket] == b":1\r\n"
