"""Nobody relays the reports and requests between the record's leader and a shard's leader."""

import pytest

from quoit.base.slots import META_SHARD, slot_of
from quoit.cluster.changes import BeginSplit, Join
from quoit.cluster.state import NodeRecord
from tests.known_limits import beyond
from tests.unit.cluster.site import Site
from tests.unit.cluster.test_interruptions import move_leader
from tests.unit.node.harness import Client

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("remedy", ["repair the link", "choose another leader"])
def test_a_shard_is_not_rebuilt_while_its_leader_cannot_reach_that_of_the_record(remedy):
    """This pins a limit of docs/how-to/change-a-cluster.md."""
    site = Site(size=5, founders=(1, 2, 3, 4, 5), shards=5)
    cluster = site.cluster
    site.settings(dead_after_s=1)
    assert (cluster.leader(META_SHARD), cluster.leader(0)) == (1, 2)
    assert set(site.members_of(0)) == {2, 3, 5}
    cluster.disconnect(1, 2)
    cluster.stop(5)
    site.until(lambda: site.reasons() == ["shard 0 has no leader"])
    site.wait(10)
    assert cluster.members[3].status().shards[0].leader == 2
    assert site.state.node(5).state == "dead" and 5 in site.members_of(0)
    if remedy == "repair the link":
        cluster.connect(1, 2)
    else:
        site.operate("leader", 0, 3)
    site.until(lambda: not site.state.running(), seconds=20)
    assert len(site.members_of(0)) == 3 and 5 not in site.members_of(0)


@pytest.mark.parametrize(("number", "state"), [(3, "dead"), (4, "joining")])
def test_a_node_is_not_taken_in_while_it_cannot_reach_the_leader_of_the_record(number, state):
    """This pins a limit of docs/how-to/change-a-cluster.md."""
    site = Site()
    cluster = site.cluster
    if state == "dead":
        site.settings(dead_after_s=1)
        cluster.stop(number)
        site.until(lambda: site.state.node(number).state == "dead")
    else:
        # Any peer would take in a node whose address or version differs from the record.
        node = NodeRecord(id=number, name=f"n{number}", version=site.state.node(1).version)
        cluster.members[1].cluster.propose(Join(node), lambda outcome: None)
        site.until(lambda: site.state.node(number))
    cluster.start(number)
    leader = cluster.leader(META_SHARD)
    cluster.disconnect(leader, number)
    site.wait(10)
    assert site.state.node(number).state == state
    cluster.connect(leader, number)
    site.until(lambda: site.state.node(number).state == "live", seconds=5)


def test_one_cut_link_does_not_kill_a_node_that_has_restarted_with_its_clock_set_back():
    site = Site(shards=1)
    cluster = site.cluster
    site.settings(dead_after_s=1)
    leader = cluster.leader(META_SHARD)
    other = next(number for number in cluster.nodes if number != leader)
    cluster.stop(other)
    cluster.clock.wall_shift_ms = -3_600_000
    cluster.start(other)
    cluster.clock.wall_shift_ms = 0
    site.wait(1)
    cluster.disconnect(leader, other)
    site.wait(10)
    assert cluster.leader(META_SHARD) == leader
    assert site.state.node(other).state == "live"


def _with_one_way_link():
    """Node 5 leads shard 3 and reports to the record's leader, which cannot connect to it."""
    site = Site(size=5, founders=(1, 2, 3, 4, 5), shards=5)
    cluster = site.cluster
    site.settings(dead_after_s=8, split=False)
    site.wait(3)
    assert (cluster.leader(META_SHARD), cluster.leader(3)) == (1, 5)
    cluster.cut.add((1, 5))
    cluster.nodes[1].on_peer(5, False)
    return site


def test_a_move_whose_last_step_cannot_be_requested_does_not_hold_up_other_shards():
    site = _with_one_way_link()
    cluster = site.cluster
    wanted = move_leader(site, 3, 2)
    site.wait(1)
    cluster.stop(2)  # The move's source leads again.
    site.wait(1)
    cluster.start(2)
    site.until(lambda: 3 in cluster.nodes[5].serving, 10)
    assert set(site.members_of(3)) == wanted | {5} and 4 in site.members_of(1)
    site.insist("decommission", "n4", at=3)
    site.until(lambda: 4 not in site.members_of(1), 30)
    cluster.connect(1, 5)
    site.check_whole()


def test_a_split_that_cannot_be_requested_does_not_hold_up_other_shards():
    site = _with_one_way_link()
    client = Client(site.cluster, 3)
    unreached, other = site.state.shard(3), site.state.shard(2)
    for key in (b"k%d" % number for number in range(200)):
        for shard, size in ((unreached, 2000), (other, 1000)):
            if shard.slot_low <= slot_of(key) <= shard.slot_high:
                client.ask("SET", key.decode(), "x" * size)
    site.wait(3)
    site.settings(rebalance=False, split=True, split_bytes=20_000)
    site.until(lambda: site.state.shard(2).slot_high < other.slot_high, 20)


@pytest.mark.parametrize(
    "remedy",
    [
        "repair the link",
        "choose another leader",
        beyond("nobody relays the request for a split", "none"),
    ],
)
def test_a_decided_split_ends_after_a_link_has_broken_in_one_direction(remedy):
    site = _with_one_way_link()
    cluster = site.cluster
    cluster.members[1].cluster.propose(BeginSplit(3), lambda outcome: None)
    site.until(lambda: site.state.splits)
    site.wait(2)
    if remedy == "repair the link":
        cluster.connect(1, 5)
    elif remedy == "choose another leader":
        site.operate("leader", 3, min(set(site.members_of(3)) - {1, 5}))
    site.until(lambda: len(site.state.shards) == 6, 15)


@pytest.mark.parametrize(
    "is_cut", [False, beyond("a plan knows only the links of the record's leader", True)]
)
def test_a_lost_replica_is_rebuilt_on_a_node_that_the_leader_of_its_shard_reaches(is_cut):
    site = Site(size=5, founders=(1, 2, 3, 4, 5), shards=5)
    cluster = site.cluster
    site.settings(dead_after_s=1)
    assert (cluster.leader(META_SHARD), cluster.leader(0)) == (1, 2)
    assert set(site.members_of(0)) == {2, 3, 5}
    if is_cut:
        cluster.disconnect(2, 4)
    cluster.stop(5)
    site.until(lambda: 5 not in site.members_of(0), 30)
