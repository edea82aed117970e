"""A node is removed, and a new one joins with its name. The node that an operator asks has missed both."""

from contextlib import suppress

import pytest

from quoit.base.slots import META_SHARD
from quoit.cluster.changes import Join
from quoit.cluster.state import JOINING, REMOVED, NodeRecord
from quoit.gateways.admin import nodes
from tests.unit.cluster.site import Refused, Site

pytestmark = pytest.mark.slow

OLD, NEW = 4, 5


def _join(site, number):
    leader = site.cluster.members[site.cluster.leader(META_SHARD)]
    leader.cluster.propose(Join(NodeRecord(id=number, name="db")), lambda outcome: None)
    site.until(lambda: site.state.node(number))


def _replaced(monkeypatch):
    """The site, and the node that hears of the replacement only after the next request has arrived."""
    site = Site(3)
    cluster = site.cluster
    _join(site, OLD)
    site.wait(2)
    leader, asked = cluster.leader(META_SHARD), cluster.followers(META_SHARD)[0]
    cluster.slow.add((leader, asked))
    site.command("remove", "db", leader)
    _join(site, NEW)
    assert cluster.members[asked].cluster.state.node(OLD).state == JOINING
    agreed = nodes.agreed

    def release(member, judge):
        def judge_first(state):
            change = judge(state)
            cluster.release()
            return change

        return agreed(member, judge_first)

    monkeypatch.setattr(nodes, "agreed", release)
    return site, asked


def test_the_new_node_gets_the_zone(monkeypatch):
    site, asked = _replaced(monkeypatch)
    assert site.command("set", "db", asked, zone="rack2")["id"] == NEW
    assert [site.state.node(one).zone for one in (OLD, NEW)] == ["", "rack2"]


def test_the_new_node_is_removed(monkeypatch):
    site, asked = _replaced(monkeypatch)
    site.command("remove", "db", asked)
    assert site.state.node(NEW).state == REMOVED


def test_the_old_node_is_not_taken_back(monkeypatch):
    site, asked = _replaced(monkeypatch)
    with suppress(Refused):
        site.command("recommission", "db", asked)
    assert site.state.node(OLD).state == REMOVED
