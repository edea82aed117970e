"""A replica has lost log records and its mark, and none of those that answer it knows its last term."""

from copy import deepcopy

import pytest

from quoit.quorum.members import Members
from tests.agreement.cluster import Cluster, Disk, Snapshot, T

LOSSES = ["nothing", "all", "newest"]


def lose(cluster, number, lost):
    if lost == "nothing":
        return
    cluster.crash(number)
    disk = cluster.replicas[number].disk = Disk()
    disk.used, disk.damaged = True, (0, 0 if lost == "all" else min(cluster.leaders))
    cluster.start(number)


def beat(cluster, leader, *among):
    for _ in range(4):
        cluster.now_us += 60_000
        cluster.tick(leader)
        cluster.settle(leader, *among)


def exchange(cluster, *among):
    """One step of the messages between these replicas. Returns the other messages."""
    for number in among:
        cluster.persist(number)
    bus, cluster.bus = cluster.bus, []
    inside = [one for one in bus if one[0] in among and one[1] in among]
    for message in inside:
        cluster.deliver(message)
    return [one for one in bus if one not in inside]


@pytest.mark.parametrize("lost", LOSSES)
def test_a_forgotten_vote_does_not_complete_a_late_election(lost):
    cluster = Cluster(5, lease_enabled=False)
    cluster.elect(1)
    cluster.campaign(5)
    while cluster.core(5).role != "candidate":
        exchange(cluster, 3, 4, 5)
    [late] = [one for one in exchange(cluster, 3, 5) if one[1] == 4]
    exchange(cluster, 3, 5)
    assert cluster.core(5).votes == {5: True, 3: True}
    lose(cluster, 3, lost)
    beat(cluster, 1, 2, 3, 4)
    if cluster.core(1).is_leader:
        cluster.propose(1, b"acknowledged")
        cluster.settle(1, 2, 3)
    cluster.now_us += T
    cluster.deliver(late)
    cluster.settle(4, 5)
    cluster.run(4 * T)
    assert cluster.leader().applied_index == cluster.last_committed


@pytest.mark.parametrize("lost", LOSSES)
def test_with_write_all_a_removed_leader_does_not_heal_a_replica(lost):
    cluster = Cluster(3, protocol="paxos", quorum="all")
    leader = cluster.elect(1)
    cluster.change(1, leader.members.without(1))
    while 1 in cluster.core(2).members.voters:
        exchange(cluster, 1, 2, 3)
    cluster.bus = []
    cluster.elect(2, 2, 3)
    cluster.propose(2, b"acknowledged")
    cluster.settle(2, 3)
    lose(cluster, 3, lost)
    beat(cluster, 1, 3)
    core = cluster.core(3)
    assert core.damaged or core.last_index >= cluster.last_committed


def test_the_log_does_not_grow_while_a_damaged_paxos_replica_cannot_apply_its_entries():
    cluster = Cluster(3, protocol="paxos")
    leader = cluster.elect(1)
    cluster.propose(1, b"a merge")
    cluster.settle()
    lose(cluster, 3, "all")
    cluster.core(3).hold_back(True)
    last = leader.last_index
    cluster.run(3 * T)
    assert (leader.last_index, cluster.core(3).damaged) == (last, True)
    cluster.core(3).hold_back(False)
    cluster.run(T)
    assert not cluster.core(3).damaged


@pytest.mark.parametrize("lost", LOSSES)
def test_a_leader_that_has_left_all_to_one_voter_does_not_heal_it(lost):
    cluster = Cluster(2)
    leader = cluster.elect(1)
    cluster.change(1, leader.members.without(1))
    exchange(cluster, 1, 2)
    cluster.elect(2, 2)
    cluster.propose(2, b"acknowledged")
    cluster.settle(2)
    leader.patient_us = cluster.now_us
    lose(cluster, 2, lost)
    beat(cluster, 1, 2)
    core = cluster.core(2)
    assert core.damaged or core.last_index >= cluster.last_committed


def test_a_replica_without_its_data_does_not_heal_by_the_answers_of_outdated_voters():
    cluster = Cluster(3, voters=2, lease_enabled=False)
    leader = cluster.elect(1)
    cluster.start(3)
    for change in (Members.with_learner, Members.with_voter):
        cluster.change(1, change(leader.members, 3))
        cluster.run(T)
    cluster.flush(2)
    cluster.compact(2, leader.last_index)
    older = deepcopy(cluster.replicas[2].disk)
    cluster.core(2).contact_us -= T
    cluster.elect(3, 2, 3)
    cluster.propose(3, b"acknowledged")
    cluster.settle(2, 3)
    cluster.crash(2)
    older.applied, older.damaged = 0, (leader.last_index, leader.term)
    cluster.replicas[2].disk = older
    cluster.start(2)
    leader.patient_us = cluster.now_us
    for _ in range(2):
        beat(cluster, 1, 2)
        cluster.end_snapshots()
    assert (cluster.core(2).leader, cluster.core(2).damaged) == (1, True)


@pytest.mark.parametrize("protocol", ["raft", "paxos"])
def test_one_of_four_voters_heals_if_a_full_one_has_missed_its_first_question(protocol):
    def is_left_out(message):
        return message[1] == 4 and bool(getattr(message[2], "entries", ()))

    cluster = Cluster(4, protocol=protocol)
    cluster.elect(1)
    cluster.forget(2, 1)
    cluster.start(2)
    cluster.lost = is_left_out
    cluster.core(1).patient_us = cluster.now_us
    beat(cluster, 1, 2, 3)
    beat(cluster, 1, 2, 3, 4)
    assert not cluster.core(2).damaged


def test_an_entry_that_only_its_engine_has_does_not_confirm_a_replaced_leader():
    cluster = Cluster(4, lease_enabled=False)
    leader = cluster.elect(1)
    index, _ = cluster.propose(1, b"committed by the next leader")
    [late] = [one for one in cluster.bus if one[1] == 2]
    cluster.change(1, leader.members.without(4))
    exchange(cluster, 1, 2, 3)
    cluster.bus = []
    cluster.now_us += 2 * T
    cluster.elect(3, 2, 3)
    cluster.propose(3, b"acknowledged")
    cluster.settle(2, 3)
    lose(cluster, 2, "all")
    cluster.crash(2)
    cluster.replicas[2].disk.applied = index
    cluster.start(2)
    cluster.deliver(late)
    cluster.persist(2)
    cluster.bus = []
    leader.patient_us = cluster.now_us
    beat(cluster, 1, 2, 4)
    assert (cluster.core(2).leader, cluster.core(2).damaged) == (1, True)


def hold_append(cluster, kind):
    """Take leader 1's append to the damaged replica 2 off the bus: the one with the promotion, or the probe
    that follows if that one is lost."""
    for steps in (4,) if kind == "promotion" else (4, 2):
        cluster.tick(1)
        for _ in range(steps):
            exchange(cluster, 1, 2)
        [append], cluster.bus = cluster.bus, []
        cluster.now_us += 60_000
    assert bool(append[2].entries) == (kind == "promotion")
    return append


def test_a_leader_that_steps_down_while_it_adds_a_voter_does_not_heal_by_a_late_append():
    cluster = Cluster(3, voters=2, lease_enabled=False)
    leader = cluster.elect(1)
    cluster.start(3)
    cluster.change(1, leader.members.with_learner(3))
    cluster.run(T)
    older = deepcopy(cluster.replicas[2].disk)
    cluster.change(1, leader.members.with_voter(3))
    exchange(cluster, 1, 2, 3)
    cluster.bus = []
    cluster.now_us += 2 * T
    cluster.elect(3, 2, 3)
    cluster.propose(3, b"acknowledged")
    cluster.settle(2, 3)
    cluster.crash(2)
    older.applied, older.damaged = len(older.log), (len(older.log), leader.term)
    cluster.replicas[2].disk = older
    cluster.start(2)
    leader.patient_us = cluster.now_us
    late = hold_append(cluster, "probe")
    cluster.tick(1)
    cluster.now_us += 2 * T
    cluster.tick(1)
    assert not leader.is_leader
    cluster.settle(1, 2)
    cluster.deliver(late)
    assert cluster.core(2).damaged
    cluster.run(4 * T)
    assert not cluster.core(2).damaged


@pytest.mark.parametrize("cause", ["slow disk", "power cut", "former voter"])
@pytest.mark.parametrize("late", ["promotion", "probe"])
def test_an_append_that_a_replaced_leaders_answer_overtakes_does_not_heal(cause, late):
    """The leader no longer sees an open promotion. Its slow write has committed that entry, or a power cut
    has taken it, or its engine still has the new voter as an old one."""
    cluster = Cluster(3, voters=3 if cause == "former voter" else 2, lease_enabled=False)
    leader = cluster.elect(1)
    if cause == "former voter":
        cluster.change(1, leader.members.without(3))
        cluster.run(T)
    else:
        cluster.start(3)
    cluster.change(1, leader.members.with_learner(3))
    cluster.run(T)
    older = deepcopy(cluster.replicas[2].disk)
    cluster.change(1, leader.members.with_voter(3))
    if cause == "former voter":
        cluster.persist(1)
    unwritten, cluster.replicas[1].writes = cluster.replicas[1].writes, []
    exchange(cluster, 1, 2, 3)
    if cause == "slow disk":
        exchange(cluster, 1, 3)
    cluster.bus = []
    cluster.now_us += 2 * T
    cluster.elect(3, 2, 3)
    cluster.propose(3, b"acknowledged")
    cluster.settle(2, 3)
    cluster.crash(2)
    older.applied, older.damaged = len(older.log), (len(older.log), leader.term)
    cluster.replicas[2].disk = older
    cluster.start(2)
    leader.patient_us = cluster.now_us
    append = hold_append(cluster, late)
    cluster.tick(1)
    if cause == "slow disk":
        cluster.replicas[1].writes = unwritten
        cluster.persist(1)
    else:
        cluster.crash(1)
        cluster.start(1)
    for _ in range(3):
        exchange(cluster, 1, 2)
    cluster.deliver(append)
    assert cluster.core(2).damaged
    cluster.run(4 * T)
    assert not cluster.core(2).damaged


@pytest.mark.parametrize("lost", ["newest", "all"])
def test_a_replaced_leader_does_not_heal_a_replica_that_lacks_a_committed_promotion(lost):
    """No message overtakes another one. The leader commits the promotion after it has set the goal."""

    def has_promotion(message):
        return any(entry.index == promotion for entry in getattr(message[2], "entries", ()))

    cluster = Cluster(3, voters=2, lease_enabled=False, append_bytes_max=1)
    leader = cluster.elect(1)
    cluster.start(3)
    cluster.change(1, leader.members.with_learner(3))
    cluster.run(T)
    older = deepcopy(cluster.replicas[2].disk) if lost == "newest" else Disk()
    promotion = cluster.change(1, leader.members.with_voter(3))
    unwritten, cluster.replicas[1].writes = cluster.replicas[1].writes, []
    cluster.settle(1, 3)
    cluster.now_us += 2 * T
    cluster.elect(3, 2, 3)
    cluster.propose(3, b"acknowledged")
    cluster.settle(2, 3)
    cluster.crash(2)
    older.used, older.damaged = True, (len(older.log), leader.term)
    cluster.replicas[2].disk = older
    cluster.start(2)
    leader.patient_us = cluster.now_us
    cluster.lost = has_promotion
    beat(cluster, 1, 2)
    cluster.replicas[1].writes = unwritten
    beat(cluster, 1, 2)
    assert (leader.commit_index, cluster.core(2).last_index) == (promotion, promotion - 1)
    assert cluster.core(2).damaged
    cluster.lost = lambda message: False
    cluster.run(4 * T)
    assert not cluster.core(2).damaged
    assert cluster.core(2).applied_index == cluster.last_committed


@pytest.mark.parametrize("protocol", ["raft", "paxos"])
@pytest.mark.parametrize("lost", ["newest", "all"])
def test_a_reply_from_before_the_damage_does_not_make_a_replica_count_again(protocol, lost):
    cluster = Cluster(3, protocol=protocol, lease_enabled=False)
    leader = cluster.elect(1)
    cluster.now_us += 60_000
    cluster.tick(1)
    exchange(cluster, 1, 2, 3)
    [late] = [one for one in cluster.bus if one[0] == 2]
    cluster.bus = []
    cluster.now_us += 2 * T
    cluster.elect(3, 2, 3)
    cluster.propose(3, b"acknowledged")
    cluster.settle(2, 3)
    lose(cluster, 2, lost)
    leader.patient_us = cluster.now_us
    index, _ = cluster.propose(1, b"only the damaged replica accepts this")
    beat(cluster, 1, 2)
    assert leader.reached(2) == index
    cluster.deliver(late)
    assert leader.commit_index < index
    cluster.run(4 * T)
    assert not cluster.core(2).damaged


@pytest.mark.parametrize("protocol", ["raft", "paxos"])
def test_a_reply_from_between_two_damages_does_not_make_a_replica_count_again(protocol):
    def is_held(message):
        is_healed = message[0] == 2 and getattr(message[2], "voting", False)
        if is_healed:
            held.append(message)
        return is_healed

    cluster = Cluster(3, protocol=protocol, lease_enabled=False)
    leader = cluster.elect(1)
    held = []
    lose(cluster, 2, "newest")
    cluster.lost = is_held
    cluster.run(T)
    cluster.lost = lambda message: False
    cluster.now_us += 2 * T
    cluster.elect(3, 2, 3)
    cluster.propose(3, b"acknowledged")
    cluster.settle(2, 3)
    lose(cluster, 2, "newest")
    leader.patient_us = cluster.now_us
    index, _ = cluster.propose(1, b"only the damaged replica accepts this")
    beat(cluster, 1, 2)
    assert leader.reached(2) == index
    cluster.deliver(held[-1])
    assert leader.commit_index < index
    cluster.run(4 * T)
    assert not cluster.core(2).damaged


@pytest.mark.parametrize("protocol", ["raft", "paxos"])
@pytest.mark.parametrize("knows_of_damage", [False, True])
def test_a_replaced_leader_commits_nothing_when_a_damaged_replica_declines_its_snapshot(
    protocol, knows_of_damage
):
    """The successor has committed an entry of an earlier term (Raft, figure 8), and the damaged replica's
    engine ends there. The snapshot is not late: a node offers it again when its peer reconnects."""

    def is_held(message):
        is_offer = isinstance(message[2], Snapshot)
        if is_offer:
            offers.append(message)
        return is_offer

    cluster = Cluster(3, protocol=protocol, lease_enabled=False)
    cluster.elect(3)
    cluster.propose(3, b"missed by 2")
    beat(cluster, 3, 1)
    cluster.flush(1)
    cluster.compact(1, cluster.last_committed)
    index, _ = cluster.propose(3, b"committed two terms later")
    cluster.settle(3)
    cluster.now_us += 2 * T
    offers = []
    cluster.lost = is_held
    leader = cluster.elect(1, 1, 2)
    cluster.lost = lambda message: False
    assert leader.term_start == index
    cluster.elect(3, 2, 3)
    beat(cluster, 3, 2)
    lose(cluster, 2, "newest")
    cluster.crash(2)
    cluster.replicas[2].disk.applied = index
    cluster.start(2)
    leader.patient_us = cluster.now_us
    if knows_of_damage:
        beat(cluster, 1, 2)
    cluster.deliver(offers[0])
    cluster.settle(1, 2)
    assert leader.is_leader
    assert leader.commit_index < index
    cluster.run(4 * T)
    assert not cluster.core(2).damaged
    assert leader.applied_index == cluster.last_committed


@pytest.mark.parametrize("protocol", ["raft", "paxos"])
@pytest.mark.parametrize("lost", ["all", "newest"])
def test_a_damaged_replica_ignores_entries_that_differ_from_its_committed_ones(protocol, lost):
    """Replica 3 commits its entry two terms later (Raft, figure 8), and its engine ends there. Leader 1 of
    the term in between has noticed nothing. No message is late."""
    cluster = Cluster(3, protocol=protocol, lease_enabled=False)
    cluster.elect(3)
    beat(cluster, 3, 1, 2)
    index, _ = cluster.propose(3, b"committed two terms later")
    cluster.settle(3)
    disk = deepcopy(cluster.replicas[3].disk) if lost == "newest" else Disk()
    cluster.now_us += 2 * T
    cluster.lost = lambda message: bool(getattr(message[2], "entries", None))
    leader = cluster.elect(1, 1, 2)
    cluster.lost = lambda message: False
    assert leader.term_start == index
    cluster.propose(1, b"never committed")
    cluster.settle(1)
    cluster.elect(3, 2, 3)
    cluster.crash(3)
    disk.used, disk.damaged, disk.applied = True, (0, disk.hard_state.term), index
    cluster.replicas[3].disk = disk
    cluster.start(3)
    leader.patient_us = cluster.now_us
    beat(cluster, 1, 3)
    assert (cluster.core(3).leader, cluster.core(3).last_index) == (1, index)
    assert leader.commit_index < index
    cluster.run(8 * T)
    assert not cluster.core(3).damaged
    assert leader.applied_index == cluster.last_committed


@pytest.mark.parametrize("lost", ["all", "newest"])
def test_a_replaced_paxos_leader_does_not_learn_from_a_damaged_replica_what_is_chosen(lost):
    """Leader 1's entry is chosen two ballots later (Raft, figure 8), and the engine of replica 3 ends there.
    Leaders 1 and 2 have noticed nothing, and 2 still has other entries to send. No message is late."""
    cluster = Cluster(5, protocol="paxos", lease_enabled=False)
    first = cluster.elect(1)
    beat(cluster, 1, 2, 3, 4, 5)
    index, _ = cluster.propose(1, b"chosen two ballots later")
    cluster.settle(1, 3)
    cluster.now_us += 2 * T
    cluster.lost = lambda message: bool(getattr(message[2], "entries", None))
    second = cluster.elect(2, 2, 4, 5)
    cluster.lost = lambda message: False
    cluster.propose(2, b"never chosen")
    cluster.settle(2)
    cluster.elect(3, 3, 4, 5)
    lose(cluster, 3, lost)
    cluster.crash(3)
    cluster.replicas[3].disk.applied = index
    cluster.start(3)
    first.patient_us = second.patient_us = cluster.now_us
    beat(cluster, 1, 3)
    beat(cluster, 2, 1)
    assert first.leader == 2
    cluster.run(8 * T)
    assert not cluster.core(3).damaged
    assert first.applied_index == cluster.last_committed
