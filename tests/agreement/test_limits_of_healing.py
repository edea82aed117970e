"""A replica has lost its log and its mark, and a leader counts an acknowledgement from before that.
docs/explanation/storage-and-damage.md states this limit."""

import pytest

from quoit.raft.messages import HeartbeatReply, PreVote
from tests.agreement.cluster import Cluster, T
from tests.agreement.test_forgotten_promises import beat, exchange, lose
from tests.known_limits import beyond


def hold_acknowledgements(cluster, leader, follower):
    """Let the follower accept the leader's entries, and take its replies off the bus."""
    appends = [one for one in cluster.bus if one[:2] == (leader, follower)]
    cluster.bus = [one for one in cluster.bus if one not in appends]
    for append in appends:
        cluster.deliver(append)
    cluster.persist(follower)
    replies = [one for one in cluster.bus if one[:2] == (follower, leader)]
    cluster.bus = [one for one in cluster.bus if one not in replies]
    assert cluster.core(follower).last_index == cluster.core(leader).last_index
    return replies


@pytest.mark.parametrize(
    "arrives", [False, beyond("a late acknowledgement hides an election", True)]
)
def test_a_paxos_leader_of_five_loses_no_write_while_a_candidate_counts_a_forgotten_promise(
    arrives,
):
    cluster = Cluster(5, protocol="paxos", lease_enabled=False)
    leader = cluster.elect(1)
    cluster.propose(1, b"open")
    acknowledgements = hold_acknowledgements(cluster, 1, 5)
    cluster.settle(1, 2)
    cluster.campaign(5)
    while cluster.core(5).role != "candidate":
        exchange(cluster, 3, 4, 5)
    [prepare] = [one for one in exchange(cluster, 3, 5) if one[1] == 4]
    exchange(cluster, 3, 5)
    assert cluster.core(3).term == cluster.core(5).term > leader.term

    lose(cluster, 3, "all")
    cluster.lost = lambda message: {*message[:2]} == {1, 4}
    leader.patient_us = cluster.now_us + 2 * T
    beat(cluster, 1, 2, 3, 4)
    for message in acknowledgements if arrives else ():
        cluster.deliver(message)
    beat(cluster, 1, 2, 3, 4)
    cluster.propose(1, b"acknowledged")
    cluster.settle(1, 2, 3)

    cluster.now_us += T
    cluster.deliver(prepare)
    cluster.settle(4, 5)  # The harness checks that the new leader has every chosen entry.
    assert cluster.core(5).is_leader


@pytest.mark.parametrize("arrives", ["never", "late", "early"])
def test_a_removed_write_all_leader_heals_no_replica_that_lacks_an_acknowledged_write(arrives):
    cluster = Cluster(3, protocol="paxos", quorum="all")
    removal = cluster.change(1, cluster.elect(1).members.without(1))
    while 1 in cluster.core(1).members.voters:
        exchange(cluster, 1, 2, 3)
    cluster.crash(1)  # It has told 3 that its removal is chosen, but has not recorded that.
    cluster.settle(1, 3)
    cluster.start(1)
    cluster.drain(1)
    acknowledgements = []

    def is_held(message):
        is_last = getattr(message[2], "ok", False) and message[2].match > removal
        if is_last:
            acknowledgements.append(message)
        return is_last

    cluster.lost = is_held
    cluster.campaign(1)
    beat(cluster, 1, 2)
    cluster.lost = lambda message: False
    assert acknowledgements
    for message in acknowledgements if arrives == "early" else ():
        cluster.deliver(message)
    cluster.bus = []
    cluster.elect(2, 2, 3)
    beat(cluster, 2, 3)
    index, term = cluster.propose(2, b"acknowledged")
    cluster.settle(2, 3)
    assert cluster.last_committed == index

    lose(cluster, 3, "all")
    cluster.core(1).patient_us = cluster.now_us + 2 * T  # as with a longer time-out
    beat(cluster, 1, 3)
    for message in acknowledgements if arrives == "late" else ():
        cluster.deliver(message)
    beat(cluster, 1, 3)
    assert cluster.core(3).damaged or cluster.core(3).term_at(index) == term


@pytest.mark.parametrize("is_early", [False, True])
@pytest.mark.parametrize("arrives", ["nothing", "replies", "a pre-vote, too", "a rival's pre-vote"])
def test_one_of_three_raft_voters_heals_only_with_the_entries_that_it_has_acknowledged(
    arrives, is_early
):
    cluster = Cluster(3, lease_enabled=False, append_bytes_max=1000)
    cluster.campaign(2)
    [rival] = [one for one in cluster.bus if one[:2] == (2, 1)]
    cluster.bus = []
    leader = cluster.elect(1)
    cluster.propose(1, b"old" * 100)
    cluster.settle()
    cluster.lost = lambda message: {*message[:2]} == {1, 3}
    cluster.propose(1, b"first" * 80)
    second, _ = cluster.propose(1, b"second" * 80)
    cluster.bus = []

    # The leader finds out that 2 lacks both entries, and sends them in one append.
    cluster.now_us += 60_000
    cluster.tick(1)
    for _ in range(4):
        exchange(cluster, 1, 2)
    cluster.now_us += 60_000
    leader.send_heartbeats(cluster.now_us)
    cluster.drain(1)
    late = hold_acknowledgements(cluster, 1, 2)
    if arrives == "a pre-vote, too":
        # The leader's refusal would look like its answer to the question of the damaged replica.
        cluster.campaign(2)
        late += [one for one in cluster.bus if one[:2] == (2, 1)]
        cluster.bus = []
        cluster.lost = lambda message: bool(getattr(message[2], "entries", ()))
        cluster.tick(1)
        cluster.settle(1, 3)  # 3 keeps the leader in office.
    if arrives == "a rival's pre-vote":
        late.append(rival)  # It is from before the leader's term, so it needs an answer.

    lose(cluster, 2, "all")
    if not is_early:
        leader.reconnected(2)
    for message in late if arrives != "nothing" else ():
        cluster.deliver(message)
    if is_early:
        leader.reconnected(2)  # What the leader has sent reaches the new process all the same.

    def is_lost(message):
        """The leader fails before the second entry reaches 2 again."""
        entries = getattr(message[2], "entries", ())
        return {*message[:2]} == {1, 3} or any(entry.index == second for entry in entries)

    cluster.lost = is_lost
    for _ in range(2):
        beat(cluster, 1, 2, 3)
    cluster.crash(1)
    cluster.lost = lambda message: False
    cluster.run(6 * T)  # The harness checks that a new leader has every committed entry.
    cluster.start(1)
    cluster.run(6 * T)
    assert cluster.leader().applied_index == cluster.last_committed


@pytest.mark.parametrize("arrives", ["never", "before the connection", "after it"])
@pytest.mark.parametrize("protocol", ["raft", "paxos"])
def test_one_of_five_voters_heals_only_with_the_entries_that_it_has_acknowledged(protocol, arrives):
    cluster = Cluster(5, protocol=protocol, lease_enabled=False, append_bytes_max=1000)
    leader = cluster.elect(1)
    cluster.propose(1, b"old" * 100)
    cluster.settle()
    cluster.propose(1, b"first" * 80)
    second, _ = cluster.propose(1, b"second" * 80)

    def is_lost(message):
        entries = getattr(message[2], "entries", ())
        return any(entry.index == second for entry in entries)

    # 4 and 5 store the first entry, but the leader does not hear of that yet.
    cluster.lost = lambda message: message[0] > 3 or (message[1] > 3 and is_lost(message))
    cluster.settle(1, 3, 4, 5)
    cluster.now_us += 60_000
    cluster.tick(1)
    for _ in range(4):
        exchange(cluster, 1, 2)
    cluster.now_us += 60_000
    leader.send_heartbeats(cluster.now_us)
    cluster.drain(1)
    replies = hold_acknowledgements(cluster, 1, 2)

    lose(cluster, 2, "all")
    for _, _, message in replies if arrives == "before the connection" else ():
        leader.step(2, message, cluster.now_us)  # The answers wait for the end of the turn.
    leader.reconnected(2)
    cluster.drain(1)
    for message in replies if arrives == "after it" else ():
        cluster.deliver(message)
    cluster.lost = is_lost
    for _ in range(2):
        beat(cluster, 1, 2, 3, 4, 5)
    cluster.crash(1)
    cluster.crash(3)
    cluster.lost = lambda message: False
    cluster.run(6 * T)  # The harness checks that a new leader has every committed entry.
    cluster.start(1)
    cluster.start(3)
    cluster.run(6 * T)
    assert cluster.leader().applied_index == cluster.last_committed


@pytest.mark.parametrize("probe", ["none", "in order", "overtaken"])
@pytest.mark.parametrize("protocol", ["raft", "paxos"])
def test_a_voter_that_is_damaged_again_while_it_heals_counts_for_no_entry_that_it_has_lost(
    protocol, probe
):
    cluster = Cluster(3, protocol=protocol, lease_enabled=False)
    leader = cluster.elect(1)
    kept, _ = cluster.propose(1, b"old")
    cluster.settle()

    def brings_entries(message, *receivers):
        return message[1] in receivers and bool(getattr(message[2], "entries", ()))

    # 2 gets its log back, but stays damaged because it does not reach 3.
    lose(cluster, 2, "entries")
    cluster.lost = lambda message: {*message[:2]} == {2, 3} or brings_entries(message, 3)
    beat(cluster, 1, 2, 3)
    assert cluster.core(2).damaged and cluster.core(2).commit_index == kept
    cluster.propose(1, b"first")
    cluster.propose(1, b"second")
    cluster.bus = []

    # The leader finds out that 2 lacks both entries, and sends them in one append.
    cluster.now_us += 60_000
    cluster.tick(1)
    for _ in range(4):
        exchange(cluster, 1, 2)
    cluster.now_us += 60_000
    leader.send_heartbeats(cluster.now_us)
    cluster.drain(1)
    replies = hold_acknowledgements(cluster, 1, 2)

    cluster.forget(2, 2)
    cluster.replicas[2].disk.damaged = (kept, leader.term)  # The mark is lost, too.
    cluster.start(2)
    leader.reconnected(2)
    for message in replies if probe != "none" else ():
        cluster.deliver(message)  # The leader answers the first with a probe that goes back.
    cluster.lost = lambda message: brings_entries(message, 2, 3)
    if probe == "overtaken":
        waiting, cluster.bus = cluster.bus, []
        cluster.now_us += 60_000
        cluster.tick(1)
        exchange(cluster, 1, 2, 3)
        cluster.now_us += 1000
        exchange(cluster, 1, 2, 3)
        answers = [one for one in cluster.bus if not hasattr(one[2], "entries")]
        cluster.bus = answers + waiting + [one for one in cluster.bus if one not in answers]
    beat(cluster, 1, 2, 3)
    assert cluster.last_committed == kept, "an entry is committed that only the leader has"

    cluster.lost = lambda message: False
    cluster.run(6 * T)
    assert not cluster.core(2).damaged
    assert cluster.core(2).applied_index == leader.last_index


@pytest.mark.parametrize("is_loaded", [False, True])
@pytest.mark.parametrize("protocol", ["raft", "paxos"])
def test_a_leader_commits_although_each_connection_ends_before_a_busy_disk_answers(
    protocol, is_loaded
):
    cluster = Cluster(2, protocol=protocol, append_bytes_max=30)
    leader = cluster.elect(1)
    index, _ = cluster.propose(1, b"lost with the connection")
    cluster.bus = []
    writing = []
    for _ in range(12 if is_loaded else 6):
        leader.reconnected(2)
        # The writes of other shards delay each answer to an append until after the next connection.
        written, writing = writing, []
        for _ in range(10 if is_loaded else 1):
            cluster.now_us += 60_000
            cluster.tick(1)
            if is_loaded:
                # So many appends stay unanswered that the window shrinks to one.
                cluster.propose(1, b"fills a whole append")
            for _ in range(4):
                exchange(cluster, 1, 2)
                writing += [one for one in cluster.bus if hasattr(one[2], "ok")]
                cluster.bus = [one for one in cluster.bus if one not in writing]
        for message in written:
            cluster.deliver(message)
    assert leader.commit_index >= index


@pytest.mark.parametrize("arrives", [False, True])
@pytest.mark.parametrize(("protocol", "count"), [("raft", 3), ("raft", 5), ("paxos", 5)])
def test_a_damaged_replica_does_not_tell_another_its_term_by_refusing_a_late_pre_vote(
    protocol, count, arrives
):
    cluster = Cluster(count, protocol=protocol, lease_enabled=False)
    replaced = cluster.elect(1)
    first, second = count - 1, count
    late = []
    if count == 5:
        cluster.propose(1, b"open")
        late = hold_acknowledgements(cluster, 1, 3)
        cluster.settle(1, 2)
    cluster.elect(3, 3, first, second)
    cluster.propose(3, b"acknowledged")
    cluster.settle(3, first, second)
    cluster.crash(3)
    cluster.start(3)

    lose(cluster, first, "newest")
    cluster.campaign(second)
    [request] = [one for one in cluster.bus if one[:2] == (second, first)]
    cluster.bus = []
    lose(cluster, second, "newest")
    if arrives:
        cluster.deliver(request)
    replaced.patient_us = cluster.now_us + 4 * T
    beat(cluster, 1, 2, first, second)
    for message in late:
        cluster.deliver(message)
    for _ in range(2):
        beat(cluster, 1, 2, first, second)
    assert cluster.core(second).damaged


@pytest.mark.parametrize("arrives", [False, beyond("an answer does not name its question", True)])
def test_a_question_from_an_earlier_damage_does_not_heal_a_raft_voter(arrives):
    cluster = Cluster(3, lease_enabled=False, append_bytes_max=1000)
    leader = cluster.elect(1)
    cluster.propose(1, b"old" * 100)
    cluster.settle()
    lose(cluster, 2, "entries")
    leader.reconnected(2)
    held = []

    def is_held(message):
        """The first question, and the reply to a heartbeat that follows it."""
        is_next = len(held) < 2 and isinstance(message[2], (PreVote, HeartbeatReply)[len(held)])
        if message[:2] == (2, 1) and is_next:
            held.append(message)
        return message[:2] == (2, 1) and is_next

    cluster.lost = is_held
    for _ in range(2):
        beat(cluster, 1, 2, 3)
    cluster.lost = lambda message: {*message[:2]} == {1, 3}
    cluster.propose(1, b"first" * 80)
    second, _ = cluster.propose(1, b"second" * 80)
    cluster.bus = []
    cluster.now_us += 60_000
    cluster.tick(1)
    for _ in range(4):
        exchange(cluster, 1, 2)
    cluster.now_us += 60_000
    leader.send_heartbeats(cluster.now_us)
    cluster.drain(1)
    late = hold_acknowledgements(cluster, 1, 2)

    def is_lost(message):
        entries = getattr(message[2], "entries", ())
        return {*message[:2]} == {1, 3} or any(entry.index == second for entry in entries)

    lose(cluster, 2, "all")
    for message in held[:1] + late if arrives else late:
        cluster.deliver(message)
    leader.reconnected(2)  # What the leader has sent reaches the new process all the same.
    cluster.lost = is_lost
    for _ in range(2):
        beat(cluster, 1, 2, 3)
    cluster.crash(1)
    cluster.lost = lambda message: False
    cluster.run(6 * T)  # The harness checks that a new leader has every committed entry.
    cluster.start(1)
    cluster.run(6 * T)
    assert cluster.leader().applied_index == cluster.last_committed
