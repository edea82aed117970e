"""The record's leader is paused, and wakes up with an old view of the cluster."""

import pytest

from quoit.base.slots import META_SHARD
from quoit.cluster.changes import BeginMerge, BeginSplit, ChangeUser, DeleteUsers, Raise, SetNode
from quoit.cluster.state import SECURITY_LEVEL
from quoit.data.users import User
from quoit.node.services.long_work import STILL_WORKING
from tests.known_limits import beyond
from tests.unit.cluster.site import Site
from tests.unit.cluster.test_replaced_leader import apply
from tests.unit.node.damage.test_wrong_record import Remembering
from tests.unit.node.harness import Cluster
from tests.unit.node.splits.test_merging import lead

pytestmark = pytest.mark.slow


@pytest.fixture
def outage():
    """(site, node): the node has been unreachable for about 10 of its 20 seconds."""
    site = Site(founders=(1, 2, 3, 4), shards=4)
    site.settings(dead_after_s=20)
    site.wait(1)
    node = next(id for id, one in site.cluster.nodes.items() if META_SHARD not in one.replicas)
    site.cluster.stop(node)
    site.wait(14)
    return site, node


def test_a_leader_that_wakes_up_does_not_declare_a_node_dead_that_has_returned(outage):
    site, node = outage
    cluster, before = site.cluster, site.state.node(node)
    leader = cluster.leader(META_SHARD)
    paused = cluster.members.pop(leader)
    del cluster.nodes[leader]
    cluster.start(node)
    site.wait(15)
    cluster.members[leader], cluster.nodes[leader] = paused, paused.node
    paused.long_work.was_away(15_000_000, cluster.clock.us, frozen=True)
    site.tick()
    cluster.connect(leader, node)
    site.wait(3)
    assert site.state.node(node) == before


def test_a_node_has_the_rest_of_its_time_after_a_pause_of_all_others(outage):
    site, node = outage
    site.cluster.clock.us += 60_000_000
    site.wait(5)
    assert site.state.node(node).state == "live"
    site.until(lambda: site.state.node(node).state == "dead", 10)


def compute(cluster, number, milliseconds):
    """The node runs one long command. Then it reads what has waited, ticks, and sends its heartbeats."""
    member = cluster.members.pop(number)
    del cluster.nodes[number]
    cluster.held.add(number)
    arrived = []
    cluster.deliver = lambda source, target, payload: (
        arrived.append((source, payload))
        if target == number
        else Cluster.deliver(cluster, source, target, payload)
    )
    for _ in range(0, milliseconds, 50):
        for node in cluster.nodes.values():
            node.on_frame(number, STILL_WORKING)
        cluster.pass_ms(50, tick_ms=50)
    del cluster.deliver
    cluster.held.remove(number)
    cluster.members[number], cluster.nodes[number] = member, member.node
    member.long_work.was_away(milliseconds * 1000, cluster.clock.us)
    for source, payload in arrived:
        member.node.on_frame(source, payload)
    if number in cluster.writes:
        cluster.persist(number)
    member.node.tick()
    cluster.turn(number)


@pytest.mark.parametrize("milliseconds", [500, 1000, 5000])
def test_a_leader_that_runs_long_commands_in_a_row_declares_a_node_dead(outage, milliseconds):
    site, node = outage
    leader = site.cluster.leader(META_SHARD)
    for _ in range(0, 30_000, milliseconds):
        compute(site.cluster, leader, milliseconds)
    assert site.cluster.leader(META_SHARD) == leader
    assert site.state.node(node).state == "dead"


def test_a_node_that_stops_while_the_leader_runs_long_commands_is_declared_dead_in_time():
    site = Site(founders=(1, 2, 3, 4), shards=1)
    site.settings(dead_after_s=10, split=False)
    site.wait(2)
    cluster, leader = site.cluster, site.cluster.leader(META_SHARD)
    compute(cluster, leader, 1000)
    cluster.stop(4)
    for state in ("live", "dead"):
        for _ in range(9):
            compute(cluster, leader, 1000)
        assert site.state.node(4).state == state


@pytest.mark.parametrize("milliseconds", [500, 1000])
def test_a_node_that_returns_to_a_busy_leader_hears_of_a_deleted_user(milliseconds):
    """While any user is left, every peer sends its copy when it connects."""
    cluster = Remembering(4)
    cluster.pass_s(2)
    apply(cluster, Raise(SECURITY_LEVEL), ChangeUser("fired", ("on",), User()))
    cluster.pass_s(8)
    cluster.records[4] = cluster.members[4].cluster.state
    assert "fired" in cluster.records[4].users
    cluster.stop(4)
    apply(cluster, DeleteUsers(("fired",)))
    leader = cluster.leader(META_SHARD)
    for elapsed in range(0, 8000, milliseconds):
        if elapsed == 2000:
            cluster.start(4)
        compute(cluster, leader, milliseconds)
    assert not cluster.members[4].cluster.state.users


@pytest.mark.parametrize("children", [(1,), (1, 2)])
def test_a_leader_that_wakes_up_does_not_repeat_a_split_that_merges_have_undone(children):
    """The new half would get the id of a shard that has ended, so every node would delete it."""
    site = Site(size=6, shards=1)
    cluster = site.cluster
    site.settings(rebalance=False, split=False)
    for node in (4, 5, 6):
        site.join(node)
        site.wait(1)
        site.operate("move", 0, node, source=node - 3)
    site.until(lambda: set(site.state.shard(0).replicas) == {4, 5, 6})
    site.wait(2)
    lead(cluster, META_SHARD, 1)
    lead(cluster, 0, 4)
    for other in (2, 3):
        cluster.disconnect(6, other)  # Node 6 never hears of the record's next leader.

    def propose(change):
        cluster.members[cluster.leader(META_SHARD)].cluster.propose(change, lambda outcome: None)
        cluster.run()

    propose(BeginSplit(0))
    paused, paused_us = cluster.members.pop(1), cluster.clock.us
    del cluster.nodes[1]
    paused.cluster.is_current = lambda *_: True  # Leaders of older releases have no doubts.
    for child in children:
        site.until(lambda child=child: site.state.shard(child), 20)
        lead(cluster, child, 4)
        if child != children[-1]:
            propose(BeginSplit(0))
    for child in children:
        propose(BeginMerge(child))
        site.until(lambda child=child: site.state.has_ended(child), 20)
    lead(cluster, 0, 6)

    cluster.slow |= {(other, 1) for other in (2, 3, 4, 5)}
    cluster.members[1], cluster.nodes[1] = paused, paused.node
    paused.long_work.was_away(cluster.clock.us - paused_us, cluster.clock.us, frozen=True)
    cluster.members[6].rebalancer.report_us = 0
    site.wait(0.3)
    assert paused.cluster.leads
    assert paused.rebalancer.shards[0].leader == 6
    cluster.release()
    for other in (2, 3):
        cluster.connect(6, other)
    site.wait(2)
    assert cluster.nodes[4].replicas[0].state.slot_high == site.state.shard(0).slot_high
    site.check_whole()


@pytest.mark.parametrize(
    "milliseconds", [500, beyond("a busy leader's copy counts like one from a file", 1000)]
)
def test_a_node_that_reconnects_to_a_busy_leader_does_not_wait_for_users(milliseconds):
    """While it waits, it issues no join tokens and no certificates."""
    cluster = Remembering(3)
    cluster.pass_s(3)
    leader, node = cluster.leader(META_SHARD), cluster.follower(META_SHARD)
    cluster.disconnect(node, leader)
    apply(cluster, SetNode(leader, "a", None))
    for elapsed in range(0, 8000, milliseconds):
        if elapsed == 2000:
            cluster.connect(node, leader)
        compute(cluster, leader, milliseconds)
    assert not cluster.members[node].users.expects_news
