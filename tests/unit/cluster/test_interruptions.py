"""What the cluster finishes by itself: after a cancelled job, and after a move that nobody follows."""

import pytest

from quoit.base.slots import META_SHARD
from quoit.cluster.changes import BeginSplit
from quoit.cluster.membership import Request
from quoit.cluster.planning import begin_plan, cancel_job
from tests.unit.cluster.site import Refused, Site

pytestmark = pytest.mark.slow


def with_spare_node(**more):
    """All shards are on n1 to n3. n4 is empty, and rebalance is off."""
    site = Site(**more)
    site.settings(rebalance=False, split=False, rebalance_moves=1, dead_after_s=8)
    site.join(4)
    site.until(lambda: site.state.node(4).state == "live")
    return site


def cancel(site):
    """`quoit job cancel`, as soon as a job runs."""
    site.until(lambda: site.state.running())
    site.until(lambda: any(one.cluster.leads for one in site.cluster.members.values()))
    leader = site.cluster.members[site.cluster.leader(META_SHARD)]
    seen = leader.rebalancer.observed(site.cluster.clock.us)
    change = cancel_job(site.state, seen, site.state.running().id, "cancelled by request")
    leader.cluster.propose(change, lambda outcome: None)
    site.until(lambda: not site.state.running())


def has_replicas(site, node):
    return any(node in site.members_of(shard.id) for shard in site.state.shards)


def test_a_node_that_dies_during_its_paused_decommission_is_rebuilt():
    site = with_spare_node()
    site.insist("decommission", "n3")
    cancel(site)
    site.settings(rebalance=True)
    site.cluster.stop(3)
    site.wait(6)
    assert len(site.state.jobs) == 1 and has_replicas(site, 3)
    site.until(lambda: site.state.node(3).state == "removed", 30)
    site.check_whole()


def test_the_decommission_of_a_dead_node_can_be_paused():
    site = with_spare_node()
    site.cluster.stop(3)
    site.until(lambda: site.state.node(3).state == "dead")
    site.wait(2)
    site.insist("decommission", "n3")
    cancel(site)
    site.wait(12)
    assert len(site.state.jobs) == 1 and has_replicas(site, 3)


def test_a_node_that_dies_after_its_decommission_was_taken_back_is_rebuilt():
    """The other nodes are then those for which the cancelled job was planned."""
    site = with_spare_node()
    site.insist("decommission", "n3")
    cancel(site)
    site.insist("recommission", "n3")
    site.cluster.stop(3)
    site.until(lambda: site.state.node(3).state == "dead")
    site.settings(rebalance=True)
    site.until(lambda: not has_replicas(site, 3), 20)


def test_a_cancelled_rebuild_goes_on_when_the_dead_node_is_removed():
    site = with_spare_node()
    site.cluster.stop(3)
    site.until(lambda: site.state.node(3).state == "dead")
    site.settings(rebalance=True)
    cancel(site)
    site.wait(6)
    assert len(site.state.jobs) == 1 and has_replicas(site, 3)
    site.insist("remove", "n3")
    site.until(lambda: not has_replicas(site, 3), 20)


def test_nobody_is_told_to_wait_until_a_decommissioned_node_is_declared_dead():
    site = with_spare_node()
    site.insist("decommission", "n3")
    cancel(site)
    site.cluster.stop(3)
    site.wait(3)
    site.settings(replication_factor=4)
    with pytest.raises(Refused, match=r"add a node first.*decommission n3$"):
        site.command("remove", "n3")


def move_leader(site, shard, to):
    """Ask once, as the console does, to move the leader's replica. Returns the members that should result."""
    source, before = site.cluster.leader(shard), set(site.members_of(shard))
    request = Request(kind="move", shard=shard, node=to, source=source)
    site.cluster.members[source].membership.begin(request)
    return before - {source} | {to}


def test_the_move_of_a_leader_is_finished_although_nobody_asks_again():
    site = with_spare_node(shards=1)
    wanted = move_leader(site, 0, 4)
    site.until(lambda: set(site.members_of(0)) == wanted, 20)


@pytest.mark.parametrize("delay_s", [0, 0.3, 0.6])
def test_a_move_between_two_regular_reports_is_finished(delay_s):
    """The target answers before the leader's next tick. That tick changes the members, so its report leaves
    the shard out."""
    site = with_spare_node(shards=1)
    site.wait(delay_s)
    wanted = move_leader(site, 0, 4)
    site.cluster.run()
    site.until(lambda: set(site.members_of(0)) == wanted, 20)


def test_a_move_that_overtakes_its_reports_must_be_requested_again():
    """This is a documented limit: a report from an earlier term is ignored."""
    site = with_spare_node(shards=3)
    site.wait(2)
    cluster = site.cluster
    meta_leader = cluster.leader(META_SHARD)
    shard = next(one for one in range(3) if cluster.leader(one) != meta_leader)
    source = cluster.leader(shard)
    cluster.slow.add((source, meta_leader))
    wanted = move_leader(site, shard, 4)
    cluster.pass_ms(300)
    cluster.release()
    site.wait(10)
    assert set(site.members_of(shard)) == wanted | {source}
    site.operate("move", shard, 4, source)
    assert set(site.members_of(shard)) == wanted


def test_both_halves_finish_a_move_during_which_the_shard_was_split():
    site = with_spare_node(shards=1)
    wanted = move_leader(site, 0, 4)
    site.wait(2)
    site.cluster.members[1].cluster.propose(BeginSplit(0), lambda outcome: None)
    site.until(lambda: len(site.state.shards) == 2)
    assert len(site.members_of(1)) == 4
    site.until(lambda: set(site.members_of(0)) == set(site.members_of(1)) == wanted, 30)
    site.check_whole()


def half_moved():
    """Shard 0 had two voters, and the move of its leader's replica lacks only the last step."""
    site = with_spare_node(shards=1)
    other, third = sorted({1, 2, 3} - {site.cluster.leader(0)})
    site.operate("remove-replica", 0, third)
    move_leader(site, 0, 4)
    site.wait(2)
    assert len(site.members_of(0)) == 3
    return site, other


def test_a_move_is_not_finished_if_another_voter_has_left_unnoticed():
    site, other = half_moved()
    core = site.cluster.nodes[site.cluster.leader(0)].replicas[0].core
    core.change(core.members.without(other), site.cluster.clock.us)
    site.wait(10)
    assert len(site.members_of(0)) == 2


def test_a_replica_that_rebalancing_has_kept_is_not_removed_for_an_earlier_move():
    site, _ = half_moved()
    site.settings(rebalance=True)
    site.wait(2)
    site.settings(rebalance=False)
    site.wait(10)
    assert len(site.members_of(0)) == 3
    assert not site.state.jobs, "the replica was removed and copied again"


def test_a_replica_that_ring_apply_has_kept_is_not_removed_for_an_earlier_move():
    site, _ = half_moved()
    leader = site.cluster.members[site.cluster.leader(META_SHARD)]
    seen = leader.rebalancer.observed(site.cluster.clock.us)
    leader.cluster.propose(begin_plan(site.state, seen), lambda outcome: None)
    site.wait(10)
    assert len(site.members_of(0)) == 3


def test_the_move_of_a_leader_is_finished_while_a_job_waits_for_another_shard():
    site = with_spare_node(size=6)
    site.settings(dead_after_s=600)
    site.join(5)
    site.join(6)
    site.command("set", "n6", weight=0.01)
    site.wait(1)
    site.operate("move", 0, 4, source=3)
    site.cluster.held = {5}
    site.insist("decommission", "n3")
    site.until(lambda: site.state.running())
    assert [(step.shard, step.add) for step in site.state.running().steps] == [(1, 5)]
    wanted = move_leader(site, 0, 6)
    site.until(lambda: set(site.members_of(0)) == wanted, 20)
    assert site.state.running().id == 1


def test_a_node_that_was_away_during_a_rebuild_gets_its_share_afterwards():
    site = with_spare_node(size=5)
    site.settings(dead_after_s=600)
    site.join(5)
    site.until(lambda: site.state.node(5).state == "live")
    site.cluster.stop(5)
    site.cluster.stop(3)
    site.wait(3)
    site.insist("decommission", "n3")
    site.settings(rebalance=True)
    site.until(lambda: site.state.node(3).state == "removed", 20)
    site.cluster.start(5)
    site.until(lambda: has_replicas(site, 5), 20)
    site.check_whole()


def test_the_same_command_finishes_a_move_that_both_new_leaders_do_not_know():
    site = with_spare_node(shards=1)
    source = site.cluster.leader(0)
    wanted = move_leader(site, 0, 4)
    site.wait(2)
    leader = site.cluster.leader(META_SHARD)
    site.cluster.stop(leader)
    site.wait(1)
    site.cluster.start(leader)
    site.wait(15)
    assert set(site.members_of(0)) == wanted | {source}
    site.operate("move", 0, 4, source=source)
    assert set(site.members_of(0)) == wanted
    site.check_whole()


@pytest.mark.parametrize("remedy", ["return", "death", "new plan"])
def test_a_job_whose_new_node_has_stopped_can_go_on(remedy):
    site = with_spare_node(size=5, shards=1)
    site.settings(dead_after_s=600)
    site.join(5)
    site.wait(1)
    site.cluster.held = {4, 5}
    site.insist("decommission", "n3")
    site.until(lambda: site.state.running())
    target = site.state.running().steps[0].add
    site.cluster.stop(target)
    site.cluster.held = set()
    site.wait(10)
    assert has_replicas(site, 3) and site.state.running()
    if remedy == "return":
        site.cluster.start(target)
    elif remedy == "death":
        site.settings(dead_after_s=8)
    else:
        cancel(site)
        leader = site.cluster.members[site.cluster.leader(META_SHARD)]
        seen = leader.rebalancer.observed(site.cluster.clock.us)
        leader.cluster.propose(begin_plan(site.state, seen), lambda outcome: None)
    site.until(lambda: site.state.node(3).state == "removed", 60)
    if remedy == "new plan":
        site.cluster.start(target)
    site.check_whole()
