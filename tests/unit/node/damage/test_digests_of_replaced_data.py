"""A digest says nothing about the data that have replaced the ones from which it was computed."""

import pytest

from quoit.base.errors import Diverged
from tests.unit.node.damage.test_differing_replicas import restart, with_a_key
from tests.unit.node.damage.test_digests import corrupt
from tests.unit.node.members.test_membership import begin, finish
from tests.unit.node.splits.test_merging import lead

pytestmark = pytest.mark.slow


def compare(cluster):
    cluster.members[cluster.leader()].digests.next_us[0] = 0
    cluster.pass_ms(1_200)


def hold_back(cluster, node, monkeypatch):
    """Let the node's digests take as long as those of much data would."""
    monkeypatch.setattr(cluster.members[node].digests, "_continue", lambda now_us: None)


def rebuild(cluster, node):
    for kind in ("remove-replica", "add-replica"):
        finish(cluster, begin(cluster, kind, node))


@pytest.mark.parametrize("slow", ["follower", "leader"])
def test_a_replica_that_is_rebuilt_during_a_comparison_goes_on(slow, monkeypatch):
    cluster, leader = with_a_key()
    wrong = cluster.follower()
    corrupt(cluster, wrong)
    hold_back(cluster, leader if slow == "leader" else wrong, monkeypatch)
    compare(cluster)
    rebuild(cluster, wrong)
    monkeypatch.undo()
    cluster.pass_ms(200)
    compare(cluster)
    corrupt(cluster, wrong)
    with pytest.raises(Diverged, match=f"node {wrong} replaces"):
        compare(cluster)


def test_a_rebuilt_replica_that_has_restarted_does_not_stop_for_its_old_data(monkeypatch):
    cluster, leader = with_a_key()
    wrong = cluster.follower()
    corrupt(cluster, wrong)
    hold_back(cluster, leader, monkeypatch)
    compare(cluster)
    rebuild(cluster, wrong)
    restart(cluster, wrong)
    cluster.pass_s(1)
    monkeypatch.undo()
    cluster.pass_ms(200)
    compare(cluster)
    corrupt(cluster, wrong)
    with pytest.raises(Diverged, match=f"node {wrong} replaces"):
        compare(cluster)


def test_a_rebuilt_replica_that_leads_does_not_stop_for_its_old_data(monkeypatch):
    cluster, _ = with_a_key()
    wrong = cluster.follower()
    corrupt(cluster, wrong)
    for node in cluster.nodes:
        hold_back(cluster, node, monkeypatch)
    compare(cluster)
    rebuild(cluster, wrong)
    lead(cluster, 0, wrong)
    monkeypatch.undo()
    cluster.pass_ms(200)
    assert cluster.leader() == wrong
