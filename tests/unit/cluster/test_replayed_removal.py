"""A node that catches up finds old versions of the record in the log, such as its own removal."""

import pytest
from msgspec import to_builtins
from msgspec.structs import replace

from quoit.base import limits
from quoit.base.slots import META_SHARD
from quoit.cli import join
from quoit.cli.config import ServeConfig
from quoit.cluster.changes import ChangeUser, DeleteUsers, NodeSeen, SetNode, SetSettings, SetState
from quoit.cluster.command import RECORD_KEY, record_in
from quoit.cluster.state import DEAD, DECOMMISSIONING, LIVE, REMOVED, decode_cluster
from quoit.data.users import User
from quoit.runtime.disk import RealDisk
from quoit.runtime.nodes_file import view_of, write_view
from quoit.runtime.record_file import write_record
from quoit.wire.handshake import PROTOCOL
from tests.known_limits import beyond, limit
from tests.unit.node.damage.test_wrong_record import Remembering

pytestmark = pytest.mark.slow
_NOT_DEAD = limit("without users, only a dead node gets the record first")


@pytest.fixture(autouse=True)
def small_messages(monkeypatch):
    """A change and its undoing arrive in different messages, as they do if the log is long."""
    monkeypatch.setattr(limits, "APPEND_BYTES_MAX", 100)
    monkeypatch.setattr(limits, "FRAME_BYTES_SOFT", 500)


def stop(cluster, node):
    cluster.records[node] = cluster.members[node].cluster.state
    cluster.stop(node)


def cut_off(cluster, node):
    for other in sorted(cluster.nodes.keys() - {node}):
        cluster.disconnect(node, other)


def replicated(cluster, node):
    """The record as the node's replica has it."""
    return decode_cluster(record_in(cluster.members[node].disk.engine.get(RECORD_KEY)))


def apply(cluster, *changes):
    outcomes = []
    for change in changes:
        cluster.members[cluster.leader(META_SHARD)].cluster.propose(change, outcomes.append)
        cluster.pass_ms(50)
    assert outcomes == [""] * len(changes)


def take_back(consensus):
    """A cluster, the leader of its record, and a stopped node that was removed and taken back."""
    cluster = Remembering(3, consensus=consensus)
    cluster.pass_s(2)
    leader, node = cluster.leader(META_SHARD), cluster.follower(META_SHARD)
    stop(cluster, node)
    apply(cluster, *(SetState(node, state) for state in (DEAD, REMOVED, DEAD)))
    return cluster, leader, node


def catch_up(cluster, leader, node):
    """Start or reconnect the node, and yield its record after each of the leader's frames."""
    cluster.slow = {(leader, node)}
    if node in cluster.nodes:
        cluster.connect(leader, node)
    else:
        cluster.start(node)
    yield from frame_by_frame(cluster, node)


def frame_by_frame(cluster, node):
    """Deliver the frames that wait for the node, and yield its record after each."""
    for _ in range(300):
        if cluster.waiting:
            source, _, frame = cluster.waiting.pop(0)
            cluster.nodes[node].on_frame(source, frame)
        cluster.pass_ms(10)
        yield cluster.members[node].cluster


@pytest.mark.parametrize("consensus", ["raft", "paxos"])
def test_a_node_that_is_taken_back_does_not_stop_while_it_catches_up(consensus):
    cluster, leader, node = take_back(consensus)
    assert not any(record.removed for record in catch_up(cluster, leader, node))
    assert cluster.members[node].cluster.state.node(node).state == LIVE


@pytest.mark.parametrize("consensus", ["raft", "paxos"])
@limit("a peer that has only its file does not send it first")
def test_it_does_not_stop_if_its_only_peer_has_restarted(consensus):
    cluster, leader, node = take_back(consensus)
    for other in list(cluster.nodes):
        stop(cluster, other)
    cluster.start(leader)
    assert not any(record.removed for record in catch_up(cluster, leader, node))


@pytest.mark.parametrize("consensus", ["raft", "paxos"])
@_NOT_DEAD
def test_it_does_not_stop_early_if_it_is_being_decommissioned(consensus):
    cluster, leader, node = take_back(consensus)
    apply(cluster, SetState(node, DECOMMISSIONING))
    newest = cluster.members[leader].cluster.state.version
    for record in catch_up(cluster, leader, node):
        assert not record.removed or record.state.version > newest


@pytest.mark.parametrize("leave", [stop, cut_off])
@_NOT_DEAD
def test_a_node_does_not_apply_a_setting_that_was_undone_while_it_was_away(leave):
    cluster = Remembering(3, consensus="raft", sealed=PROTOCOL)
    cluster.pass_s(3)
    leader, node = cluster.leader(META_SHARD), cluster.follower(META_SHARD)
    settings = cluster.members[leader].cluster.state.settings
    on, off = (SetSettings(replace(settings, plain=plain)) for plain in (True, False))
    apply(cluster, off)
    leave(cluster, node)
    apply(cluster, on, *(SetNode(leader, zone, None) for zone in "abcdef"), off)
    assert not any(record.state.settings.plain for record in catch_up(cluster, leader, node))


@pytest.mark.parametrize("both_ways", [True, False])
@_NOT_DEAD
def test_a_node_does_not_apply_a_setting_that_was_undone_while_its_link_was_broken(both_ways):
    cluster = Remembering(3, consensus="raft", sealed=PROTOCOL)
    cluster.pass_s(3)
    leader, node = cluster.leader(META_SHARD), cluster.follower(META_SHARD)
    settings = cluster.members[leader].cluster.state.settings
    on, off = (SetSettings(replace(settings, plain=plain)) for plain in (True, False))
    apply(cluster, off)
    links = [(leader, node), (node, leader)] if both_ways else [(leader, node)]
    for source, target in links:
        cluster.nodes[source].on_peer(target, False)
    apply(cluster, on, *(SetNode(leader, zone, None) for zone in "abcdef"), off)
    cluster.slow = {(leader, node)}
    for source, target in links:
        cluster.nodes[source].on_peer(target, True)
    assert not any(record.state.settings.plain for record in frame_by_frame(cluster, node))


@pytest.mark.parametrize(
    "names", [("app", "other"), beyond("a node without users sends no copy first", ("app",))]
)
def test_a_node_without_a_link_to_the_leader_learns_of_a_deleted_user_from_a_peer(names):
    cluster = Remembering(3, sealed=PROTOCOL)
    cluster.pass_s(3)
    node, peer = cluster.followers(META_SHARD)
    apply(cluster, *(ChangeUser(name, ("on",), User()) for name in names))
    cut_off(cluster, node)
    apply(cluster, DeleteUsers(("app",)))
    cluster.connect(node, peer)
    cluster.pass_s(5)
    assert "app" not in cluster.members[node].users.all


def test_a_dead_node_still_expects_the_users_if_it_meets_only_a_peer_that_is_cut_off():
    cluster, leader, node = take_back("raft")
    (other,) = cluster.nodes.keys() - {leader}
    cluster.disconnect(leader, other)
    cluster.start(node)
    cluster.disconnect(leader, node)
    cluster.pass_ms(20)
    assert cluster.members[node].users.expects_news


@pytest.mark.parametrize(
    "state",
    [
        DEAD,
        pytest.param(
            DECOMMISSIONING,
            marks=pytest.mark.xfail(strict=True, reason="a starting node believes its own replica"),
        ),
    ],
)
def test_it_does_not_stop_if_it_restarts_while_its_replica_has_the_removal(state):
    cluster, leader, node = take_back("raft")
    if state != DEAD:
        apply(cluster, SetState(node, state))
    steps = catch_up(cluster, leader, node)
    assert any(replicated(cluster, node).node(node).state == REMOVED for _ in steps)
    stop(cluster, node)
    cluster.start(node)
    cut_off(cluster, node)
    cluster.pass_ms(50)
    assert not cluster.members[node].cluster.removed


def test_a_node_learns_of_a_removal_that_was_not_undone():
    cluster, leader, node = take_back("raft")
    apply(cluster, SetState(node, REMOVED))
    assert any(record.removed for record in catch_up(cluster, leader, node))


def test_a_returning_node_does_not_wait_for_the_next_announcement():
    cluster = Remembering(3)
    cluster.pass_s(2)
    leader, node = cluster.leader(META_SHARD), cluster.follower(META_SHARD)
    stop(cluster, node)
    apply(cluster, SetNode(leader, "a", None))
    cluster.pass_s(2)
    cluster.members[leader].cluster.announce_us += 10_000_000
    cluster.start(node)
    cluster.pass_ms(500)
    assert cluster.members[node].cluster.state == cluster.members[leader].cluster.state


def test_a_node_that_starts_alone_takes_what_its_replica_has_and_its_file_lacks():
    cluster = Remembering(3)
    cluster.pass_s(2)
    node = cluster.leader(META_SHARD)
    cluster.records[node] = cluster.members[node].cluster.state
    apply(cluster, SetNode(node, "a", None))
    cluster.stop(node)
    cluster.start(node)
    cut_off(cluster, node)
    cluster.pass_ms(50)
    assert cluster.members[node].cluster.state.node(node).zone == "a"


@pytest.mark.parametrize("consensus", ["raft", "paxos"])
def test_a_single_node_does_not_revive_a_user_while_it_waits_for_its_first_log_write(consensus):
    cluster = Remembering(1, consensus=consensus, sealed=PROTOCOL)
    cluster.pass_s(3)
    apply(cluster, ChangeUser("app", ("on",), User()))
    cluster.records[1] = cluster.members[1].cluster.state
    apply(cluster, DeleteUsers(("app",)))
    cluster.stop(1)
    cluster.held.add(1)
    cluster.start(1)
    cluster.pass_ms(50)
    assert not cluster.members[1].users.all


@pytest.mark.parametrize(
    "is_saved", [True, beyond("a node that still has the removal waits for a leader", False)]
)
def test_a_node_that_is_taken_back_is_accepted_by_the_only_survivor_of_a_power_cut(is_saved):
    cluster, leader, node = take_back("raft")
    apply(cluster, SetState(node, REMOVED))
    before = cluster.members[leader].cluster.state
    apply(cluster, SetState(node, DEAD))
    cluster.records[leader] = cluster.members[leader].cluster.state if is_saved else before
    for other in list(cluster.nodes):
        cluster.power_off(other)
    cluster.start(leader)
    cluster.pass_s(3)
    assert not cluster.members[leader].cluster.refuses(node)


def test_a_node_that_stops_at_its_old_removal_starts_again_at_its_new_address(
    tmp_path, monkeypatch
):
    cluster, leader, node = take_back("raft")
    moved = replace(cluster.members[leader].cluster.state.node(node), peer_port=9, moves=1)
    apply(cluster, SetState(node, DECOMMISSIONING), NodeSeen(moved))
    entry = {"record": to_builtins(cluster.members[leader].cluster.state.node(node))}
    stopped = next(one.state for one in catch_up(cluster, leader, node) if one.removed)
    assert stopped.node(node).peer_port != moved.peer_port

    disk, config = RealDisk(str(tmp_path)), cluster.members[node].config
    nodes = [replace(one, peer_port=9) if one.id == node else one for one in config.nodes]
    write_view(disk, view_of(config, nodes))
    write_record(disk, stopped)
    monkeypatch.setattr(join, "ask", lambda admin, path: entry)
    join.joined(ServeConfig(data_dir=str(tmp_path), join="there:1"))
    assert not join.is_shut_out(str(tmp_path), [])
