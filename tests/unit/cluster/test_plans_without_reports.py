"""A plan for a shard without a leader starts from the record, which may not know the shard's voters."""

import pytest

from quoit.base.slots import META_SHARD
from quoit.cluster.changes import BeginSplit
from quoit.gateways.admin.ring import RingRoutes
from tests.unit.cluster.site import Request, Site

pytestmark = pytest.mark.slow


def test_a_job_is_planned_anew_if_it_has_overlooked_a_voter_on_a_lost_node():
    site = Site(6, founders=(1, 2, 3, 4, 5, 6), shards=3)
    cluster = site.cluster
    site.settings(split=False)
    site.wait(3)
    assert set(site.members_of(0)) == {2, 5, 6}
    site.operate("move", 0, 4, source=5)
    site.wait(0.5)
    cluster.stop(4)
    cluster.stop(6)
    recorder = cluster.leader(META_SHARD)
    cluster.stop(recorder)
    site.wait(1)
    cluster.start(recorder)
    site.wait(12)
    site.insist("decommission", "n4")
    site.insist("decommission", "n2")
    site.wait(6)
    assert [step.remove for step in site.state.running().steps if step.shard == 0] == [2]
    cluster.start(6)
    site.until(lambda: not site.unrest(), 30)
    site.check_whole()


def test_a_learner_that_a_cancelled_job_was_to_remove_does_not_replace_a_lost_voter():
    site = Site(6, founders=(1, 2, 3, 4, 5, 6), shards=3)
    cluster = site.cluster
    site.settings(split=False, rebalance=False)
    site.wait(3)
    core = cluster.nodes[cluster.leader(0)].replicas[0].core
    assert set(core.members.voters) == {2, 5, 6}
    core.change(core.members.with_learner(4), cluster.clock.us)  # as after an interrupted move
    site.wait(1.5)
    cluster.stop(5)
    cluster.stop(6)
    site.wait(3)
    site.insist("decommission", "n6")
    site.wait(6)
    job = site.state.running()
    assert [(step.add, step.remove) for step in job.steps] == [(0, 4), (3, 6)]

    cluster.move_leader(META_SHARD)  # The new leader gets no report about shard 0.
    site.wait(1)
    site._ask(RingRoutes, "cancel", cluster.leader(META_SHARD), Request({}, job=job.id))
    recorded = site.state.shard(0).replicas
    # The next plan avoids node 3, and prefers a node that seems to have the shard already.
    cluster.stop(3)
    site.wait(4)
    site.insist("decommission", "n6")
    site.until(lambda: site.state.running())
    cluster.start(3)
    cluster.start(5)
    site.until(lambda: site.state.node(6).state == "removed")
    site.wait(6)
    assert len(cluster.nodes[cluster.leader(0)].replicas[0].core.members.voters) == 3
    assert set(recorded) == {2, 5, 6}
    site.check_whole()


def test_a_lost_voter_is_replaced_although_a_split_has_made_a_learner_look_like_a_voter():
    site = Site(6, founders=(1, 2, 3, 4, 5, 6), shards=3)
    cluster = site.cluster
    site.settings(split=False, rebalance=False)
    site.wait(3)
    core = cluster.nodes[cluster.leader(0)].replicas[0].core
    assert set(core.members.voters) == {2, 5, 6}
    core.change(core.members.with_learner(4), cluster.clock.us)  # as after an interrupted move
    site.wait(1.5)
    cluster.stop(5)
    cluster.stop(6)
    site.wait(3)
    site.insist("decommission", "n6")
    site.wait(6)
    cluster.move_leader(META_SHARD)  # The new leader gets no report about shard 0.
    site.wait(1)
    cluster.stop(3)
    cluster.members[1].cluster.propose(BeginSplit(1), lambda outcome: None)
    site.until(lambda: site.state.jobs[0].state == "cancelled" and site.state.running(), 40)
    cluster.start(3)
    cluster.start(5)
    site.until(lambda: site.state.node(6).state == "removed")
    site.wait(6)
    assert len(cluster.nodes[cluster.leader(0)].replicas[0].core.members.voters) == 3
    site.check_whole()
