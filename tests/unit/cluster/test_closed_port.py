"""A node connects to the others and is heard, but accepts no connections, as behind a firewall."""

import msgspec
import pytest

from quoit.base.slots import META_SHARD
from quoit.cluster.reports import Reports
from quoit.cluster.state import DEAD, JOINING, LIVE
from tests.unit.cluster.site import Site
from tests.unit.cluster.test_observers import observed_site

pytestmark = pytest.mark.slow

DEAD_AFTER_S = 10


def _site():
    """Four nodes with one shard, and a voter that does not lead the record."""
    site = Site(5, founders=(1, 2, 3, 4), shards=1)
    site.settings(dead_after_s=DEAD_AFTER_S, split=False)
    site.wait(3)
    return site, max(set(site.members_of(0)) - {site.cluster.leader(META_SHARD)})


def _close(site, node, peers):
    for peer in peers:
        if peer != node:
            site.cluster.cut.add((peer, node))
            site.cluster.nodes[peer].on_peer(node, False)


def _stays(site, node, state):
    for _ in range(2 * DEAD_AFTER_S):
        site.wait(1)
        assert site.state.node(node).state == state


def test_it_is_dead_and_replaced_until_its_port_opens():
    site, node = _site()
    _close(site, node, site.cluster.nodes)
    site.wait(DEAD_AFTER_S - 1)
    assert site.state.node(node).state == LIVE
    site.until(lambda: site.state.node(node).state == DEAD, 10)
    _stays(site, node, DEAD)
    assert set(site.members_of(0)) == site.cluster.nodes.keys() - {node}

    for peer in site.cluster.nodes.keys() - {node}:
        site.cluster.connect(peer, node)
    site.check_whole()


def test_it_stays_live_while_one_node_reaches_it():
    site, node = _site()
    spared = max(site.cluster.nodes.keys() - {node, site.cluster.leader(META_SHARD)})
    _close(site, node, site.cluster.nodes.keys() - {spared})
    _stays(site, node, LIVE)


def test_it_stays_live_while_a_node_of_an_older_release_may_reach_it(monkeypatch):
    report = Reports.report
    monkeypatch.setattr(
        Reports, "report", lambda *args: msgspec.structs.replace(report(*args), connected=None)
    )
    site, node = _site()
    _close(site, node, [site.cluster.leader(META_SHARD)])
    _stays(site, node, LIVE)


def test_a_new_node_is_not_removed_while_its_operator_repairs_the_port():
    site, _ = _site()
    site.join(5)
    _close(site, 5, site.cluster.nodes)
    _stays(site, 5, JOINING)


def test_it_is_dead_although_an_observer_reaches_it():
    site = observed_site(shards=1)
    site.settings(dead_after_s=DEAD_AFTER_S, split=False)
    site.wait(3)
    node = max({1, 2, 3} - {site.cluster.leader(META_SHARD)})
    _close(site, node, (1, 2, 3))
    site.until(lambda: site.state.node(node).state == DEAD, 2 * DEAD_AFTER_S)
    _stays(site, node, DEAD)

    for peer in {1, 2, 3} - {node}:
        site.cluster.connect(peer, node)
    site.until(lambda: site.state.node(node).state == LIVE)


@pytest.mark.xfail(
    strict=True, reason="A node stays live while a stalled proxy keeps the connections to it open."
)
def test_it_is_dead_although_a_stalled_proxy_keeps_its_connections_open():
    site, node = _site()
    site.cluster.cut.update((peer, node) for peer in site.cluster.nodes)
    site.until(lambda: site.state.node(node).state == DEAD, 2 * DEAD_AFTER_S)
