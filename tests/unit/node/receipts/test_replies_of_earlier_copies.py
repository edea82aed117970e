"""A repeated pop gets the reply of its earlier copy if no receipt can provide it."""

import pytest

from quoit.base import limits
from quoit.node.services import returning
from quoit.shard.receipt_format import TOO_LARGE
from quoit.shard.receipts import POPPED_BYTES_MAX
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import another_leaders_shard, key_in
from tests.unit.node.receipts.test_receipts import count

JOB = bytes(range(256)) * (3 * POPPED_BYTES_MAX // 256)
POPS = ["LPOP jobs", "BLPOP jobs 0"]


def pop_slowly(line, *, counts=False, job=JOB, **settings):
    """The leader has popped the first of two jobs, and its reply is on a slow link."""
    cluster = Cluster(**settings)
    leader = cluster.leader()
    Client(cluster, leader).ask("RPUSH", "jobs", job, "next")
    worker = Client(cluster, cluster.follower())
    if counts:
        count(worker, 1)
    cluster.slow.add((leader, worker.number))
    ticket = worker.send(*line.split())
    cluster.run()
    return cluster, worker, ticket


def hand_over(cluster, worker):
    """Another node leads, and answers the repetition before the old leader's reply arrives."""
    leader = cluster.leader()
    other = next(number for number in cluster.followers() if number != worker.number)
    replica = cluster.nodes[leader].replicas[0]
    replica.core.transfer(other, cluster.clock.us)
    replica.wake()
    cluster.pass_ms(200)
    assert cluster.leader() == other
    assert worker.node.commands.counters["writes_repeated"] == 1
    return leader


def jobs_left(cluster):
    large_pops = [node.commands.forwarder.large_pops for node in cluster.nodes.values()]
    assert cluster.idle()
    assert not any(one._pops or one._copies or one._waiting for one in large_pops)
    return int(Client(cluster, cluster.leader()).ask("LLEN", "jobs")[1:])


@pytest.mark.parametrize("counts", [False, True])
@pytest.mark.parametrize("line", POPS)
def test_a_pop_waits_for_the_reply_of_the_previous_leader(line, counts):
    cluster, worker, ticket = pop_slowly(line, counts=counts)
    hand_over(cluster, worker)
    assert ticket not in worker.replies
    cluster.release()
    cluster.pass_ms(50)
    assert JOB in worker.replies[ticket]
    assert jobs_left(cluster) == 1


def test_the_parts_from_before_and_after_the_repetition_make_one_reply():
    cluster, worker, ticket = pop_slowly("LPOP jobs")
    while not any(sent.parts for sent in worker.node.commands.forwarder.sent.values()):
        worker.node.on_frame(cluster.leader(), cluster.waiting.pop(0)[2])
    cluster.pass_ms(700)
    assert worker.node.commands.counters["writes_repeated"] == 1
    cluster.release()
    cluster.pass_ms(200)
    assert worker.replies[ticket] == b"$%d\r\n%b\r\n" % (len(JOB), JOB)
    assert jobs_left(cluster) == 1


@pytest.mark.parametrize("is_head_early", [True, False])
def test_the_parts_make_one_reply_if_it_was_too_late_for_a_repetition(is_head_early):
    """The forwarder goes on collecting parts after the change of leader, until it gives up."""
    cluster, worker, ticket = pop_slowly("BLPOP jobs 0", leader_wait_us=50_000)
    forwarder, previous = worker.node.commands.forwarder, cluster.leader()

    def receive_head():
        while not any(sent.parts for sent in forwarder.sent.values()):
            worker.node.on_frame(previous, cluster.waiting.pop(0)[2])

    if is_head_early:
        receive_head()
    cluster.pass_ms(700)
    assert forwarder.large_pops._copies and not worker.node.commands.counters["writes_repeated"]
    receive_head()
    while ticket not in worker.replies:
        cluster.pass_ms(10)
    assert worker.replies[ticket].startswith(b"-UNKNOWN")
    cluster.release()
    cluster.run()
    cluster.pass_s(1)
    assert jobs_left(cluster) == 2
    assert JOB in Client(cluster, cluster.leader()).ask("LINDEX", "jobs", "0")


@pytest.mark.parametrize("line", POPS)
@pytest.mark.parametrize("breaks", [False, True])
def test_the_wait_for_a_lost_reply_ends(line, breaks):
    cluster, worker, ticket = pop_slowly(line)
    previous = hand_over(cluster, worker)
    if breaks:
        cluster.disconnect(previous, worker.number)
        cluster.run()
    else:
        cluster.pass_s(4)
    assert worker.replies[ticket] == TOO_LARGE
    cluster.release()
    cluster.pass_ms(50)
    assert jobs_left(cluster) == 1


@pytest.mark.parametrize("counts", [False, True])
def test_a_rescued_job_goes_back_if_its_worker_has_left(counts):
    cluster, worker, _ = pop_slowly("BLPOP jobs 0", counts=counts)
    hand_over(cluster, worker)
    worker.node.commands.close_session(worker.session)
    cluster.release()
    cluster.pass_ms(200)
    assert jobs_left(cluster) == 2


def fail_repetition(cluster, worker, fault):
    """The node repeats the pop, and then gets the first reply. No leader answers the repetition."""
    leader, others = cluster.leader(), [one for one in cluster.nodes if one != worker.number]
    cluster.slow |= {(worker.number, other) for other in others}
    cluster.pass_ms(700)
    assert worker.node.commands.counters["writes_repeated"] == 1
    cluster.release((leader, worker.number))
    cluster.run()
    if fault == "no leader":
        for other in others:
            cluster.disconnect(worker.number, other)
    cluster.pass_s(6)
    for other in others:
        cluster.connect(worker.number, other)
    cluster.release()
    cluster.pass_s(2)


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["no leader", "no answer"])
@pytest.mark.parametrize("counts", [False, True])
@pytest.mark.parametrize("line", [*POPS, "BLPOP jobs 1"])
def test_a_job_that_has_reached_the_node_survives_a_failed_repetition(line, counts, fault):
    cluster, worker, ticket = pop_slowly(line, counts=counts)
    fail_repetition(cluster, worker, fault)
    assert len(worker.replies[ticket]) > len(JOB)
    assert jobs_left(cluster) == 1


@pytest.mark.slow
@pytest.mark.parametrize("size", [0, 1000])
def test_a_short_job_that_has_reached_the_node_survives_a_failed_repetition(size):
    cluster, worker, ticket = pop_slowly("LPOP jobs", job=JOB[:size])
    fail_repetition(cluster, worker, "no leader")
    assert worker.replies[ticket] == b"$%d\r\n%b\r\n" % (size, JOB[:size])
    assert jobs_left(cluster) == 1


@pytest.mark.slow
@pytest.mark.parametrize("line", ["LPOP none", "LPOP jobs 0"])
def test_an_empty_reply_does_not_prove_that_the_repetition_takes_nothing(line):
    cluster, worker, ticket = pop_slowly(line, job=b"job")
    fail_repetition(cluster, worker, "no answer")
    assert worker.replies[ticket].startswith(b"-UNKNOWN")


@pytest.mark.slow
def test_a_blocking_pop_puts_a_short_job_back_after_a_failed_repetition():
    cluster, worker, ticket = pop_slowly("BLPOP jobs 0", job=JOB[:1000])
    fail_repetition(cluster, worker, "no leader")
    assert (JOB[:1000] in worker.replies[ticket]) + jobs_left(cluster) == 2


@pytest.mark.slow
@pytest.mark.parametrize("fault", ["no leader", "no answer"])
@pytest.mark.parametrize("counts", [False, True])
@pytest.mark.parametrize("size", [2000, len(JOB)])
def test_such_a_job_goes_back_once_if_its_worker_has_left(size, counts, fault):
    cluster, worker, _ = pop_slowly("BLPOP jobs 0", counts=counts, job=JOB[:size])
    worker.node.commands.close_session(worker.session)
    fail_repetition(cluster, worker, fault)
    assert jobs_left(cluster) == 2


@pytest.mark.slow
@pytest.mark.parametrize("end", ["time-out", "unblock", "hang-up"])
@pytest.mark.parametrize("is_large", [False, True])
def test_a_job_survives_if_its_wait_ends_before_the_node_doubts_the_leader(is_large, end):
    job = JOB if is_large else b"small job"
    line = "BLPOP jobs 0.1" if end == "time-out" else "BLPOP jobs 0"
    cluster, worker, ticket = pop_slowly(line, job=job)
    waiting = cluster.members[worker.number].waiting
    if end == "unblock":
        waiting.unblock(worker.session, b"")
    elif end == "hang-up":
        # The gateway keeps the session open until the command has its reply.
        waiting.end_input(worker.session)
    cluster.pass_ms(700)
    cluster.release()
    cluster.pass_ms(500)
    assert jobs_left(cluster) + (job in worker.replies[ticket]) == 2


@pytest.mark.slow
@pytest.mark.parametrize("counts", [False, True])
@pytest.mark.parametrize("seconds, left", [(1, 2), (5, 1)])
def test_a_return_waits_for_the_reply_of_the_previous_leader_until_that_is_overdue(
    seconds, left, counts
):
    cluster, worker, ticket = pop_slowly("BLPOP jobs 0", counts=counts)
    cluster.members[worker.number].waiting.unblock(worker.session, b"")
    hand_over(cluster, worker)
    assert worker.replies[ticket].startswith(b"-UNKNOWN")
    cluster.pass_s(seconds)
    cluster.release()
    cluster.pass_ms(500)
    assert jobs_left(cluster) == left
    cluster.pass_s(4)
    assert not worker.node.commands.forwarder.large_pops.failed


@pytest.mark.slow
@pytest.mark.parametrize(
    "size, room, left", [(2000, 1000, 2), (len(JOB), 2 * len(JOB), 2), (len(JOB), 1000, 1)]
)
def test_a_late_return_needs_room_only_for_a_reply_that_no_receipt_keeps(
    size, room, left, monkeypatch
):
    monkeypatch.setattr(limits, "LATE_RETURN_BYTES_MAX", room)
    monkeypatch.setattr(returning, "_LATE_US", 1_000_000)
    cluster, worker, ticket = pop_slowly("BLPOP jobs 0.1", job=JOB[:size])
    others = [one for one in cluster.nodes if one != worker.number]
    cluster.slow |= {(worker.number, other) for other in others}
    cluster.pass_ms(700)
    assert worker.replies[ticket].startswith(b"-UNKNOWN")
    cluster.release((cluster.leader(), worker.number))
    cluster.run()
    for other in others:
        cluster.disconnect(worker.number, other)
    cluster.pass_s(12)
    for other in others:
        cluster.connect(worker.number, other)
    cluster.release()
    cluster.pass_s(2)
    assert jobs_left(cluster) == left


def test_a_pop_from_several_shards_gets_the_reply_of_a_late_leader():
    cluster = Cluster(shards=4)
    first, second = key_in(cluster, 0), key_in(cluster, another_leaders_shard(cluster))
    leader = cluster.leader()
    Client(cluster, leader).ask("RPUSH", first, JOB)
    busy = (leader, cluster.leader(another_leaders_shard(cluster)))
    worker = Client(cluster, next(number for number in cluster.nodes if number not in busy))
    cluster.slow.add((leader, worker.number))
    ticket = worker.send("BLPOP", first, second, "0")
    cluster.pass_ms(700)
    assert worker.node.commands.counters["writes_repeated"] == 1
    cluster.release()
    cluster.pass_ms(200)
    assert JOB in worker.replies[ticket]


@pytest.mark.parametrize("is_transaction", [True, False])
def test_a_large_reply_without_a_job_does_not_hide_a_later_pop(is_transaction):
    cluster = Cluster()
    leader = cluster.leader()
    other, worker = Client(cluster, leader), Client(cluster, cluster.follower())
    other.ask("SET", "large", JOB)
    cluster.slow.add((leader, worker.number))
    if is_transaction:
        ticket = worker.send_exec("LPOP jobs", "GET large")
    else:
        # The reply has a version for each key.
        ticket = worker.send("BLPOP", "jobs", *(f"{{jobs}}{number}" for number in range(2000)), "0")
    cluster.pass_ms(700)
    other.ask("RPUSH", "jobs", JOB)

    def lose_second_reply(source, target, frame):
        if worker.node.commands.forwarder.sent:
            frame.replies = []
        return frame

    cluster.edit = lose_second_reply
    cluster.release()
    cluster.pass_ms(200)
    assert other.ask("LLEN", "jobs") == b":0\r\n"
    cluster.edit = None
    cluster.pass_s(5)
    assert worker.replies[ticket].startswith(b"-UNKNOWN")
