"""A program abandons a BLPOP, as at a time limit, and goes on while the node has yet to put the job back."""

from collections.abc import Callable
from typing import Any

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from quoit import OutcomeUnknown
from quoit.client.simulated import SimulatedCluster
from quoit.client.simulated_lines import _Channel
from tests.client.disturbed import SoftTimeLimit
from tests.known_limits import beyond

JOBS = [b"job%02d" % number for number in range(20)]


def abandon(
    cluster: SimulatedCluster, db: redis.Redis, after_s: float, *, pipelined: bool = False
) -> None:
    """Send a BLPOP, and leave it without reading its reply."""
    send = _Channel.sendall

    def stop(seconds: float | None) -> bytes:
        cluster.run(after_s)
        raise SoftTimeLimit

    def sending(channel: Any, data: bytes) -> None:
        send(channel, data)
        if b"BLPOP" in data:
            channel.wait = stop

    with pytest.MonkeyPatch.context() as patch, pytest.raises(SoftTimeLimit):
        patch.setattr(_Channel, "sendall", sending)
        if pipelined:
            db.pipeline(transaction=False).blpop(["jobs"], 0).incr("{jobs}taken").execute()
        else:
            db.blpop(["jobs"], 0)


@pytest.mark.parametrize("count", [8, 9, 18])
def test_no_job_is_lost_however_many_pops_are_abandoned_while_the_leader_stalls(
    quoit_cluster: SimulatedCluster, count: int
) -> None:
    leader = quoit_cluster.leader("jobs")
    db = quoit_cluster.client(leader % 3 + 1)
    db.rpush("jobs", *JOBS)
    quoit_cluster.pause(leader)
    for _ in range(count):
        abandon(quoit_cluster, db, 0.005)
    quoit_cluster.resume(leader)
    quoit_cluster.run(2)
    assert sorted(db.lrange("jobs", 0, -1)) == JOBS


def test_the_first_write_under_a_new_name_takes_effect_once(
    quoit_cluster: SimulatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    db = quoit_cluster.client()
    for _ in range(8):
        abandon(quoit_cluster, db, 0.005)
    wait, lost = _Channel.wait, []

    def lose(channel: _Channel, seconds: float | None) -> bytes:
        reply = wait(channel, seconds)
        if reply == b":100\r\n" and not lost:
            lost.append(reply)
            return b""
        return reply

    monkeypatch.setattr(_Channel, "wait", lose)
    assert db.incrby("count", 100) == 100
    assert lost


@pytest.mark.slow
def test_a_job_goes_back_if_its_pop_is_abandoned_in_the_login_after_a_time_out(
    quoit_cluster: SimulatedCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    leader = quoit_cluster.leader("jobs")
    node = leader % 3 + 1
    db = quoit_cluster.client(socket_timeout=0.03)
    hosts = db.connection_pool.connection_kwargs["hosts"]
    for earlier in list(hosts)[: node - 1]:
        hosts.avoid(earlier)
    db.rpush("jobs", *JOBS)
    # Behave like redis-py 7.1. Newer releases ask for the retry policy here, which also keeps the receipt.
    monkeypatch.setattr(db, "_close_connection", lambda one, *_: one.disconnect(), raising=False)
    wait = _Channel.wait

    def cut_off(channel: _Channel, seconds: float | None) -> bytes:
        if channel.node != node:
            raise SoftTimeLimit
        # The pop reaches the leader, but the reply does not reach the node.
        quoit_cluster.pause(leader)
        quoit_cluster.run(0.02)
        quoit_cluster.partition(node)
        quoit_cluster.resume(leader)
        return wait(channel, seconds)

    with monkeypatch.context() as patch, pytest.raises(SoftTimeLimit):
        patch.setattr(_Channel, "wait", cut_off)
        db.blpop(["jobs"], 0.03)
    assert [db.blpop(["jobs"], 1)[1] for _ in JOBS[1:]] == JOBS[1:]
    quoit_cluster.heal()
    quoit_cluster.run(5)
    assert db.lrange("jobs", 0, -1) == JOBS[:1]


def client_of_follower(cluster: SimulatedCluster, **options: Any) -> tuple[Any, Callable[[], None]]:
    """A client that has pushed the jobs, and a function to call when it has sent a pop. That pop then reaches
    the leader, but its reply does not reach the node, and the client next connects to another one."""
    leader = cluster.leader("jobs")
    node = leader % 3 + 1
    db = cluster.client(**options)
    hosts = db.connection_pool.connection_kwargs["hosts"]
    for earlier in list(hosts)[: node - 1]:
        hosts.avoid(earlier)
    db.rpush("jobs", *JOBS)

    def cut_off() -> None:
        cluster.pause(leader)
        cluster.run(0.02)
        cluster.partition(node)
        cluster.resume(leader)
        hosts.avoid(next(iter(hosts)))

    return db, cut_off


def pop_alone(db: Any) -> bytes:
    return db.blpop(["jobs"], 1)[1]


def pop_and_read(db: Any) -> bytes:
    return db.pipeline(transaction=False).blpop(["jobs"], 1).llen("jobs").ping().execute()[0][1]


def pop_and_write(db: Any) -> bytes:
    return db.pipeline(transaction=False).blpop(["jobs"], 1).incr("{jobs}taken").execute()[0][1]


def pop_after_watch(db: Any) -> bytes:
    with db.pipeline() as tx:
        tx.watch("{jobs}state")
        return pop_alone(tx)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("pop", "left_in"),
    [
        (pop_alone, "wait"),
        (pop_and_read, "wait"),
        (pop_and_write, "wait"),
        (pop_after_watch, "wait"),
        (pop_alone, "sendall"),
    ],
)
def test_a_job_goes_back_although_its_worker_pops_the_others_at_another_node(
    quoit_cluster: SimulatedCluster, pop: Callable[[Any], bytes], left_in: str
) -> None:
    db, cut_off = client_of_follower(quoit_cluster)
    send = _Channel.sendall

    def leave(channel: _Channel, data: Any) -> None:
        if left_in == "sendall":
            send(channel, data)
        cut_off()
        raise SoftTimeLimit

    with pytest.MonkeyPatch.context() as patch, pytest.raises(SoftTimeLimit):
        patch.setattr(_Channel, left_in, leave)
        db.blpop(["jobs"], 0)
    assert [pop(db) for _ in JOBS[1:]] == JOBS[1:]
    quoit_cluster.heal()
    quoit_cluster.run(5)
    assert db.lrange("jobs", 0, -1) == JOBS[:1]


@pytest.mark.slow
@pytest.mark.parametrize("reads", [False, True])
def test_a_job_goes_back_if_a_library_pops_without_a_retry_policy(
    quoit_cluster: SimulatedCluster, reads: bool
) -> None:
    db, cut_off = client_of_follower(quoit_cluster)
    connection = db.connection_pool.get_connection()
    connection.send_command("BLPOP", "jobs", 1)
    cut_off()
    if reads:
        with pytest.raises(OutcomeUnknown):
            connection.read_response()
    connection.disconnect()
    for job in JOBS[1:]:
        connection.send_command("BLPOP", "jobs", 1)
        assert connection.read_response()[1] == job
    quoit_cluster.heal()
    quoit_cluster.run(5)
    assert db.lrange("jobs", 0, -1) == JOBS[:1]


@pytest.mark.slow
@pytest.mark.parametrize(
    "pop", [pop_alone, beyond("later writes replace the receipts of a pipeline", pop_and_write)]
)
def test_a_job_goes_back_if_its_worker_goes_on_after_an_unknown_outcome(
    quoit_cluster: SimulatedCluster, pop: Callable[[Any], bytes]
) -> None:
    db, cut_off = client_of_follower(quoit_cluster, retry=Retry(NoBackoff(), 0))

    def broken(channel: _Channel, seconds: float | None) -> bytes:
        cut_off()
        return b""

    with pytest.MonkeyPatch.context() as patch, pytest.raises(OutcomeUnknown):
        patch.setattr(_Channel, "wait", broken)
        pop(db)
    assert [pop(db) for _ in JOBS[1:]] == JOBS[1:]
    quoit_cluster.heal()
    quoit_cluster.run(5)
    assert db.lrange("jobs", 0, -1) == JOBS[:1]


@pytest.mark.parametrize("pipelined", [False, True])
@pytest.mark.parametrize("writes", [False, True])
def test_the_next_write_loses_the_job_of_an_abandoned_pop_only_if_that_was_in_a_pipeline(
    quoit_cluster: SimulatedCluster, pipelined: bool, writes: bool
) -> None:
    """This limit is in what-acknowledged-means.md."""
    leader = quoit_cluster.leader("jobs")
    db = quoit_cluster.client(leader % 3 + 1)
    db.rpush("jobs", *JOBS)
    quoit_cluster.pause(leader)
    abandon(quoit_cluster, db, 0.005, pipelined=pipelined)
    quoit_cluster.after(0.01, quoit_cluster.resume, leader)
    if writes:
        db.set("{jobs}state", "idle")
    quoit_cluster.run(2)
    assert quoit_cluster.leader("jobs") == leader
    assert db.lrange("jobs", 0, -1) == (JOBS[1:] if pipelined and writes else JOBS)


def test_a_job_is_lost_if_its_reply_has_left_before_the_pop_is_abandoned(
    quoit_cluster: SimulatedCluster,
) -> None:
    """This limit is in what-acknowledged-means.md."""
    db = quoit_cluster.client()
    db.rpush("jobs", *JOBS)
    abandon(quoit_cluster, db, 0.5)
    quoit_cluster.run(2)
    assert db.lrange("jobs", 0, -1) == JOBS[1:]


@pytest.mark.parametrize("count", [7, 8, 9])
def test_a_write_stops_a_pop_on_a_broken_connection_unless_the_name_has_changed(
    quoit_cluster: SimulatedCluster, monkeypatch: pytest.MonkeyPatch, count: int
) -> None:
    """This limit is in what-acknowledged-means.md."""
    db = quoit_cluster.client()
    for _ in range(count - 1):
        abandon(quoit_cluster, db, 0.05)
    with monkeypatch.context() as patch:
        patch.setattr(quoit_cluster, "hang_up", lambda *_: None)
        abandon(quoit_cluster, db, 0.05)
        db.set("{jobs}state", "idle")
    quoit_cluster.client().rpush("jobs", *JOBS)
    quoit_cluster.run(2)
    assert db.lrange("jobs", 0, -1) == (JOBS[1:] if count == 8 else JOBS)


def test_a_pop_that_has_timed_out_keeps_its_receipt_although_its_connection_stays_open(
    quoit_cluster: SimulatedCluster,
) -> None:
    connection = quoit_cluster.client(socket_timeout=0.03).connection_pool.get_connection("BLPOP")
    connection.send_command("BLPOP", "jobs", 0.01)
    quoit_cluster.pause(connection._sock.node)
    with pytest.raises(OutcomeUnknown):
        connection.read_response(disconnect_on_error=False)
    assert connection.numbers._left
