"""A node that is getting its copy of a shard is ready exactly while the shard's leader serves."""

from functools import partial

import pytest

from quoit.gateways.admin.health import leaderless
from quoit.node.services.announcements import Leading
from tests.unit.cluster.site import Site
from tests.unit.node import harness
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.letters import rewrite
from tests.unit.node.members.test_membership import begin

pytestmark = pytest.mark.slow

LEARNER = 4
WRITE_ALL = {"consensus": "paxos", "quorum": "all"}


def _copying(**settings):
    """Three voters, and a learner whose copy does not end."""
    cluster = Cluster(4, founders=(1, 2, 3), **settings)
    cluster.still.add(LEARNER)
    begin(cluster, "add-replica", LEARNER)
    cluster.pass_s(1)
    assert cluster.members[LEARNER].status().shards[0].role == "learner"
    return cluster


def _assert_ready(cluster, expected):
    cluster.pass_s(5)
    client = Client(cluster, LEARNER)
    ticket = client.send("GET", "k")
    for _ in range(20):
        cluster.pass_ms(100, tick_ms=50)
        assert (not leaderless(cluster.members[LEARNER].status())) == expected
    assert (client.replies.get(ticket) == b"$-1\r\n") == expected


def test_it_names_no_leader_that_has_stepped_down():
    cluster = _copying()
    followers = sorted({1, 2, 3} - {cluster.leader()})
    for node in followers:
        cluster.stop(node)
    _assert_ready(cluster, False)
    cluster.start(followers[0])
    _assert_ready(cluster, True)


def test_it_names_no_leader_that_cannot_commit_its_first_entry():
    cluster = _copying(**WRITE_ALL)
    leader = cluster.leader()
    cluster.stop(leader)
    _assert_ready(cluster, False)
    cluster.start(leader)
    _assert_ready(cluster, True)


def test_it_names_a_leader_whose_announcements_wait_behind_the_copy():
    cluster = _copying()
    cluster.edit = lambda source, target, frame: rewrite(
        frame, lambda one: None if isinstance(one, Leading) else one
    )
    _assert_ready(cluster, True)
    assert cluster.members[LEARNER].announcements.is_silent(0)


_TOO_LATE = pytest.mark.xfail(
    strict=True, reason="a learner waits only four seconds for a new leader's announcement"
)


@pytest.mark.parametrize("delay_s", [3, pytest.param(5, marks=_TOO_LATE)])
def test_it_waits_for_the_announcement_of_a_new_leader_however_long_the_copy_has_taken(delay_s):
    cluster = _copying()
    cluster.pass_s(5)
    cluster.edit = lambda source, target, frame: rewrite(
        frame, lambda one: None if isinstance(one, Leading) else one
    )
    leader = cluster.move_leader()
    for _ in range(10 * delay_s):
        cluster.pass_ms(100, tick_ms=50)
        assert cluster.members[LEARNER].status().shards[0].leader == leader


def test_it_names_the_leader_after_a_power_cut_has_left_it_only_the_planned_members(monkeypatch):
    site = Site(4, shards=1, **WRITE_ALL)
    cluster = site.cluster
    cluster.still.add(LEARNER)
    site.join(LEARNER)
    site.until(lambda: 0 in cluster.nodes[LEARNER].replicas)
    site.wait(1)
    cluster.power_off(LEARNER)
    monkeypatch.setattr(harness, "Member", partial(harness.Member, record=site.state))
    cluster.start(LEARNER)
    cluster.pass_s(6)
    assert LEARNER in cluster.nodes[LEARNER].replicas[0].core.members.voters
    assert not leaderless(cluster.members[LEARNER].status())


def test_it_names_a_write_all_leader_that_serves_although_it_hears_no_other_voter():
    cluster = _copying(**WRITE_ALL)
    leader = cluster.leader()
    followers = sorted({1, 2, 3} - {leader})
    for node in followers:
        cluster.disconnect(node, LEARNER)
    _assert_ready(cluster, True)
    for node in followers:
        cluster.disconnect(node, leader)
    _assert_ready(cluster, False)
