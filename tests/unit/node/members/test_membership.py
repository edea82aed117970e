"""Members come and go while clients write: operations, the beginning and the end of replicas."""

import pytest

from quoit.base import limits
from quoit.base.errors import BadRequest, NotLeader
from quoit.base.limits import SLOTS
from quoit.cluster.membership import Request
from quoit.cluster.messages import UNCOMMITTED
from quoit.node.services.announcements import Announcements, Leading
from quoit.node.services.snapshot_sending import SnapshotChunk
from quoit.quorum.members import Members
from quoit.shard.state import decode_state, state_key
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.letters import rewrite, sealed

OK = b"+OK\r\n"


@pytest.fixture
def cluster():
    """Nodes 1 to 3 keep the shard; 4 and 5 hold nothing."""
    return Cluster(5, founders=(1, 2, 3))


def leading(term, index, members):
    """An announcement by the leader of shard 0."""
    return Leading(0, term, index, members, 0, SLOTS - 1, 0)


def begin(cluster, kind, node, source=0, shard=0):
    request = Request(kind=kind, shard=shard, node=node, source=source)
    return cluster.members[cluster.leader(shard)].membership.begin(request)


def finish(cluster, operation, state="done"):
    for _ in range(300):
        if operation.state != "running":
            break
        cluster.pass_ms(10)
    assert (operation.state, operation.reason if state == "done" else "") == (state, "")
    cluster.pass_ms(300)


def move(cluster, source, node, shard=0):
    """As the command line does: ask again where the leader is now."""
    operation = begin(cluster, "move", node, source, shard)
    for _ in range(3):
        for _ in range(300):
            if operation.state != "running":
                break
            cluster.pass_ms(10)
        if operation.state == "done":
            break
        assert operation.state == "handed-over"
        cluster.pass_ms(100)
        assert cluster.leader(shard) == operation.next
        operation = begin(cluster, "move", node, source, shard)
    assert operation.state == "done"
    cluster.pass_ms(300)


def voters(cluster, shard=0):
    members = cluster.members.items()
    return {number: one.announcements.members_of(shard).voters for number, one in members}


def value(cluster, number, key):
    """What the replica on the node holds, or None."""
    client = Client(cluster, number)
    return client.ask("GET", key)


def test_nodes_that_are_no_founders_do_not_change_the_placement(cluster):
    assert cluster.nodes[4].replicas == {}
    assert (
        voters(cluster) == dict.fromkeys(range(1, 6), (1, 2, 3))
        or len({tuple(sorted(found)) for found in voters(cluster).values()}) == 1
    )
    assert Client(cluster, 5).ask("SET", "a", "1") == OK


def test_a_replica_is_added_and_gets_everything(cluster):
    client = Client(cluster, 1)
    for number in range(50):
        assert client.ask("SET", f"k{number}", str(number)) == OK
    operation = begin(cluster, "add-replica", 4)
    assert operation.steps == [("learn", 4), ("vote", 4)]
    finish(cluster, operation)
    replica = cluster.nodes[4].replicas[0]
    assert 4 in replica.core.members.voters
    leader = cluster.nodes[cluster.leader()].replicas[0]
    assert replica.state.applied_index == leader.state.applied_index
    assert replica.state.counts == leader.state.counts
    assert all(4 in found for found in voters(cluster).values())


def test_a_replica_is_added_from_a_snapshot(cluster):
    client = Client(cluster, 1)
    for number in range(50):
        client.ask("SET", f"k{number}", str(number))
    leader = cluster.nodes[cluster.leader()].replicas[0]
    leader.core.compact(leader.state.applied_index - 3)
    finish(cluster, begin(cluster, "add-replica", 4))
    replica = cluster.nodes[4].replicas[0]
    assert replica.state.counts == leader.state.counts
    assert replica.state.members == leader.state.members
    assert cluster.nodes[4].counters["snapshots_installed"] == 1


@pytest.mark.only("paxos")
def test_a_learner_gets_its_snapshot_from_a_leader_that_learns_late_that_it_was_added(cluster):
    old = cluster.leader()
    new, slow = [number for number in (1, 2, 3) if number != old]
    core = cluster.nodes[new].replicas[0].core

    def hide_the_commit(source, target, frame):
        if source == old and cluster.nodes[old].replicas[0].core.members.learners:
            frame.core.clear()
        if target == slow and core.is_leader:
            frame.core[:] = [one for one in frame.core if not getattr(one[1], "entries", ())]
        return rewrite(frame, lambda one: None if isinstance(one, SnapshotChunk) else one)

    cluster.edit = hide_the_commit
    begin(cluster, "add-replica", 4)
    while 0 not in cluster.nodes[4].replicas:
        cluster.pass_ms(10)
    cluster.stop(old)
    cluster.nodes[slow].replicas[0].core.suspended = True
    while not core.is_leader:
        cluster.pass_ms(10)
    cluster.pass_ms(20)
    assert cluster.nodes[new].counters["snapshots_sent"] and not core.members.learners
    cluster.edit = None
    cluster.pass_s(4)
    assert cluster.nodes[4].replicas[0].state.applied_index == core.commit_index


def test_a_follower_is_removed_and_its_data_go(cluster):
    client = Client(cluster, 1)
    client.ask("SET", "a", "1")
    gone = next(one for one in (1, 2, 3) if one != cluster.leader())
    finish(cluster, begin(cluster, "remove-replica", gone))
    node = cluster.nodes[gone]
    assert 0 not in node.replicas
    left = list(cluster.engines[gone].scan(b"", b"\xff" * 9))
    assert [key for key, _ in left] == [state_key(0)]
    assert decode_state(left[0][1]).removed
    # Commands go on, from there too.
    client = Client(cluster, gone)
    assert client.ask("GET", "a") == b"$1\r\n1\r\n"
    assert client.ask("SET", "b", "2") == OK
    assert cluster.idle()


def silence(cluster, number):
    """The node dies, but its connections last."""
    cluster.slow |= {(number, other) for other in cluster.nodes}
    cluster.pass_ms(400)


def test_no_living_replica_is_given_up_while_another_one_is_dead(cluster):
    dead, alive = (one for one in (1, 2, 3) if one != cluster.leader())
    silence(cluster, dead)
    operation = begin(cluster, "remove-replica", alive)
    cluster.pass_ms(1000)
    assert operation.waits_for == "replies of most of the remaining replicas"
    assert Client(cluster, alive).ask("SET", "a", "1") == OK
    cluster.release()
    finish(cluster, operation)
    assert set(voters(cluster)[dead]) == {cluster.leader(), dead}


@pytest.mark.slow
def test_a_replica_that_is_away_for_a_moment_is_not_given_up_while_another_one_is_dead(cluster):
    dead, away = (one for one in (1, 2, 3) if one != cluster.leader())
    silence(cluster, dead)
    begin(cluster, "remove-replica", away)
    cluster.pass_ms(500)
    silence(cluster, away)
    cluster.release(*((away, other) for other in cluster.nodes))
    cluster.pass_ms(2000)
    assert Client(cluster, away).ask("SET", "a", "1") == OK


def test_an_operation_fails_if_the_remaining_replicas_stay_silent(cluster):
    dead, alive = (one for one in (1, 2, 3) if one != cluster.leader())
    silence(cluster, dead)
    operation = begin(cluster, "remove-replica", alive)
    operation.since_us -= 30_000_000
    cluster.pass_ms(10)
    assert (operation.state, operation.reason) == (
        "failed",
        "the remaining replicas would have no quorum",
    )


@pytest.mark.parametrize("is_idle", [False, True])
def test_no_healthy_replica_is_given_up_while_the_disk_of_another_one_hangs(is_idle):
    """Its node still answers. If the shard is idle, its replica does not even lack an entry."""
    cluster = Cluster(3, shards=2)
    hangs, healthy = cluster.followers()
    cluster.held = {hangs}
    client = Client(cluster, healthy)
    client.send("SET", "a" if is_idle else "b", "1")
    cluster.pass_ms(1500)
    operation = begin(cluster, "remove-replica", healthy)
    cluster.pass_ms(300)
    assert client.ask("SET", "b", "2") == OK
    assert operation.waits_for == f"node {hangs}, whose disk hangs"
    cluster.held = set()
    finish(cluster, operation)


def test_a_replica_is_given_up_although_the_disk_of_another_one_is_full(cluster):
    """That one still stores entries, and fewer replicas may be the way to get room."""
    full, other = (one for one in (1, 2, 3) if one != cluster.leader())
    cluster.disks[full].free_bytes = lambda: limits.DISK_RESERVE_BYTES - 1
    cluster.pass_ms(30)
    finish(cluster, begin(cluster, "remove-replica", other))


def test_no_healthy_replica_is_given_up_while_a_full_one_leaves_out_entries():
    cluster = Cluster(segment_bytes=1 << 18)
    client = Client(cluster, cluster.leader())
    full, healthy = cluster.followers()
    cluster.disks[full].full()
    cluster.pass_ms(50)
    for number in range(20):
        assert client.ask("SET", f"k{number}", "v" * 20_000) == OK
    operation = begin(cluster, "remove-replica", healthy)
    cluster.pass_ms(300)
    assert client.ask("SET", "k", "v") == OK
    assert operation.waits_for == f"node {full}, whose disk is full"
    cluster.disks[full].full(False)
    cluster.pass_s(3)
    finish(cluster, operation)


@pytest.mark.slow
def test_no_healthy_replica_is_given_up_while_a_nearly_full_one_leaves_out_a_large_write():
    cluster = Cluster()
    client = Client(cluster, cluster.leader())
    tight, healthy = cluster.followers()
    cluster.disks[tight].free_bytes = lambda: limits.DISK_RESERVE_BYTES + (1 << 20)
    cluster.pass_ms(50)
    assert client.ask("SET", "large", "v" * (3 << 20)) == OK
    cluster.pass_s(2)
    assert cluster.nodes[tight].disk.space.has_room
    operation = begin(cluster, "remove-replica", healthy)
    cluster.pass_s(3)
    assert client.ask("SET", "k", "v") == OK
    assert operation.waits_for == f"node {tight} to catch up"
    del cluster.disks[tight].free_bytes
    cluster.pass_s(3)
    finish(cluster, operation)


@pytest.mark.slow
def test_no_replica_becomes_a_voter_that_would_cost_the_majority(cluster):
    """Node 4 dies after it has caught up, and so does one of the three voters."""
    dead = next(one for one in (1, 2, 3) if one != cluster.leader())
    silence(cluster, dead)
    operation = begin(cluster, "add-replica", 4)
    for _ in range(100):
        leader = cluster.nodes[cluster.leader()].replicas[0]
        if operation.holds is not None and 4 in leader.core.members.learners:
            break
        cluster.pass_ms(10)
    silence(cluster, 4)
    operation.holds = leader.state.applied_index
    cluster.pass_ms(1000)
    assert 4 not in leader.core.members.voters
    assert Client(cluster, cluster.leader()).ask("SET", "a", "1") == OK


def test_a_learner_whose_disk_hangs_gets_no_vote_although_it_has_caught_up():
    cluster = Cluster(2, founders=(1,))
    operation = begin(cluster, "add-replica", 2)
    core = cluster.nodes[1].replicas[0].core
    while not core.reached(2):
        cluster.pass_ms(10)
    cluster.held = {2}
    client = Client(cluster, 1)
    assert client.ask("SET", "a", "1") == OK
    operation.queried_us += cluster.members[2].config.disk_hang_us
    cluster.pass_ms(1500)
    assert client.ask("SET", "a", "2") == OK
    assert operation.waits_for == "node 2, whose disk is full or hangs"
    cluster.held = set()
    finish(cluster, operation)


def test_a_learner_whose_disk_is_full_gets_no_vote_although_it_lacks_no_entry():
    cluster = Cluster(2, founders=(1,))
    operation = begin(cluster, "add-replica", 2)
    core = cluster.nodes[1].replicas[0].core
    while not core.reached(2):
        cluster.pass_ms(10)
    cluster.disks[2].free_bytes = lambda: limits.DISK_RESERVE_BYTES - 1
    operation.queried_us += 200_000
    cluster.pass_ms(600)
    assert core.reached(2) == core.commit_index
    assert operation.waits_for == "node 2, whose disk is full or hangs"


@pytest.mark.slow
def test_a_nearly_full_learner_gets_no_vote_while_it_leaves_out_a_large_write():
    """In a quiet shard it lacks so few entries that it seems to keep up."""
    cluster = Cluster(2, founders=(1,))
    client = Client(cluster, 1)
    cluster.disks[2].free_bytes = lambda: limits.DISK_RESERVE_BYTES + (1 << 20)
    cluster.still = {2}
    operation = begin(cluster, "add-replica", 2)
    cluster.pass_ms(500)
    assert client.ask("SET", "large", "v" * (3 << 20)) == OK
    cluster.still = set()
    cluster.pass_s(3)
    assert cluster.nodes[2].disk.space.has_room
    assert client.ask("SET", "k", "v") == OK
    assert operation.waits_for == "node 2 to catch up"
    del cluster.disks[2].free_bytes
    cluster.pass_s(3)
    finish(cluster, operation)


def test_a_silent_replica_is_removed(cluster):
    dead = next(one for one in (1, 2, 3) if one != cluster.leader())
    silence(cluster, dead)
    operation = begin(cluster, "remove-replica", dead)
    cluster.pass_ms(100)
    assert operation.state == "done"


@pytest.mark.slow
def test_a_leader_that_is_removed_hands_over_first(cluster):
    client = Client(cluster, 5)
    assert client.ask("SET", "a", "1") == OK
    old = cluster.leader()
    operation = begin(cluster, "remove-replica", old)
    finish(cluster, operation, "handed-over")
    assert cluster.leader() == operation.next != old
    finish(cluster, begin(cluster, "remove-replica", old))
    assert 0 not in cluster.nodes[old].replicas
    assert client.ask("GET", "a") == b"$1\r\n1\r\n"


def test_a_leader_that_is_removed_hands_over_to_a_replica_that_can_be_reached():
    cluster = Cluster(5, replication_factor=5)
    old = cluster.leader()
    members = cluster.nodes[old].replicas[0].core.members.voters
    away, heir = [node for node in members if node != old][:2]
    cluster.stop(away)
    operation = begin(cluster, "remove-replica", old)
    assert operation.steps == [("lead", heir), ("leave", old)]
    finish(cluster, operation, "handed-over")
    finish(cluster, begin(cluster, "remove-replica", old))
    assert cluster.leader() == heir


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["hangs", "silent"])
def test_the_leader_of_an_idle_shard_is_removed_although_its_first_heir_cannot_take_over(fault):
    cluster = Cluster(4, replication_factor=4, shards=2)
    old = cluster.leader()
    first = next(one for one in cluster.nodes[old].replicas[0].core.members.voters if one != old)
    if fault == "silent":
        silence(cluster, first)
    else:
        cluster.held = {first}
        Client(cluster, old).send("SET", "a", "of the other shard")
        cluster.pass_ms(1500)
        finish(cluster, begin(cluster, "remove-replica", old), "failed")
    finish(cluster, begin(cluster, "remove-replica", old), "handed-over")
    finish(cluster, begin(cluster, "remove-replica", old))


@pytest.mark.slow
def test_a_leader_that_is_removed_does_not_hand_over_to_a_full_node_that_would_hand_back():
    cluster = Cluster(3)
    while cluster.leader() != 1:
        cluster.move_leader()
    full, other = (one for one in cluster.nodes[1].replicas[0].core.members.voters if one != 1)
    cluster.disks[full].free_bytes = lambda: limits.DISK_RESERVE_BYTES - 1
    cluster.pass_ms(30)
    begin(cluster, "remove-replica", 1)
    cluster.pass_ms(1500)
    assert cluster.leader() == other


@pytest.mark.slow
def test_a_node_that_cannot_take_over_does_not_block_other_operations_for_ever():
    """Its disk hangs. The operator then wants to remove its replica."""
    cluster = Cluster(3)
    leader, hangs = cluster.leader(), cluster.follower()
    cluster.held = {hangs}
    client = Client(cluster, leader)
    for number in range(80):
        assert client.ask("SET", f"k{number}", "v") == OK
    operation = begin(cluster, "leader", hangs)
    for _ in range(320):
        cluster.clock.us += 90_000
        cluster.pass_ms(10)
    assert (operation.state, operation.reason) == ("failed", f"node {hangs} did not catch up")
    finish(cluster, begin(cluster, "remove-replica", hangs))


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["full", "hangs"])
def test_a_node_that_can_store_nothing_gets_no_replica_and_another_one_can_have_it(cluster, fault):
    if fault == "full":
        cluster.disks[4].free_bytes = lambda: limits.DISK_RESERVE_BYTES - 1
        cluster.pass_ms(30)
    cluster.held = {4} if fault == "hangs" else set()
    operation = begin(cluster, "add-replica", 4)
    for _ in range(200):
        cluster.clock.us += 190_000
        cluster.pass_ms(10)
    assert operation.state == "failed"
    assert operation.reason == "node 4 can store nothing: its disk is full or hangs"
    assert 4 not in cluster.nodes[cluster.leader()].replicas[0].core.members.voters
    finish(cluster, begin(cluster, "add-replica", 5))


@pytest.mark.slow
def test_a_disk_that_hangs_while_it_flushes_its_copy_does_not_block_other_operations(cluster):
    """A replica that waits for its snapshot writes nothing to the log."""
    cluster.still = {4}
    operation = begin(cluster, "add-replica", 4)
    cluster.pass_s(25)
    assert operation.state == "running"
    cluster.pass_s(10)
    assert operation.reason == "node 4 can store nothing: its disk is full or hangs"
    assert cluster.members[4].rebalancer.reports.load.sync_us > 30_000_000
    cluster.still = set()
    finish(cluster, begin(cluster, "add-replica", 4))


@pytest.mark.slow
def test_an_operation_ends_if_its_change_of_members_cannot_be_committed(cluster):
    """The leader stays, because a follower whose disk hangs still replies."""
    hangs, dead = (node for node in cluster.followers() if node <= 3)
    cluster.stop(dead)
    cluster.held = {hangs}
    operation = begin(cluster, "move", 4, dead)
    cluster.pass_s(25)
    assert operation.state == "running"
    cluster.pass_s(10)
    assert operation.state == "failed" and "may still take effect" in operation.reason
    cluster.held = set()
    cluster.pass_s(1)
    finish(cluster, begin(cluster, "move", 4, dead))


@pytest.mark.slow
@pytest.mark.parametrize("seconds", [20, 35])
def test_an_operation_waits_only_half_a_minute_for_a_split_that_is_not_committed(cluster, seconds):
    """No plan is made for any shard while it runs."""
    leader = cluster.leader(0)
    replica = cluster.nodes[leader].replicas[0]
    hangs, dead = (node for node in cluster.followers() if node <= 3)
    cluster.stop(dead)
    cluster.held = {hangs}
    cluster.members[leader].splitting.begin(0, SLOTS // 2, 1, replica.state.epoch)
    cluster.pass_s(1)
    operation = begin(cluster, "move", 4, dead)
    cluster.pass_s(seconds)
    assert replica.splitting
    assert operation.state == ("running" if seconds < 30 else "failed")
    if operation.state == "failed":
        assert "split or merge" in operation.reason and "take effect" not in operation.reason
        assert cluster.members[leader].rebalancer.reports.shard(replica).failure[1] == UNCOMMITTED
    cluster.held = set()
    finish(cluster, operation if seconds < 30 else begin(cluster, "move", 4, dead))


@pytest.mark.slow
def test_no_operation_counts_on_a_replica_whose_removal_may_still_take_effect(cluster):
    """A job that should leave two of three replicas would leave only one."""
    leader = cluster.leader(0)
    hangs, leaves = (node for node in cluster.followers() if node <= 3)
    cluster.held = {hangs}
    operation = begin(cluster, "remove-replica", leaves)
    core = cluster.nodes[leader].replicas[0].core
    cluster.pass_s(35)
    assert operation.state == "failed"
    second = begin(cluster, "remove-replica", hangs)
    cluster.held = set()
    cluster.pass_s(2)
    assert set(core.members.voters) == {leader, hangs}
    assert f"has removed node {leaves}'s replica" in second.reason


@pytest.mark.slow
def test_a_failed_removal_says_that_it_may_still_take_effect_with_paxos():
    cluster = Cluster(3, consensus="paxos")
    hangs, leaves = cluster.followers()
    cluster.held = {hangs}
    operation = begin(cluster, "remove-replica", leaves)
    cluster.pass_s(35)
    assert "may still take effect" in operation.reason


@pytest.mark.slow
@pytest.mark.parametrize("consensus", ["raft", "paxos"])
def test_a_handover_does_not_wait_for_ever_behind_an_open_change_of_members(consensus):
    """No plan is made for any shard while it runs."""
    cluster = Cluster(3, consensus=consensus)
    hangs, leaves = cluster.followers()
    cluster.held = {hangs}
    begin(cluster, "remove-replica", leaves)
    cluster.pass_s(31)
    operation = begin(cluster, "leader", leaves)
    cluster.pass_s(31)
    assert operation.state == "failed"


@pytest.mark.slow
def test_a_disk_that_hangs_before_it_has_its_whole_copy_does_not_block_other_operations(
    cluster, monkeypatch
):
    """A large snapshot pauses, so it never comes as far as its flush."""
    with monkeypatch.context() as patch:
        patch.setattr(type(cluster.engines[4]), "is_behind", True)
        operation = begin(cluster, "add-replica", 4)
        cluster.pass_s(25)
        assert operation.state == "running"
        cluster.pass_s(10)
        assert operation.reason == "node 4 can store nothing: its disk is full or hangs"
    cluster.pass_s(15)  # The leader repeats the first chunk.
    finish(cluster, begin(cluster, "add-replica", 4))


@pytest.mark.slow
@pytest.mark.parametrize("is_learner", [False, True])
def test_a_silent_node_whose_connections_last_does_not_block_other_operations(cluster, is_learner):
    operation = begin(cluster, "add-replica", 4)
    while is_learner and not operation.step:
        cluster.pass_ms(10)
    cluster.cut |= {(4, other) for other in cluster.nodes}
    cluster.pass_s(35)
    assert (operation.state, operation.reason) == ("failed", "node 4 does not answer")
    finish(cluster, begin(cluster, "add-replica", 5))


@pytest.mark.slow
def test_the_whole_shard_moves_to_other_nodes():
    cluster = Cluster(6, founders=(1, 2, 3))
    client = Client(cluster, 6)
    for number in range(30):
        assert client.ask("SET", f"k{number}", str(number)) == OK
    for source, node in ((1, 4), (2, 5), (3, 6)):
        move(cluster, source, node)
        assert client.ask("SET", f"m{node}", "1") == OK
    assert set(cluster.members[4].announcements.members_of(0).voters) == {4, 5, 6}
    for old in (1, 2, 3):
        assert cluster.nodes[old].replicas == {}
        cluster.stop(old)
    cluster.settle()
    for number in range(30):
        assert client.ask("GET", f"k{number}") == b"$%d\r\n%d\r\n" % (len(str(number)), number)
    assert client.ask("DBSIZE") == b":33\r\n"


@pytest.mark.slow
def test_writes_go_on_while_a_replica_moves(cluster):
    clients = [Client(cluster, number) for number in (1, 2, 3, 4, 5)]
    operation = begin(cluster, "move", 4, next(n for n in (1, 2, 3) if n != cluster.leader()))
    number = 0
    while operation.state == "running":
        for client in clients:
            client.send("INCR", "n")
            number += 1
        cluster.pass_ms(10)
        assert number < 5000
    cluster.pass_ms(500)
    assert operation.state == "done"
    assert clients[0].ask("GET", "n") == b"$%d\r\n%d\r\n" % (len(str(number)), number)
    assert cluster.idle()


@pytest.mark.slow
def test_members_survive_a_restart_of_every_node(cluster):
    finish(cluster, begin(cluster, "add-replica", 4))
    gone = next(one for one in (1, 2, 3) if one != cluster.leader())
    finish(cluster, begin(cluster, "remove-replica", gone))
    before = cluster.members[4].announcements.members_of(0)
    assert Client(cluster, 4).ask("SET", "a", "1") == OK
    for number in list(cluster.nodes):
        cluster.power_off(number)
    for number in range(1, 6):
        cluster.start(number)
    cluster.settle()
    cluster.pass_ms(500)
    assert cluster.members[4].announcements.members_of(0) == before
    assert 0 not in cluster.nodes[gone].replicas
    assert Client(cluster, gone).ask("GET", "a") == b"$1\r\n1\r\n"


@pytest.mark.parametrize("first", ["log", "engine", "neither"])
def test_an_invited_node_may_die_before_log_and_engine_know_of_it(cluster, first):
    Client(cluster, 1).ask("SET", "a", "1")
    if first == "log":
        cluster.still.add(4)
    else:
        cluster.held.add(4)
    operation = begin(cluster, "add-replica", 4)
    cluster.pass_ms(500)
    assert 0 in cluster.nodes[4].replicas
    assert operation.state == "running" and "catch up" in operation.waits_for
    cluster.still.clear()
    cluster.held.clear()
    cluster.power_off(4, kept=1_000 if first == "engine" else 0)
    cluster.start(4)
    replica = cluster.nodes[4].replicas.get(0)
    assert (replica is None) == (first == "neither")
    assert replica is None or replica.core.damaged
    finish(cluster, operation)
    assert 4 in cluster.nodes[4].replicas[0].core.members.voters


@pytest.mark.slow
def test_a_removed_replica_does_not_come_back_by_a_late_message(cluster):
    finish(cluster, begin(cluster, "add-replica", 4))
    replica = cluster.nodes[cluster.leader()].replicas[0]
    late = leading(replica.core.term, replica.state.config_index, replica.state.members)
    finish(cluster, begin(cluster, "remove-replica", 4))
    node = cluster.nodes[4]
    assert 0 not in node.replicas
    cluster.members[4].announcements.known.clear()
    node.on_frame(cluster.leader(), sealed(Announcements, late))
    assert 0 not in node.replicas
    # Nor after a restart, when only the engine remembers.
    cluster.pass_ms(200)
    cluster.nodes[4].disk.compaction.want_flush()
    cluster.pass_ms(50)
    cluster.power_off(4)
    cluster.start(4)
    cluster.nodes[4].on_frame(cluster.leader(), sealed(Announcements, late))
    assert 0 not in cluster.nodes[4].replicas


@pytest.mark.slow
def test_a_removed_node_can_be_added_again(cluster):
    client = Client(cluster, 1)
    for turn in range(3):
        client.ask("SET", f"k{turn}", "1")
        finish(cluster, begin(cluster, "add-replica", 4))
        assert cluster.nodes[4].replicas[0].state.counts == {0: turn + 1}
        finish(cluster, begin(cluster, "remove-replica", 4))
        assert 0 not in cluster.nodes[4].replicas


@pytest.mark.slow
def test_a_replica_that_was_added_again_does_not_vote_before_it_has_caught_up():
    """Its log is empty, so its vote could elect a voter that lacks acknowledged writes."""
    cluster = Cluster(4, founders=(1, 2, 3))
    leader = cluster.leader()
    behind, again = (one for one in (1, 2, 3) if one != leader)
    for other in (leader, again, 4):
        cluster.disconnect(behind, other)
    finish(cluster, begin(cluster, "add-replica", 4))
    finish(cluster, begin(cluster, "remove-replica", again))
    assert Client(cluster, leader).ask("SET", "a", "1") == OK

    def without_data(source, target, frame):
        if target == again:
            frame.core = []
        return frame

    cluster.edit = without_data
    begin(cluster, "add-replica", again)
    cluster.pass_ms(500)
    assert cluster.nodes[again].replicas[0].state.applied_index == 0
    assert cluster.members[again].status().shards[0].role == "learner"
    # The two nodes that hold the write become unreachable, and the one with the old list of members returns.
    for one in (leader, 4):
        cluster.disconnect(one, again)
    cluster.edit = None
    cluster.connect(behind, again)
    cluster.pass_ms(5000)
    assert not cluster.nodes[behind].serving and not cluster.nodes[again].serving
    for one in (leader, 4):
        for other in (behind, again):
            cluster.connect(one, other)
    cluster.pass_ms(3000)
    assert value(cluster, behind, "a") == b"$1\r\n1\r\n"
    assert not cluster.nodes[again].replicas[0].core.damaged


def test_a_node_that_slept_through_its_removal_learns_of_it(cluster):
    gone = next(one for one in (1, 2, 3) if one != cluster.leader())
    cluster.stop(gone)
    finish(cluster, begin(cluster, "remove-replica", gone))
    Client(cluster, 4).ask("SET", "a", "1")
    cluster.start(gone)
    assert 0 in cluster.nodes[gone].replicas
    cluster.pass_ms(500)
    assert 0 not in cluster.nodes[gone].replicas
    assert Client(cluster, gone).ask("GET", "a") == b"$1\r\n1\r\n"


def test_an_old_leader_cannot_end_a_replica(cluster):
    """Its term is below what the replica has promised, and it names no later change."""
    follower = next(one for one in (1, 2, 3) if one != cluster.leader())
    replica = cluster.nodes[follower].replicas[0]
    cluster.nodes[follower].shards.members_announced(
        replica.range, 0, replica.core.term - 1, 1, Members((4, 5))
    )
    assert cluster.nodes[follower].replicas[0] is replica


def test_a_later_change_ends_a_replica_whatever_it_has_promised(cluster):
    """A replica that missed its removal may have campaigned since."""
    follower = next(one for one in (1, 2, 3) if one != cluster.leader())
    replica = cluster.nodes[follower].replicas[0]
    cluster.nodes[follower].shards.members_announced(
        replica.range, 0, replica.core.term - 1, 10_000, Members((4, 5))
    )
    assert 0 not in cluster.nodes[follower].replicas


@pytest.mark.parametrize(
    ("kind", "node", "source", "said"),
    [
        ("add-replica", 9, 0, "there is no node 9"),
        ("add-replica", 1, 0, "already a member"),
        ("remove-replica", 4, 0, "not a member"),
        ("leader", 4, 0, "is not a voter"),
        ("move", 1, 4, "already a member"),
        ("split", 1, 0, "no operation"),
    ],
)
def test_what_makes_no_sense_is_refused_with_the_reason(cluster, kind, node, source, said):
    with pytest.raises(BadRequest, match=said):
        begin(cluster, kind, node, source)


def test_what_would_lose_the_quorum_is_refused(cluster):
    leader = cluster.leader()
    down, stays = (one for one in (1, 2, 3) if one != leader)
    cluster.stop(down)
    with pytest.raises(BadRequest, match="lose the quorum"):
        begin(cluster, "remove-replica", stays)
    # Adding one makes four, of which three are there; taking the dead one away is always good.
    finish(cluster, begin(cluster, "remove-replica", down))


def test_one_operation_at_a_time(cluster):
    cluster.still.add(4)
    begin(cluster, "add-replica", 4)
    with pytest.raises(BadRequest, match="under way"):
        begin(cluster, "add-replica", 5)


def test_only_the_leader_takes_operations(cluster):
    follower = next(one for one in (1, 2, 3) if one != cluster.leader())
    request = Request(kind="add-replica", shard=0, node=4)
    with pytest.raises(NotLeader) as caught:
        cluster.members[follower].membership.begin(request)
    assert caught.value.leader == cluster.leader()


def test_an_operation_ends_with_its_leadership_and_goes_on_when_asked_again(cluster):
    cluster.still.add(4)
    operation = begin(cluster, "add-replica", 4)
    cluster.pass_ms(200)
    assert operation.step == 1
    old = cluster.leader()
    cluster.move_leader()
    cluster.pass_ms(50)
    assert operation.state == "interrupted" and operation.next == cluster.leader() != old
    cluster.still.clear()
    again = begin(cluster, "add-replica", 4)
    assert again.steps == [("vote", 4)]
    finish(cluster, again)


def test_the_leader_is_chosen_by_hand(cluster):
    to = next(one for one in (1, 2, 3) if one != cluster.leader())
    operation = begin(cluster, "leader", to)
    finish(cluster, operation)
    assert cluster.leader() == to


def test_a_replica_that_ends_takes_back_what_it_was_about_to_say(cluster):
    """An acknowledgement that waits for the log would count for the empty replica that may come next."""
    finish(cluster, begin(cluster, "add-replica", 4))
    cluster.held.add(4)
    client = Client(cluster, 1)
    for number in range(3):
        client.ask("SET", f"k{number}", "1")
    persistence = cluster.nodes[4].disk
    waiting = persistence.after + persistence.write_after
    assert any(shard == 0 for shard, _, _ in waiting)
    finish(cluster, begin(cluster, "remove-replica", 4))
    assert 0 not in cluster.nodes[4].replicas
    waiting = persistence.after + persistence.write_after
    assert not any(shard == 0 for shard, _, _ in waiting)
    assert all(mark[0].id != 0 for mark in persistence.marks + persistence.write_marks)


def test_a_new_member_is_not_said_to_delete_a_replica_that_it_never_had(cluster):
    operation = begin(cluster, "add-replica", 4)
    for _ in range(50):
        assert "earlier replica" not in operation.waits_for
        cluster.pass_ms(10)
    finish(cluster, operation)


def test_a_node_is_not_added_before_it_has_given_up_its_earlier_replica(cluster):
    finish(cluster, begin(cluster, "add-replica", 4))

    def deaf(source, target, frame):
        if target == 4:
            return rewrite(frame, lambda one: None if isinstance(one, Leading) else one)
        return frame

    cluster.edit = deaf
    finish(cluster, begin(cluster, "remove-replica", 4))
    assert 0 in cluster.nodes[4].replicas
    leader = cluster.nodes[cluster.leader()].replicas[0]
    removal = leading(leader.core.term, leader.state.config_index, leader.state.members)
    operation = begin(cluster, "add-replica", 4)
    cluster.pass_ms(500)
    assert (operation.state, operation.step) == ("running", 0)
    assert "delete its earlier replica" in operation.waits_for
    cluster.edit = None
    finish(cluster, operation)
    assert 4 in cluster.nodes[4].replicas[0].core.members.voters
    # The earlier replica would take this for news: after a power cut it might not know that it was added
    # again. Its node would delete a replica that votes.
    cluster.power_off(4)
    cluster.start(4)
    cluster.nodes[4].on_frame(cluster.leader(), sealed(Announcements, removal))
    assert 0 in cluster.nodes[4].replicas


def test_what_a_replica_promised_outlives_its_data(cluster):
    finish(cluster, begin(cluster, "add-replica", 4))
    cluster.pass_ms(100)
    node = cluster.nodes[4]
    promised = node.replicas[0].core.term
    assert promised > 0
    finish(cluster, begin(cluster, "remove-replica", 4))
    for _ in range(2):
        index = node.shards._removed_at[0] + 1
        again = leading(promised, index, Members((1, 2, 3), (4,)))
        cluster.members[4].announcements.known.clear()
        node.on_frame(1, sealed(Announcements, again))
        assert node.replicas[0].core.term == promised
        assert node.replicas[0].core.damaged
        assert node.replicas[0].state.applied_index == 0
        # The same after its removal and a restart.
        cluster.members[4].announcements.known.clear()
        node.on_frame(1, sealed(Announcements, leading(promised, index + 1, Members((1, 2, 3)))))
        assert 0 not in node.replicas
        cluster.pass_ms(100)
        cluster.power_off(4)
        cluster.start(4)
        node = cluster.nodes[4]
        assert node.shards._removed_at == {0: index + 1}


def test_what_an_earlier_replica_had_flushed_does_not_cut_the_log_of_the_next(cluster):
    finish(cluster, begin(cluster, "add-replica", 4))
    for number in range(20):
        Client(cluster, 1).ask("SET", f"k{number}", "1")
    node = cluster.nodes[4]
    node.disk.compaction.want_flush()
    cluster.pass_ms(100)
    assert node.disk.compaction.durable[0] > 20
    # No further flush comes to correct it.
    cluster.still.add(4)
    finish(cluster, begin(cluster, "remove-replica", 4))
    assert 0 not in node.disk.compaction.durable


def test_a_successor_gets_its_attempts_after_another_change_of_members(cluster):
    """Paxos begins no transfer while a change is open, such as one that adds an observer."""
    leader, successor = cluster.leader(), cluster.follower()
    core = cluster.nodes[leader].replicas[0].core
    cluster.slow = {(leader, other) for other in cluster.followers()}
    core.change(core.members.with_observers((4,)), cluster.clock.us)
    operation = begin(cluster, "leader", successor)
    cluster.pass_ms(80)
    cluster.release()
    finish(cluster, operation)
    assert cluster.leader() == successor
