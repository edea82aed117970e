"""With write-all, a learner has to accept the entry that makes it a voter. If it fails just then, the shard
stores no write until it is back, although the members that are in force do not give it a vote."""

from contextlib import suppress

import pytest

from quoit.cluster.membership import Request
from quoit.gateways.admin.health import losses
from tests.unit.cluster.site import Refused, Site

pytestmark = pytest.mark.slow


def adding_node_4():
    site = Site(shards=1, consensus="paxos", quorum="all")
    site.settings(rebalance=False, dead_after_s=1)
    site.join(4)
    site.until(lambda: site.state.node(4).state == "live")
    site.wait(2)
    leader = site.cluster.members[site.cluster.leader()]
    leader.membership.begin(Request(kind="add-replica", shard=0, node=4))
    return site, leader.node.replicas[0].core


def cut_off_at_its_promotion():
    site, core = adding_node_4()
    cluster = site.cluster

    def edit(source, target, frame):
        is_open = 4 in core.members.learners and not core.takes_proposals()
        return None if is_open and target == 4 else frame

    cluster.edit = edit
    site.until(lambda: 4 in core.members.learners and not core.takes_proposals())
    return site


def stopped_shards(site):
    return [list(losses(site.cluster.members[one].status())) for one in (1, 2, 3)]


@pytest.mark.parametrize("fault", ["dies", "freezes"])
def test_the_health_checks_fail_while_a_promotion_waits_for_its_learner(fault):
    site = cut_off_at_its_promotion()
    cluster = site.cluster
    if fault == "dies":
        cluster.power_off(4)
    site.wait(4.5)
    assert stopped_shards(site) == [[0]] * 3
    cluster.edit = None
    if fault == "dies":
        cluster.start(4)
    written = len(site.writer.written)
    site.until(lambda: len(site.writer.written) > written and site.all_well(), 20)


@pytest.mark.parametrize("leader_restarts", [False, True])
def test_a_dead_learner_is_not_removed_while_its_promotion_is_open(leader_restarts):
    site = cut_off_at_its_promotion()
    cluster = site.cluster
    cluster.power_off(4)
    site.until(lambda: site.state.node(4).state == "dead")
    if leader_restarts:
        leader = cluster.leader()
        cluster.stop(leader)
        cluster.start(leader)
    for _ in range(14):
        site.wait(0.5)
        for at in (1, 2, 3):
            with suppress(Refused):
                site.command("remove", "n4", at)
    assert site.state.node(4).state == "dead"


def test_no_write_needs_a_learner_that_dies_before_its_promotion():
    site, core = adding_node_4()
    site.until(lambda: 4 in core.members.learners)
    site.cluster.power_off(4)
    site.until(lambda: site.state.node(4).state == "dead")
    assert stopped_shards(site) == [[]] * 3
    assert site.command("remove", "n4")["state"] == "removed"
