"""The request for a merge comes ten times a second for as long as the merge waits. To read a shard with
4 MiB of small keys takes longer than that, so a node that did it for each request would do nothing else."""

import pytest

from quoit.base import limits
from quoit.node.services import merges
from quoit.node.services.merges import Merges
from quoit.node.services.splitting import Splitting
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.members.test_membership import begin
from tests.unit.node.splits.test_merging import give, lead
from tests.unit.node.splits.test_shard_orders import UPPER
from tests.unit.node.splits.test_splitting import OK

pytestmark = pytest.mark.slow
KEYS = 20_000


@pytest.fixture
def readings(monkeypatch):
    """Gets an item each time a node reads a whole shard."""
    found, estate = [], Merges.estate
    monkeypatch.setattr(
        Merges, "estate", lambda self, replica: found.append(replica.id) or estate(self, replica)
    )
    return found


def filled(**settings):
    """Node 1 leads the lower shard, and node 2 the upper one, which has many small keys."""
    cluster = Cluster(shards=2, **settings)
    lead(cluster, 0, 1)
    lead(cluster, 1, 2)
    words = [word for number in range(KEYS) for word in (f"{{{UPPER}}}{number}", "1")]
    assert Client(cluster, 2).ask("MSET", *words) == OK
    cluster.pass_ms(500)
    return cluster


def slow_to_read(monkeypatch, took_us):
    """Like `filled`, but the upper shard is empty. Reading it takes long all the same, as after deletions."""
    cluster = Cluster(shards=2)
    lead(cluster, 0, 1)
    lead(cluster, 1, 2)
    estate = Merges.estate

    def slowly(self, replica):
        cluster.clock.us += took_us
        return estate(self, replica)

    monkeypatch.setattr(Merges, "estate", slowly)
    return cluster


def request(cluster, times):
    """The last answer of the upper shard's leader."""
    for _ in range(times):
        reason = cluster.members[cluster.leader(1)].splitting.give(1, 0, 0)
        cluster.pass_ms(100, tick_ms=20)
    return reason


def test_a_merge_that_waits_does_not_read_its_shard_for_each_request(readings):
    cluster = filled()
    cluster.disconnect(1, 2)
    assert request(cluster, 10) == ""
    assert 1 <= len(readings) <= 3

    cluster.connect(1, 2)
    request(cluster, 10)
    assert cluster.nodes[1].replicas[0].state.taken == (1,)


@pytest.mark.only("paxos")
def test_a_refusal_that_waits_does_not_read_its_shard_for_each_request(readings, monkeypatch):
    cluster = filled(quorum="all")
    monkeypatch.setattr(limits, "BATCH_BYTES_MAX", 10 * KEYS)
    cluster.held.add(3)
    assert request(cluster, 10) == ""
    assert len(readings) == 1

    cluster.held.remove(3)
    assert "too much data" in request(cluster, 10)


def test_a_refusal_that_is_not_committed_yet_is_not_proposed_again(readings, monkeypatch):
    cluster = filled()
    monkeypatch.setattr(limits, "BATCH_BYTES_MAX", 10 * KEYS)
    replica = cluster.nodes[2].replicas[1]
    cluster.held |= {1, 3}
    assert request(cluster, 10) == ""
    assert len(readings) <= 2

    cluster.held.clear()
    assert "too much data" in request(cluster, 2)
    assert replica.state.epoch == 1


@pytest.mark.only("paxos")
def test_a_refusal_that_waits_for_a_change_of_members_does_not_read_its_shard_meanwhile(
    readings, monkeypatch
):
    cluster = filled()
    monkeypatch.setattr(limits, "BATCH_BYTES_MAX", 10 * KEYS)
    core = cluster.nodes[2].replicas[1].core
    cluster.held |= {1, 3}
    begin(cluster, "remove-replica", 3, shard=1)
    cluster.pass_ms(200)
    assert core.is_leader and not core.takes_proposals()
    assert request(cluster, 10) == ""
    assert len(readings) <= 2

    cluster.held.clear()
    assert "too much data" in request(cluster, 4)


def test_a_merge_that_waits_pauses_after_a_slow_reading_of_few_records(readings, monkeypatch):
    cluster = slow_to_read(monkeypatch, 50_000)
    cluster.disconnect(1, 2)
    assert request(cluster, 10) == ""
    assert 1 <= len(readings) <= 2

    cluster.connect(1, 2)
    request(cluster, 10)
    assert cluster.nodes[1].replicas[0].state.taken == (1,)


def test_offers_become_rare_while_the_taker_does_not_take_them(readings, monkeypatch):
    cluster = slow_to_read(monkeypatch, 50_000)
    with monkeypatch.context() as patch:
        patch.setattr(Splitting, "_take", lambda self, offer: None)
        give(cluster, 1, 0)
        readings.clear()
        cluster.pass_ms(200)
        assert len(readings) >= 3  # The first offers may only have met a busy taker.
        cluster.pass_s(3)
        readings.clear()
        cluster.pass_s(2)
        assert 1 <= len(readings) <= 5
    cluster.pass_ms(700)
    assert cluster.nodes[1].replicas[0].state.taken == (1,)


def test_a_new_leader_of_the_taker_gets_an_offer_at_once(monkeypatch):
    cluster = slow_to_read(monkeypatch, 50_000)
    take = Splitting._take
    monkeypatch.setattr(
        Splitting, "_take", lambda self, offer: take(self, offer) if self.links.own == 3 else None
    )
    monkeypatch.setattr(merges, "pause_after", lambda reading_us: 60_000_000)
    give(cluster, 1, 0)
    cluster.pass_s(10)
    lead(cluster, 0, 3)
    assert cluster.nodes[3].replicas[0].state.taken == (1,)
