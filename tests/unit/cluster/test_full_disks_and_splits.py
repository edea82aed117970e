"""What a split that waits for room means for the changes that could relieve the full disks."""

import pytest

from quoit.cluster import decide, splits
from quoit.cluster.changes import BeginSplit
from quoit.cluster.planning import cancel_job
from quoit.cluster.state import DEAD
from quoit.gateways.admin.answers import Wrong
from quoit.gateways.admin.predecessor import _step
from tests.unit.cluster.site import Site

pytestmark = pytest.mark.slow


def with_full_disks(*numbers, shards=1):
    site = Site(size=5, shards=shards)
    site.wait(5)
    for number in numbers:
        site.cluster.disks[number].free_bytes = lambda: 2 << 20
    site.cluster.still.update(numbers)
    site.wait(1)
    return site


def test_a_dead_node_is_replaced_while_a_split_waits_for_room():
    site = with_full_disks(2)
    site.settings(dead_after_s=8)
    site.cluster.stop(3)
    site.wait(2)
    site.cluster.members[1].cluster.propose(BeginSplit(0), lambda outcome: None)
    site.wait(4)
    assert site.state.splits
    site.join(4)
    site.until(lambda: not site.state.splits, 30)
    assert set(site.members_of(0)) == set(site.members_of(1)) == {1, 2, 4}


def test_whole_shards_move_to_new_nodes_while_a_split_waits_for_room(monkeypatch):
    monkeypatch.setattr(decide, "_SPLIT_US", 5_000_000)
    site = with_full_disks(1, 2, 3, shards=2)
    site.join(4)
    site.until(lambda: 4 in (*site.members_of(0), *site.members_of(1)), 30)
    assert site.state.splits


def test_an_only_shard_that_cannot_split_moves_only_when_its_nodes_are_decommissioned(monkeypatch):
    monkeypatch.setattr(decide, "_SPLIT_US", 5_000_000)
    site = with_full_disks(1, 2, 3)
    site.join(4)
    site.join(5)
    site.wait(15)
    assert set(site.members_of(0)) == {1, 2, 3}
    site.insist("decommission", "n3")
    site.until(lambda: 3 not in site.members_of(0), 30)
    site.wait(6)
    assert "being split or merged" in str(site.reasons())
    assert "full disks: n1, n2" in str(site.reasons())
    site.insist("decommission", "n2")
    site.until(lambda: set(site.cluster.nodes) == {1, 4, 5}, 30)
    site.cluster.still.clear()
    del site.cluster.disks[1].free_bytes
    site.check_whole()


@pytest.mark.parametrize("remedy", ["room", "another node"])
def test_auto_join_replaces_no_lost_disk_while_a_split_waits_for_room(remedy):
    site = with_full_disks(2)
    site.settings(dead_after_s=8)
    site.cluster.stop(3)
    site.wait(2)
    member = site.cluster.members[1]
    member.cluster.propose(BeginSplit(0), lambda outcome: None)
    site.until(lambda: site.state.node(3).state == DEAD, 30)

    def refusal():
        try:
            _step(member, site.state.node(3), DEAD, site.state)
        except Wrong as wrong:
            return wrong.answer.body
        return b""

    assert b"a shard is being split or merged" in refusal()
    assert b"full disks: n2)" in refusal()
    if remedy == "room":
        site.cluster.still.clear()
        del site.cluster.disks[2].free_bytes
    else:
        site.join(4)
    site.until(lambda: not refusal(), 30)


@pytest.mark.parametrize("remedy", ["room", "cancel"])
def test_a_full_learner_of_a_job_holds_up_a_split(remedy):
    site = Site(shards=1)
    cluster = site.cluster
    site.settings(split=False, replication_factor=4)
    cluster.still.add(4)
    site.join(4)
    site.until(lambda: 4 in site.members_of(0), 30)
    cluster.disks[4].free_bytes = lambda: 2 << 20
    leader = next(one for one in cluster.members.values() if one.cluster.leads)
    leader.cluster.propose(BeginSplit(0), lambda outcome: None)
    site.wait(70)
    assert site.state.splits
    assert leader.announcements.members_of(0).learners == (4,)
    if remedy == "room":
        cluster.still.clear()
        del cluster.disks[4].free_bytes
    else:
        seen = leader.rebalancer.observed(cluster.clock.us)
        end = cancel_job(site.state, seen, site.state.running().id, "cancelled by request")
        leader.cluster.propose(end, lambda outcome: None)
    site.until(lambda: not site.state.splits, 60)


def test_a_full_spare_node_is_not_blamed_for_a_split_that_lacks_its_quorum():
    site = Site(size=5, shards=1)
    cluster = site.cluster
    site.settings(rebalance=False)
    site.join(4)
    site.join(5)
    site.wait(3)
    site.operate("move", 0, 4, 2)
    cluster.disks[5].free_bytes = lambda: 2 << 20
    cluster.still.add(5)
    cluster.stop(3)
    cluster.stop(4)
    site.wait(3)
    cluster.members[1].cluster.propose(BeginSplit(0), lambda outcome: None)
    site.wait(3)
    leader = next(one for one in cluster.members.values() if one.cluster.leads)
    text = decide.undecided(site.state, leader.rebalancer.observed(cluster.clock.us))
    assert "free some disk space on n5" not in text
    assert "check that the shard's nodes run" in text


def test_a_calm_shard_whose_leader_is_full_does_not_hold_up_the_removal_of_nodes(monkeypatch):
    """That leader would not begin a merge, and the record cannot take one back."""
    monkeypatch.setattr(splits, "_CALM_US", 6_000_000)
    site = Site(size=3, shards=6)
    site.settings(replication_factor=1, split=False)
    site.until(lambda: site.state.jobs and not site.state.running())
    assert [shard.replicas for shard in site.state.shards[:3]] == [(2,), (1,), (3,)]
    site.cluster.disks[1].free_bytes = lambda: 2 << 20
    site.cluster.still.add(1)
    site.wait(2)
    site.settings(split=True)
    site.wait(10)
    site.insist("decommission", "n3")
    site.until(lambda: site.state.node(3).state == "removed", 40)
