"""A digest says nothing about the data that have replaced the ones from which it was computed."""

import pytest

from quoit.base.errors import Diverged
from tests.unit.node.damage.test_differing_replicas import restart, with_a_key
from tests.unit.node.damage.test_digests import corrupt, counted
from tests.unit.node.damage.test_lost_engine import SHORT, fill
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


@pytest.mark.parametrize("then", ["nothing", "restart"])
def test_a_replica_that_has_caught_up_by_a_snapshot_does_not_stop_for_its_old_data(
    then, monkeypatch
):
    cluster, leader = with_a_key(**SHORT)
    wrong = cluster.follower()
    corrupt(cluster, wrong)
    hold_back(cluster, leader, monkeypatch)
    compare(cluster)
    cluster.disconnect(leader, wrong)
    fill(cluster)
    cluster.pass_s(2)
    cluster.connect(leader, wrong)
    cluster.pass_s(1)
    assert cluster.nodes[wrong].counters["snapshots_installed"] == 1
    if then == "restart":
        restart(cluster, wrong)
        cluster.pass_s(1)
    monkeypatch.undo()
    cluster.pass_ms(200)
    assert counted(cluster, "digests_differ") == 1
    compare(cluster)
    assert counted(cluster, "digests_differ") == 1


def test_wrong_data_that_outlast_a_restart_are_found_by_the_next_comparison(monkeypatch):
    cluster, leader = with_a_key()
    wrong = cluster.follower()
    corrupt(cluster, wrong)
    hold_back(cluster, leader, monkeypatch)
    compare(cluster)
    restart(cluster, wrong)
    cluster.pass_s(1)
    monkeypatch.undo()
    cluster.pass_ms(200)
    with pytest.raises(Diverged, match=f"node {wrong} replaces"):
        compare(cluster)


def test_a_leader_does_not_stop_for_a_digest_from_before_its_rebuild(monkeypatch):
    """It had finished its own digest, and the others arrive when it leads again."""
    cluster, wrong = with_a_key()
    corrupt(cluster, wrong)
    for node in cluster.followers():
        hold_back(cluster, node, monkeypatch)
    compare(cluster)
    cluster.move_leader()
    rebuild(cluster, wrong)
    lead(cluster, 0, wrong)
    monkeypatch.undo()
    cluster.pass_ms(200)
    assert cluster.leader() == wrong
