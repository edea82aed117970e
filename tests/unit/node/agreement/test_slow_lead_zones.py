"""A voter in `lead_zones` may be too far away or too slow to lead. Each attempt holds up the writes."""

from collections import deque

import pytest

from quoit.cluster.state import ClusterState
from tests.unit.node.harness import Client, Cluster

pytestmark = pytest.mark.slow

STEP_MS = 50


@pytest.fixture
def favoured(monkeypatch):
    """The nodes in `lead_zones`."""
    nodes = set()
    monkeypatch.setattr(ClusterState, "in_lead_zones", property(lambda _: frozenset(nodes)))
    return nodes


def elections(cluster, slow, *, one_way_ms=0, write_ms=0):
    """How many elections a minute brings in which the frames and log writes of one node take so long."""
    cluster.slow = {link for other in cluster.nodes for link in ((other, slow), (slow, other))}
    cluster.held = {slow}
    under_way = deque([] for _ in range(one_way_ms // STEP_MS))
    terms, writing_ms = set(), 0
    for _ in range(60_000 // STEP_MS):
        under_way.append(cluster.waiting)
        cluster.waiting = []
        for source, target, payload in under_way.popleft():
            cluster.nodes[target].on_frame(source, payload)
        if slow in cluster.writes and (writing_ms := writing_ms + STEP_MS) >= write_ms:
            cluster.persist(slow)
            writing_ms = 0
        cluster.pass_ms(STEP_MS, STEP_MS)
        terms.add(cluster.nodes[slow].replicas[0].core.term)
    return len(terms) - 1


@pytest.mark.parametrize("delays", [{"one_way_ms": 350}, {"write_ms": 1_100}], ids=["far", "disk"])
def test_offers_that_only_depose_the_leader_become_rare(favoured, delays):
    cluster = Cluster()
    slow = cluster.follower()
    favoured.add(slow)
    elections(cluster, slow, **delays)
    assert elections(cluster, slow, **delays) <= 6


def after_many_failed_offers(favoured):
    cluster = Cluster(shards=2)
    hangs = next(node for node in cluster.nodes if not cluster.nodes[node].serving)
    cluster.held = {hangs}
    Client(cluster, cluster.leader()).ask("MSET", "a", "1", "b", "1")
    favoured.add(hangs)
    cluster.pass_s(135)
    cluster.held = set()
    return cluster


def test_a_voter_whose_disk_hung_for_long_leads_within_a_minute(favoured):
    cluster = after_many_failed_offers(favoured)
    cluster.pass_s(62)
    assert cluster.leader() in favoured
    cluster.move_leader()
    cluster.pass_s(3)
    assert cluster.leader() in favoured


def test_another_lead_zone_does_not_wait_because_the_previous_one_failed(favoured):
    cluster = after_many_failed_offers(favoured)
    favoured ^= set(cluster.followers())
    cluster.pass_s(3)
    assert cluster.leader() in favoured
