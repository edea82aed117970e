"""The procedures of docs/how-to. Each test is one of them, with clients that write all the time, and mostly
with a fault in its middle. It ends with every shard whole and all acknowledged writes on every node."""

import pytest

from quoit.cluster import membership
from quoit.cluster.changes import BeginMerge, BeginSplit
from quoit.cluster.membership import Request
from quoit.cluster.messages import KEEPING_UP
from quoit.cluster.state import REMOVED
from quoit.gateways.admin.answers import Wrong
from quoit.gateways.admin.leaving import check_decommission, check_remove
from quoit.node.router import UNHEARD
from quoit.quorum.core import SharedCore
from tests.unit.cluster.site import Refused, Site
from tests.unit.node.harness import Client

pytestmark = pytest.mark.slow

SOON_S = 8
"""How soon the clusters of these tests declare a node dead. The default is ten minutes."""


def restart(site, number, away_s=1.0):
    """Kill the node's process and start it again."""
    site.cluster.stop(number)
    site.wait(away_s)
    site.cluster.start(number)


def lead_elsewhere(site):
    """The node with the cluster's record restarts, so another one has to continue its work."""
    restart(site, site.cluster.leader(0xFFFF))


def states(site):
    return {node.name: node.state for node in site.state.nodes}


# change-a-cluster.md, "Replace a node"


def test_a_dead_node_is_replaced_without_a_command():
    site = Site()
    site.settings(dead_after_s=SOON_S)
    site.cluster.stop(3)
    site.join(4)
    site.until(lambda: site.state.running())
    lead_elsewhere(site)
    site.check_whole()
    assert states(site) == {"n1": "live", "n2": "live", "n3": "dead", "n4": "live"}


def test_a_dead_node_that_nobody_has_declared_dead_is_decommissioned():
    site = Site()
    site.cluster.stop(3)
    site.wait(2)
    with pytest.raises(Refused, match="without n3 there are 2 nodes for 3 replicas"):
        site.command("decommission", "n3")
    site.join(4)
    site.insist("decommission", "n3")
    site.until(lambda: site.state.running())
    lead_elsewhere(site)
    site.check_whole()
    assert states(site)["n3"] == "removed"


@pytest.mark.parametrize("keys", [0, 120])
def test_a_new_node_gets_the_shards_of_a_dead_one_in_turn_and_in_the_stated_time(keys):
    shards, size, rate = 6, 600, 20_000
    site = Site(shards=shards, snapshot_chunk_records=4)
    cluster = site.cluster
    client = Client(cluster, 1)
    for key in range(keys):
        assert client.ask("SET", f"k{key}", "x" * size) == b"+OK\r\n"
    site.settings(rebalance=False, rebalance_moves=8, rebalance_bytes_per_s=rate)
    cluster.stop(3)
    site.join(4)
    site.insist("decommission", "n3")
    site.until(lambda: site.state.running(), 30)
    senders = set()

    def has_ended():
        sending = [
            number
            for number, member in cluster.members.items()
            for shard, operation in member.membership.operations.items()
            if shard < shards and operation.state == "running"
        ]
        assert len(sending) <= 1
        senders.update(sending)
        return not site.state.running()

    site.until(has_ended, shards + 2 * keys * (size + 400) / rate)
    assert senders == {1, 2}
    assert all(set(site.members_of(shard)) == {1, 2, 4} for shard in range(shards))
    site.check_whole()


@pytest.mark.parametrize("settings", [{}, {"rebalance": False}, {"split": False}])
def test_a_refused_decommissioning_says_whether_a_new_node_would_split_the_data(settings):
    site = Site(shards=1)
    if settings:
        site.settings(**settings)
    with pytest.raises(Refused, match="add a node first") as refused:
        site.command("decommission", "n3")
    site.join(4)
    site.wait(20)
    assert ("rebalance off" in str(refused.value)) == (len(site.state.shards) > 1) == (not settings)


def test_a_refused_removal_recommends_only_what_can_work():
    site = Site()
    with pytest.raises(Refused, match=r"add a node first.*Then use: quoit node decommission n3$"):
        site.command("remove", "n3")
    site.cluster.stop(3)
    site.wait(2)
    with pytest.raises(Refused, match=r"add a node first.*decommission n3.*declared it dead"):
        site.command("remove", "n3")
    site.cluster.stop(2)
    site.wait(2)
    for action in ("remove", "decommission"):
        with pytest.raises(Refused, match=r"1 of 3 voters.*restore a backup") as refused:
            site.command(action, "n3")
        assert "decommission" not in str(refused.value) and "add a node" not in str(refused.value)


def test_a_refusal_during_a_split_or_merge_does_not_recommend_a_rescue():
    site = Site(size=3)
    member = site.cluster.members[1]
    for change in (BeginSplit(0, 0), BeginMerge(2)):
        site.wait(2)
        member.cluster.propose(change, lambda outcome: None)
        unheard = 0
        for _ in range(100):
            site.cluster.pass_ms(10)
            for asked in site.cluster.members.values():
                unheard += UNHEARD in asked.every_shard()
                for check in (check_decommission, check_remove):
                    with pytest.raises(Wrong) as refused:
                        check(asked, site.state, site.state.node(3))
                    assert b"add a node first" in refused.value.answer.body
        assert unheard


def test_a_removal_can_be_repeated_before_the_replicas_are_replaced():
    site = Site()
    site.settings(dead_after_s=1)
    site.cluster.stop(3)
    site.until(lambda: states(site)["n3"] == "dead")
    removed = site.insist("remove", "n3")
    assert removed["state"] == REMOVED and 3 in site.members_of(0)
    assert site.command("remove", "n3") == removed


def test_a_decommission_that_needs_a_frozen_node_waits_and_keeps_all_copies():
    site = Site(founders=(1, 2, 3, 4), shards=4)
    site.wait(2)
    site.cluster.slow = {link for other in (1, 2, 3) for link in ((4, other), (other, 4))}
    site.wait(8)
    site.command("decommission", "n3")
    site.wait(10)
    assert site.state.node(3).state != REMOVED
    assert all(len(site.members_of(shard.id)) >= 3 for shard in site.state.shards)
    site.cluster.release()
    site.check_whole()
    assert site.state.node(3).state == REMOVED


def test_nobody_is_told_to_add_a_node_while_the_majority_is_connected_but_silent():
    site = Site()
    site.wait(2)
    site.cluster.slow = {(one, other) for one in (2, 3) for other in (1, 2, 3)}
    site.wait(3)
    for action in ("remove", "decommission"):
        with pytest.raises(Refused, match=r"1 of 3 voters and needs 2; restart the nodes"):
            site.command(action, "n3")


@pytest.mark.parametrize(
    ("action", "new_node_first"),
    [
        ("decommission", True),
        pytest.param("remove", True, marks=pytest.mark.long),
        ("remove", False),
    ],
)
def test_a_node_that_was_declared_dead_is_removed(action, new_node_first):
    site = Site()
    site.settings(dead_after_s=SOON_S)
    site.cluster.stop(3)
    site.until(lambda: states(site)["n3"] == "dead")
    if new_node_first:
        site.join(4)
    site.insist(action, "n3")
    if not new_node_first:
        site.join(4)
    site.until(lambda: site.state.running())
    lead_elsewhere(site)
    site.check_whole()
    assert states(site) == {"n1": "live", "n2": "live", "n3": "removed", "n4": "live"}


@pytest.mark.parametrize("returns", [4, pytest.param(5, marks=pytest.mark.long)])
def test_a_decommission_waits_for_data_that_only_dead_nodes_have(returns):
    site = Site(size=5, founders=(1, 2, 3, 4, 5), shards=5)
    site.settings(dead_after_s=30)  # Until then, n4 is expected to take replicas of n5.
    assert any({4, 5} <= set(shard.replicas) for shard in site.state.shards)
    site.cluster.stop(4)
    site.cluster.stop(5)
    site.wait(2)
    site.insist("decommission", "n5")
    site.wait(10)
    assert states(site)["n5"] == "decommissioning"
    assert any("has no leader" in reason for reason in site.reasons())
    site.cluster.start(returns)
    site.until(lambda: states(site)["n5"] == "removed")
    if returns == 5:
        site.cluster.start(4)
    site.check_whole()


def test_a_dead_node_that_returns_is_taken_in_again():
    site = Site()
    site.settings(dead_after_s=SOON_S)
    site.cluster.stop(3)
    site.join(4)
    site.until(lambda: states(site)["n3"] == "dead")
    site.until(lambda: site.state.running())
    site.cluster.start(3)
    site.check_whole()
    assert set(states(site).values()) == {"live"}


@pytest.mark.parametrize("at", [pytest.param(1, marks=pytest.mark.long), 2])
def test_a_node_that_still_runs_is_replaced(at):
    """The command may be given to the node that leaves."""
    site = Site()
    site.join(4)
    site.insist("decommission", "n2", at=at)
    site.until(lambda: site.state.running())
    restart(site, 1)
    site.check_whole()
    assert states(site) == {"n1": "live", "n2": "removed", "n3": "live", "n4": "live"}


def test_a_full_follower_that_has_left_out_entries_is_replaced():
    site = Site(shards=1, segment_bytes=1 << 18)
    site.cluster.disks[1].full()
    site.wait(5)
    client = Client(site.cluster, 2)
    for number in range(40):
        assert client.ask("SET", f"k{number}", "v" * 20_000) == b"+OK\r\n"
    site.wait(2)
    full, well = (site.cluster.nodes[number].replicas[0].state for number in (1, 2))
    assert full.seq < well.seq - 20
    site.settings(rebalance=False)
    site.join(4)
    site.insist("decommission", "n1")
    site.until(lambda: 1 not in site.cluster.nodes)
    site.settings(rebalance=True)
    site.check_whole()
    assert site.all_well()


@pytest.mark.parametrize("new_node", [pytest.param(True, marks=pytest.mark.long), False])
def test_a_removed_node_is_taken_back(new_node):
    site = Site()
    site.settings(dead_after_s=SOON_S)
    site.cluster.stop(3)
    site.until(lambda: states(site)["n3"] == "dead")
    site.command("remove", "n3")
    if new_node:
        site.join(4)
        site.until(lambda: site.state.running())
    assert site.command("recommission", "n3")["state"] == "dead"
    lead_elsewhere(site)
    site.cluster.start(3)
    site.check_whole()
    assert set(states(site).values()) == {"live"}


# change-a-cluster.md, "Add a node" and "Remove a node"


def test_one_node_grows_to_four_and_shrinks_to_one_again():
    site = Site(founders=(1,), shards=1)
    for number in (2, 3, 4):
        site.join(number)
        site.check_whole()
    assert len(site.state.shards) > 1
    site.command("decommission", "n4")
    restart(site, 2)
    site.check_whole()
    with pytest.raises(Refused, match="quoit settings replication_factor 2"):
        site.command("decommission", "n3")
    site.settings(replication_factor=1)
    for name in ("n3", "n2"):
        site.command("decommission", name)
        site.until(lambda name=name: states(site)[name] == "removed")
    site.check_whole()
    with pytest.raises(Refused, match=r"add a node first$"):
        site.command("decommission", "n1")


def test_a_node_dies_while_it_leaves_a_cluster_that_shrinks_to_one_replica():
    """The plan removes a living replica first, which the shard needs until the dead one has left."""
    site = Site(size=3)
    site.settings(rebalance=False, replication_factor=1)
    site.insist("decommission", "n3")
    site.until(lambda: site.state.running())
    site.cluster.stop(3)
    site.until(lambda: states(site)["n3"] == "removed")
    site.check_whole()


def test_a_disk_hangs_while_its_node_leaves_a_cluster_that_shrinks_to_one_replica():
    """The shard needs the healthy replica that the plan removes first until the other one has left."""
    site = Site(size=3)
    site.settings(rebalance=False, replication_factor=1)
    site.cluster.held = {3}
    site.wait(3)
    site.insist("decommission", "n3")
    site.until(lambda: all(len(site.members_of(one)) == 1 for one in (0, 1, 0xFFFF)), seconds=20)
    site.cluster.held = set()
    site.until(lambda: states(site)["n3"] == "removed")
    site.check_whole()


def test_a_decommission_is_stopped_half_way():
    site = Site(founders=(1, 2, 3, 4), shards=4)
    site.wait(5)
    site.command("decommission", "n3")
    site.until(lambda: site.state.running() and site.state.running().finished)
    assert site.command("recommission", "n3")["state"] == "live"
    lead_elsewhere(site)
    site.check_whole()
    assert states(site)["n3"] == "live"


def test_a_decommissioned_node_is_taken_back():
    site = Site(founders=(1, 2, 3, 4))
    site.wait(5)
    site.command("decommission", "n3")
    site.until(lambda: states(site)["n3"] == "removed" and 3 not in site.cluster.nodes)
    assert site.command("recommission", "n3")["state"] == "dead"
    site.cluster.start(3)
    site.check_whole()
    assert states(site)["n3"] == "live"


# run-a-cluster.md, "Restart nodes", and upgrade.md


@pytest.mark.parametrize("drain", [True, pytest.param(False, marks=pytest.mark.long)])
def test_every_node_restarts_in_turn(drain):
    site = Site(size=3)
    for number in (1, 2, 3):
        site.until(lambda number=number: site.may_stop(number))
        if drain:
            site.command("drain", f"n{number}")
            site.until(lambda number=number: not site.cluster.nodes[number].serving)
        restart(site, number, 3.0)
        if drain:
            site.command("recommission", f"n{number}")
        site.until(site.all_well)
    site.check_whole()


def test_a_node_that_is_away_for_too_long_is_replaced_until_it_returns():
    site = Site(founders=(1, 2, 3, 4))
    site.settings(dead_after_s=SOON_S)
    site.cluster.stop(2)
    site.until(lambda: states(site)["n2"] == "dead")
    site.check_whole()
    site.cluster.start(2)
    site.check_whole()
    assert states(site)["n2"] == "live"


# change-a-cluster.md, "Move replicas by hand"


def test_replicas_are_moved_by_hand_also_from_a_dead_node():
    site = Site(shards=4)
    site.settings(rebalance=False)
    site.join(4)
    site.until(lambda: states(site).get("n4") == "live")
    site.operate("move", 0, 4, 1)
    site.cluster.stop(3)
    site.wait(2)
    with pytest.raises(Refused, match="it would lose the quorum"):
        site.operate("remove-replica", 2, 1)
    site.operate("move", 2, 4, 3)
    site.cluster.start(3)
    site.settings(rebalance=True)
    site.check_whole()


# change-a-cluster.md, "Zones and weights"


def test_replicas_move_when_zones_and_weights_change():
    site = Site(founders=(1, 2, 3, 4), shards=4)
    site.wait(5)
    for node in ("n1", "n2"):
        site.command("set", node, zone="rack1")
    site.command("set", "n4", weight=2)
    site.until(lambda: site.state.running())
    lead_elsewhere(site)
    site.check_whole()
    for shard in site.state.shards:
        assert not {1, 2} <= set(shard.replicas), "two replicas are in one zone"


# docs/explanation/failure-detection.md, "Who declares a node dead"


def test_after_an_outage_of_most_nodes_the_last_ones_get_their_full_time_to_return():
    site = Site(size=5, founders=(1, 2, 3, 4, 5), shards=1)
    site.settings(dead_after_s=SOON_S, split=False)
    site.wait(1)
    for number in (1, 2, 4, 5):
        site.cluster.stop(number)
    site.wait(3 * SOON_S)
    for number in (1, 2):
        site.cluster.start(number)
    site.until(lambda: site.cluster.nodes[3].serving or site.cluster.nodes[1].serving)
    record = 0xFFFF
    site.until(lambda: any(record in node.serving for node in site.cluster.nodes.values()))
    if site.cluster.leader(record) != 3:
        core = site.cluster.nodes[site.cluster.leader(record)].replicas[record].core
        core.transfer(3, site.cluster.clock.us)
    site.wait(SOON_S // 2)
    assert site.cluster.leader(record) == 3
    assert set(states(site).values()) == {"live"}
    site.until(lambda: states(site)["n4"] == "dead", 2 * SOON_S)


def test_fewer_replicas_are_reached_although_a_drained_node_has_to_remove_the_leader():
    """A drained node passes a leadership back within a second, so it must be asked sooner."""
    site = Site(size=3, shards=3)
    site.wait(2)
    site.command("drain", "n1")
    site.wait(2)
    site.settings(replication_factor=1)
    site.until(lambda: all(len(shard.replicas) == 1 for shard in site.state.shards))
    site.until(lambda: not site.unrest(), seconds=20)
    site.check_whole()


def test_a_new_leader_of_the_record_avoids_a_full_node_whose_report_came_too_early():
    """The leader drops reports until its first tick, and the next one comes up to a second later."""
    site = Site(size=6, founders=(1, 2, 3, 4, 5, 6), shards=4)
    cluster = site.cluster
    site.settings(split=False)
    site.wait(2)
    cluster.disks[5].full()
    site.wait(3.6)
    cluster.power_off(1)
    site.until(lambda: any(one.cluster.leads for one in cluster.members.values()))
    cluster.clock.us += 60_000
    cluster.nodes[5].tick()
    cluster.run()
    site.insist("decommission", "n1")
    site.until(lambda: site.state.running())
    assert 5 not in [step.add for step in site.state.running().steps]
    site.until(lambda: states(site)["n1"] == "removed", seconds=20)


@pytest.mark.parametrize("kind", ["move", "remove-replica"])
def test_a_leader_does_not_leave_its_removal_to_a_node_that_drains(kind):
    """A far node may pass the leadership back before the request reaches it, again and again."""
    site = Site()
    site.settings(rebalance=False)
    site.join(4)
    site.operate("add-replica", 0, 4)
    leader = site.cluster.leader(0)
    draining, live, _ = (node for node in site.members_of(0) if node != leader)
    site.insist("drain", f"n{draining}")
    site.wait(1)
    node, source = (draining, leader) if kind == "move" else (leader, 0)
    request = Request(kind=kind, shard=0, node=node, source=source)
    plan = site.cluster.members[leader].membership.plan(request)
    assert (plan.steps, plan.against) == ([("lead", live), ("leave", leader)], [])
    site.cluster.stop(draining)
    against = site.cluster.members[leader].membership.plan(request).against
    assert against == ([f"node {draining} is not connected"] if kind == "move" else [])


def test_a_draining_node_leads_a_shard_with_an_extra_voter_for_a_second():
    """The request for the last step of a move may be on its way."""
    site = Site()
    site.settings(rebalance=False)
    site.join(4)
    site.operate("add-replica", 0, 4)
    site.insist("drain", "n4")
    site.wait(1)
    cluster = site.cluster
    cluster.nodes[cluster.leader(0)].replicas[0].core.transfer(4, cluster.clock.now_us())
    cluster.pass_ms(50)
    cluster.members[4].leadership.next_check_us = 0
    cluster.pass_ms(900)
    assert cluster.leader(0) == 4
    site.wait(2)
    assert cluster.leader(0) != 4


def move_to_a_lagging_node(monkeypatch):
    """Node 4 gets the data and stores all entries, but always too late for a vote."""
    keeps_up = SharedCore.keeps_up
    monkeypatch.setattr(
        SharedCore, "keeps_up", lambda core, peer: peer != 4 and keeps_up(core, peer)
    )
    monkeypatch.setattr(membership, "_AWAY_US", 1_000_000)
    site = Site(size=5, shards=1)
    site.settings(split=False, rebalance=False, dead_after_s=2)
    site.join(4)
    site.wait(1)
    leader = site.cluster.leader()
    request = Request(kind="move", shard=0, node=4, source=leader)
    operation = site.cluster.members[leader].membership.begin(request)
    site.wait(3)
    assert operation.waits_for == KEEPING_UP
    return site, operation


def test_a_new_node_that_never_catches_up_can_be_decommissioned(monkeypatch):
    site, operation = move_to_a_lagging_node(monkeypatch)
    site.command("decommission", "n4")
    site.until(lambda: site.state.node(4).state == "removed", 20)
    assert operation.reason == "node 4 could not become a voter in time"


def test_a_learner_that_never_catches_up_does_not_hold_up_the_next_plan(monkeypatch):
    site, _ = move_to_a_lagging_node(monkeypatch)
    site.join(5)
    site.command("set", "n4", weight=0.01)
    site.command("set", "n5", weight=9)
    dead = site.cluster.follower()
    site.cluster.stop(dead)
    site.until(lambda: site.state.node(dead).state == "dead")
    site.settings(rebalance=True)
    site.until(lambda: dead not in site.members_of(0), 20)


def test_a_learner_whose_vote_needs_a_dead_voter_does_not_hold_up_the_next_plan(monkeypatch):
    monkeypatch.setattr(membership, "_AWAY_US", 1_000_000)
    site = Site(shards=1, consensus="paxos", quorum="all")
    cluster = site.cluster
    site.settings(split=False, rebalance=False)
    site.join(4)
    site.wait(1)
    cluster.still = {4}
    request = Request(kind="add-replica", shard=0, node=4)
    operation = cluster.members[cluster.leader()].membership.begin(request)
    site.wait(0.4)
    site.settings(rebalance=True)
    cluster.stop(cluster.follower())
    site.wait(0.4)
    cluster.still = set()
    site.wait(3)
    assert operation.reason == "node 4 could not become a voter in time"


def test_a_slow_learner_that_has_its_data_leaves_its_turn_to_the_next_move(monkeypatch):
    monkeypatch.setattr(membership, "_AWAY_US", 2_000_000)
    site = Site(size=5)
    site.settings(split=False, rebalance=False, rebalance_moves=1)
    site.join(4)
    site.join(5)
    site.wait(1)
    keeps_up, lagging = SharedCore.keeps_up, {4, 5}
    monkeypatch.setattr(
        SharedCore, "keeps_up", lambda core, peer: peer not in lagging and keeps_up(core, peer)
    )
    site.settings(rebalance=True)
    site.until(lambda: site.state.running())
    slow, other = site.state.running().steps
    site.until(lambda: slow.add in site.members_of(slow.shard))
    lagging.remove(other.add)
    disk = site.cluster.members[slow.add].disk
    monkeypatch.setattr(type(disk), "take_slowest_us", lambda one, now_us: 400_000 * (one is disk))
    site.wait(1.6)
    assert other.add not in site.members_of(other.shard)
    site.until(lambda: site.state.running().steps == (slow,), 5)
    lagging.clear()
    site.until(lambda: not site.state.running(), 5)


@pytest.mark.slow
def test_a_new_leader_of_the_record_learns_of_a_hanging_disk_before_it_plans():
    """Node 3 comes to lead everything, so its own report covers all shards."""
    site = Site(size=5, shards=4)
    site.settings(split=False, rebalance=False)
    site.join(4)
    site.join(5)
    site.wait(1)
    site.operate("move", 0, 5, source=2)
    site.insist("drain", "n2")
    site.wait(2)
    site.cluster.held = {5}
    site.wait(12)
    # Node 1 hands the record over before it has made a plan.
    site.cluster.members[1].rebalancer.proposing = True
    site.command("decommission", "n1")
    site.until(lambda: site.state.node(1).state == "removed", 20)


@pytest.mark.parametrize(
    ("shards", "kept"), [(1, "a replica of shard 0"), (2, "replicas of 2 shards")]
)
def test_a_refused_removal_does_not_count_the_record_as_a_shard(shards, kept):
    with pytest.raises(Refused, match=f"n3 keeps the cluster's record and {kept};"):
        Site(shards=shards).command("remove", "n3")


def test_a_refusal_counts_a_single_remaining_node_in_the_singular():
    site = Site(2, (1, 2))
    with pytest.raises(Refused, match="without n2 there is 1 node for"):
        site.command("decommission", "n2")


def test_the_record_follows_a_lower_factor_even_while_rebalance_is_off():
    """docs/how-to/change-a-cluster.md states this limit."""
    site = Site(size=3, shards=1)
    site.settings(rebalance=False, replication_factor=1)
    site.until(lambda: len(site.members_of(0xFFFF)) == 1, 10)
    assert len(site.members_of(0)) == 3
