"""How far the level rises. tests/upgrade has the tests with several releases."""

import pytest

from quoit.base.slots import META_SHARD
from quoit.cluster.changes import Join, SetState
from quoit.cluster.state import DEAD, REMOVED, NodeRecord
from quoit.gateways.admin.health import readiness
from quoit.node.config import PeerAddress
from quoit.wire.handshake import PROTOCOL
from tests.unit.cluster.site import Site
from tests.unit.node import harness
from tests.unit.node.harness import Cluster


def test_directories_that_an_earlier_release_sealed_wait_for_the_next_protocol():
    cluster = Cluster(meta_shard=True, sealed=PROTOCOL - 1, upgraded_us=0)
    cluster.pass_s(3)
    for member in cluster.members.values():
        assert member.cluster.state.level == member.levels.wanted == PROTOCOL - 1


@pytest.mark.slow
def test_no_disk_is_blamed_if_the_leader_cannot_reach_a_node():
    cluster = Cluster(meta_shard=True, sealed=PROTOCOL - 1, upgraded_us=0, way_back_us=5_000_000)
    cluster.pass_s(2)
    assert cluster.leader(META_SHARD) == 1
    cluster.disconnect(1, 3)
    cluster.pass_s(18)
    first, second = cluster.members[1], cluster.members[2]
    assert first.status().upgrade.held_by == {"n3": "does not answer"}
    assert second.status().upgrade.held_by == {
        "n1": "leads the cluster's record, but may not reach all nodes"
    }
    cluster.connect(1, 3)
    cluster.pass_s(3)
    assert second.levels.wanted == PROTOCOL


@pytest.mark.slow
def test_the_status_names_each_of_two_namesakes_that_hold_up_an_upgrade(monkeypatch):
    monkeypatch.setattr(
        harness, "PeerAddress", lambda id, name: PeerAddress(id, "db" if id > 3 else name)
    )
    cluster = Cluster(5, meta_shard=True, sealed=PROTOCOL - 1, upgraded_us=0)
    cluster.pass_s(1)
    cluster.stop(4)
    cluster.stop(5)
    cluster.settings["hold_level"] = True
    cluster.start(4)
    cluster.pass_s(1)
    assert cluster.members[1].status().upgrade.held_by == {
        "db (node 4)": "holds the level (hold_level)",
        "db (node 5)": "does not answer",
    }


def change(cluster, what):
    outcomes = []
    cluster.members[1].cluster.propose(what, outcomes.append)
    cluster.pass_s(1)
    assert outcomes == [""]


@pytest.fixture
def with_holder():
    """The day is over, but node 3 holds the level."""
    cluster = Cluster(
        4, absent=(3, 4), founders=(1, 2, 3), meta_shard=True, sealed=PROTOCOL - 1, way_back_us=0
    )
    cluster.settings["hold_level"] = True
    cluster.start(3)
    cluster.pass_s(2)
    return cluster


@pytest.fixture
def without_holder(with_holder):
    """Node 3 has lost its disk, and is removed as by `auto_join`."""
    cluster = with_holder
    cluster.stop(3)
    change(cluster, SetState(3, DEAD))
    change(cluster, SetState(3, REMOVED))
    return cluster


@pytest.mark.slow
def test_a_machine_holds_the_level_while_it_replaces_its_lost_disk(without_holder):
    cluster, first = without_holder, without_holder.members[1]
    old = first.cluster.state.node(3)
    change(cluster, Join(NodeRecord(id=4, name="n4", host=old.host, peer_port=old.peer_port)))
    cluster.pass_s(32)
    cluster.start(4)
    cluster.pass_s(2)
    assert first.levels.wanted == PROTOCOL - 1
    assert first.status().upgrade.held_by == {"n4": "holds the level (hold_level)"}


@pytest.mark.slow
def test_the_level_rises_if_a_removed_node_has_no_successor(without_holder):
    change(without_holder, Join(NodeRecord(id=4, name="n4", peer_port=4)))
    without_holder.pass_s(32)
    assert without_holder.members[1].levels.wanted == PROTOCOL


@pytest.mark.slow
def test_a_replaced_holder_counts_although_the_leader_still_has_its_connection(with_holder):
    """The node that lets the successor join checks only its own connection."""
    cluster = with_holder
    assert cluster.leader(META_SHARD) == 1
    cluster.cut |= {(1, 3), (3, 1)}
    cluster.disconnect(2, 3)
    cluster.pass_s(2)
    change(cluster, SetState(3, DEAD))
    change(cluster, SetState(3, REMOVED))
    assert cluster.members[2].levels.wanted == PROTOCOL - 1


@pytest.mark.slow
def test_a_replaced_holder_counts_although_the_other_nodes_restart(without_holder):
    cluster = without_holder
    cluster.settings["hold_level"] = False
    for number in (1, 2):
        cluster.stop(number)
        cluster.start(number)
    cluster.pass_s(5)
    assert cluster.members[2].levels.wanted == PROTOCOL - 1
    cluster.pass_s(27)
    assert cluster.members[2].levels.wanted == PROTOCOL


@pytest.mark.slow
def test_the_wait_for_a_successor_needs_no_right_clock_and_blames_nobody(without_holder):
    cluster = without_holder
    cluster.settings["hold_level"] = False
    cluster.clock.wall_shift_ms = 3_600_000
    for number in (2, 1):
        cluster.stop(number)
        cluster.start(number)
        cluster.pass_s(25)
        for member in cluster.members.values():
            assert member.levels.wanted == PROTOCOL - 1
            assert member.status().upgrade.held_by == {}


def newcomer(sealed):
    """A cluster at the newest level, and a node that has just joined it and has heard nothing yet."""
    site = Site(sealed=PROTOCOL, way_back_us=0)
    site.until(lambda: site.state.level == PROTOCOL)
    site.cluster.settings["sealed"] = sealed
    site.join(4)
    return site, site.cluster.members[4]


def test_a_new_node_uses_the_level_as_soon_as_it_has_the_record(monkeypatch):
    """It looks ready by then, so its clients count on `CLIENT ONCE`."""
    site, new = newcomer(PROTOCOL)
    assert new.commands.level < PROTOCOL
    monkeypatch.setattr(new.levels, "tick", lambda now_us: None)
    site.until(lambda: new.cluster.state.nodes)
    assert new.commands.level == PROTOCOL


def test_a_new_node_uses_the_level_as_soon_as_it_is_sealed():
    site, new = newcomer(PROTOCOL - 1)
    site.until(lambda: new.cluster.state.nodes)
    assert (new.commands.level, new.levels.wanted) == (PROTOCOL - 1, PROTOCOL)
    new.levels.was_sealed(PROTOCOL)
    assert new.commands.level == PROTOCOL


def test_a_new_node_has_the_level_by_the_time_it_is_ready(monkeypatch):
    """The leaders announce themselves as soon as it connects, but it is taken in only at a later check."""
    site, new = newcomer(PROTOCOL)
    on_frame, levels = new.node.on_frame, set()

    def look_after_each_frame(peer, payload):
        on_frame(peer, payload)
        if all(readiness(new.status(), False).values()):
            levels.add(new.commands.level)

    monkeypatch.setattr(new.node, "on_frame", look_after_each_frame)
    site.wait(1)
    assert levels == {PROTOCOL}
    assert new.cluster.is_heard
