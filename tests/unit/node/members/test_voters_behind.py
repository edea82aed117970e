"""The checks of a rolling restart count only the voters that have caught up."""

import msgspec
import pytest

from quoit.cli.status import sentence
from quoit.gateways.admin.health import leaderless, losses, readiness
from quoit.node.services.announcements import Announcements, Leading
from quoit.storage.memory import MemoryEngine
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.letters import letters, sealed

ALL_WELL = {(True, True, True)}
WAIT = {(False, False, False)}


def answers(cluster, stopping):
    """What the nodes answer: `stopping` may stop, the cluster is healthy, and it can lose a node."""
    found = set()
    for member in cluster.members.values():
        status = member.status()
        assert not leaderless(status) and not losses(status), "the cluster accepts writes"
        assert all(readiness(status, False).values())
        healthy, text = sentence(msgspec.to_builtins(status))
        found.add((not losses(status, stopping), healthy, "you can lose 1 more node" in text))
    return found


def return_late():
    """A voter is back, and its snapshot cannot end while it is in `cluster.still`."""
    cluster = Cluster(flush_log_bytes=1000, log_tail_entries=0, log_tail_bytes=100)
    away = cluster.follower()
    cluster.stop(away)
    client = Client(cluster, cluster.leader())
    for number in range(30):
        client.ask("SET", f"k{number}", b"v" * 100)
        cluster.pass_ms(10)
    cluster.still = {away}
    cluster.start(away)
    cluster.pass_ms(200)
    assert cluster.nodes[away].replicas[0].core.incomplete
    return cluster, away


@pytest.mark.slow
def test_no_node_may_stop_until_a_returned_voter_has_its_snapshot():
    cluster, away = return_late()
    leader = cluster.leader()
    for _ in range(7):  # Voters that answer get no regular announcements after five seconds.
        assert answers(cluster, leader) == WAIT
        cluster.pass_s(1)
    status = cluster.members[leader].status()
    assert f"Still catching up: n{away}." in sentence(msgspec.to_builtins(status))[1]
    assert f"(still catching up: n{away})" in losses(status, leader)[0]
    assert not losses(status, away), "the voter that is behind may stop"
    cluster.still = set()
    cluster.pass_s(1)
    assert answers(cluster, leader) == ALL_WELL


def test_a_new_leader_does_not_count_a_voter_that_was_behind():
    cluster, _ = return_late()
    leader = cluster.move_leader()
    assert answers(cluster, leader) == WAIT


def test_a_change_of_the_leader_does_not_change_the_answers():
    cluster = Cluster()
    cluster.held = {cluster.followers()[-1]}
    leader = cluster.move_leader()
    for _ in range(5):
        assert answers(cluster, leader) == ALL_WELL
        cluster.pass_ms(50)


@pytest.mark.slow
def test_a_busy_follower_counts_and_causes_no_announcements_but_a_stuck_one_does_not_count():
    cluster = Cluster()
    cluster.pass_s(6)
    leader, busy = cluster.leader(), cluster.follower()
    core, client = cluster.nodes[leader].replicas[0].core, Client(cluster, leader)
    heard = []

    def edit(source, target, frame):
        heard.extend(one for one in letters(frame) if isinstance(one, Leading))
        return frame

    cluster.edit = edit
    cluster.held = {busy}
    for writes in (70, 3, 3, 3, 3, 3, 3, 3, 3, 3):
        for _ in range(writes):
            client.ask("INCR", "n")
        cluster.pass_ms(300, 50)
        assert core.reached(busy) < core.commit_index
        assert answers(cluster, leader) == ALL_WELL
        cluster.persist(busy)
    assert not heard
    client.ask("INCR", "n")
    cluster.pass_s(3)
    assert answers(cluster, leader) == WAIT
    heard.clear()
    cluster.pass_s(1)
    assert not heard, "only a change is announced"


def test_all_voters_count_under_a_leader_of_an_older_release():
    cluster, away = return_late()
    leader = cluster.leader()
    (other,) = set(cluster.followers()) - {away}
    member = cluster.members[other]
    assert losses(member.status(), leader)
    older = msgspec.structs.astuple(member.announcements.known[0])[:7]
    member.node.on_frame(leader, sealed(Announcements, older))
    assert not losses(member.status(), leader)


@pytest.mark.slow
def test_a_voter_that_catches_up_names_its_leader_although_that_does_not_call_it_behind():
    """The oldest releases name no voters, and a newer leader's news may wait behind large values."""
    cluster, away = return_late()
    leader = cluster.move_leader()
    member = cluster.members[away]
    cluster.members[leader].announcements.behind_in = lambda shard: ()
    cluster.pass_s(5)
    core = member.node.replicas[0].core
    assert not member.announcements.behind_in(0) and core.term_at(core.commit_index) < core.term
    assert member.status().shards[0].leader == leader


def test_a_refusal_says_that_a_voter_is_behind_because_it_is_silent():
    cluster, away = return_late()
    status = cluster.members[cluster.leader()].status()
    next(one for one in status.peers if one.id == away).state = "unreachable"
    assert f"n{away}, which does not answer" in losses(status, status.node_id)[0]


def test_only_the_ends_of_a_broken_link_see_it_in_their_own_status():
    """run-a-cluster.md states this limit."""
    cluster = Cluster()
    leader, ends = cluster.leader(), cluster.followers()
    cluster.disconnect(*ends)
    cluster.pass_s(1)
    assert answers(cluster, leader) == ALL_WELL | WAIT
    assert all(losses(cluster.members[end].status(), leader) for end in ends)


def test_even_the_ends_of_a_stalled_link_let_the_leader_stop():
    """run-a-cluster.md states this limit."""
    cluster = Cluster()
    leader, (one, other) = cluster.leader(), cluster.followers()
    cluster.slow |= {(one, other), (other, one)}
    cluster.pass_s(6)
    assert answers(cluster, leader) == ALL_WELL | {(True, False, False)}, (
        "only `quoit status` warns"
    )
    cluster.stop(leader)
    cluster.pass_s(2)
    assert all(leaderless(member.status()) for member in cluster.members.values())


@pytest.mark.slow
def test_the_summary_does_not_call_a_lasting_stall_recent():
    cluster = Cluster()
    one, other = cluster.followers()
    cluster.slow |= {(one, other), (other, one)}
    cluster.pass_s(10)
    _, text = sentence(msgspec.to_builtins(cluster.members[one].status()))
    assert text.endswith(f"This node does not hear n{other}.")


def test_a_hanging_disk_counts_only_in_shards_with_writes():
    """run-a-cluster.md states this limit."""
    cluster = Cluster(shards=2)
    hanging = next(number for number, node in cluster.nodes.items() if not node.serving)
    asked = cluster.leader()
    cluster.held.add(hanging)
    assert Client(cluster, asked).ask("SET", "a", "1") == b"+OK\r\n"
    cluster.pass_s(5)
    assert list(losses(cluster.members[asked].status(), asked)) == [1]


def are_ready(cluster, numbers):
    return [all(readiness(cluster.members[one].status(), False).values()) for one in numbers]


@pytest.mark.slow
@pytest.mark.only("paxos")
@pytest.mark.parametrize("fault", ["frozen", "rebuilt"])
def test_with_write_all_nodes_that_read_stay_ready_while_the_former_leader_is_behind(fault):
    cluster = Cluster(quorum="all", flush_log_bytes=1000, log_tail_entries=0, log_tail_bytes=100)
    former, others = cluster.leader(), cluster.followers()
    for _ in range(30):
        Client(cluster, former).ask("SET", "k", b"v" * 100)
        cluster.pass_ms(10)
    cluster.pass_ms(200)
    if fault == "frozen":
        cluster.slow = {link for one in others for link in ((one, former), (former, one))}
    else:
        cluster.stop(former)
        cluster.engines[former] = MemoryEngine(crashable=True)
        cluster.still = {former}
        cluster.start(former)
    for _ in range(7):
        cluster.pass_s(1)
        assert all(Client(cluster, one).ask("STRLEN", "k") == b":100\r\n" for one in others)
        assert all(are_ready(cluster, others))
    for one in others:
        assert f"still catching up: n{former}" in losses(cluster.members[one].status())[0]
    cluster.still = set()
    cluster.release()
    cluster.pass_s(2)
    assert all(are_ready(cluster, cluster.nodes))
    assert not any(losses(member.status()) for member in cluster.members.values())


@pytest.mark.slow
@pytest.mark.only("paxos")
def test_with_write_all_nodes_are_not_ready_if_a_frozen_leader_has_left_a_write_open():
    cluster = Cluster(quorum="all")
    former, others = cluster.leader(), cluster.followers()
    cluster.slow = {(one, former) for one in others}
    Client(cluster, former).ask("SET", "k", "v")
    cluster.slow |= {(former, one) for one in others}
    cluster.pass_s(6)
    assert not any(are_ready(cluster, others))
    assert all(leaderless(cluster.members[one].status()) for one in others)


@pytest.mark.slow
def test_a_voter_of_a_quiet_shard_counts_although_it_restarted_at_the_end_of_its_snapshot():
    cluster = Cluster(flush_log_bytes=1000, log_tail_entries=0)
    leader, rebuilt = cluster.leader(), cluster.follower()
    for number in range(30):
        Client(cluster, leader).ask("SET", f"k{number}", b"v" * 100)
    cluster.stop(rebuilt)
    cluster.engines[rebuilt] = MemoryEngine(crashable=True)
    cluster.still = {rebuilt}
    cluster.start(rebuilt)
    cluster.pass_ms(300)
    assert cluster.members[rebuilt].incoming.incoming[0].whole
    cluster.stop(rebuilt)
    cluster.still = set()
    cluster.start(rebuilt)
    cluster.pass_s(3)
    assert answers(cluster, leader) == ALL_WELL


@pytest.mark.slow
def test_a_late_announcement_does_not_tell_a_silent_leader_who_is_behind():
    cluster = Cluster(shared_beat_shards_min=1)
    former = cluster.leader()
    leader = cluster.move_leader()
    cluster.pass_s(2)
    assert cluster.nodes[leader].replicas[0].core.silent is not None
    announcements = cluster.members[leader].announcements
    # A former leader that has left the shard can be cut off for long without counting as behind.
    late = msgspec.structs.replace(announcements.known[0], behind=tuple(cluster.followers()))
    announcements.received(former, msgspec.msgpack.encode(late), cluster.clock.us)
    cluster.pass_s(1)
    assert answers(cluster, leader) == ALL_WELL
