"""A forwarded pop is delayed on its way to a node that loses the leadership and gets it back."""

import pytest

from quoit.node import late_copies
from quoit.shard.receipts import POPPED_BYTES_MAX, Once
from tests.known_limits import beyond
from tests.unit.node.blocking.test_late_repetitions import COMMANDS
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import key_in
from tests.unit.node.receipts.test_late_originals import connection


def hand_over(cluster, number):
    """Let this node lead all shards."""
    for node in cluster.nodes.values():
        for shard, replica in node.serving.items():
            if cluster.leader(shard) != number:
                replica.core.transfer(number, cluster.clock.us)
    cluster.pass_ms(50)
    assert cluster.leader() == number


@pytest.mark.parametrize("line", COMMANDS, ids=lambda line: line.split()[0])
@pytest.mark.parametrize("spans", [False, True])
def test_a_nodes_delayed_repetition_takes_nothing_after_the_next_one_has_found_nothing(line, spans):
    cluster = Cluster(shards=2)
    hand_over(cluster, 1)
    keys = key_in(cluster, 0), key_in(cluster, int(spans), "to")
    producer, worker = Client(cluster, 2), Client(cluster, 3)
    for key in keys if line.startswith("X") else ():
        producer.ask("XGROUP", "CREATE", key, "g", "$", "MKSTREAM")
    cluster.slow = {(3, 1), (3, 2)}
    worker.ask(*line.format(*keys, s=0, ms=0).split())
    hand_over(cluster, 2)
    cluster.release((3, 1))
    hand_over(cluster, 1)
    hand_over(cluster, 2)
    producer.ask(*COMMANDS[line].format(*keys).split())
    cluster.release()
    cluster.pass_s(2)
    assert b"job" in worker.replies.get(1, b"")
    assert cluster.idle()


@pytest.mark.parametrize("again", [None, 0, 1])
@pytest.mark.parametrize("pause_ms", [0, 300])
def test_an_abandoned_pop_loses_no_job(again, pause_ms):
    cluster = Cluster()
    hand_over(cluster, 1)
    producer = Client(cluster, 2)
    worker = Client(cluster, 3) if again is None else connection(cluster, 3, again=again)
    cluster.slow = {(3, 1)}
    worker.ask("BLPOP", "queue", "0")
    hand_over(cluster, 2)
    worker.node.commands.close_session(worker.session)
    cluster.pass_ms(pause_ms)
    hand_over(cluster, 1)
    producer.ask("RPUSH", "queue", "job")
    cluster.release()
    cluster.pass_s(2)
    assert producer.ask("LLEN", "queue") == b":1\r\n"
    assert cluster.idle()


@pytest.mark.parametrize("again", [0, 1])
@pytest.mark.parametrize(
    "size",
    [
        POPPED_BYTES_MAX // 2,
        beyond("a return reads the receipt, which cannot keep this reply", POPPED_BYTES_MAX),
    ],
)
def test_an_abandoned_pop_loses_no_large_job(again, size):
    cluster = Cluster()
    hand_over(cluster, 1)
    producer, worker = Client(cluster, 2), connection(cluster, 3, again=again)
    cluster.slow = {(3, 1)}
    worker.ask("BLPOP", "queue", "0")
    hand_over(cluster, 2)
    worker.node.commands.close_session(worker.session)
    hand_over(cluster, 1)
    producer.ask("RPUSH", "queue", b"j" * size)
    cluster.release()
    cluster.pass_s(2)
    assert producer.ask("LLEN", "queue") == b":1\r\n"


@pytest.mark.parametrize("pause_ms", [0, 300])
@pytest.mark.parametrize("depth", [1, 2])
def test_a_client_whose_first_attempt_is_fenced_gets_one_job_elsewhere(pause_ms, depth):
    cluster = Cluster()
    hand_over(cluster, 1)
    producer, first = Client(cluster, 2), connection(cluster, 3, depth=depth)
    cluster.slow = {(3, 1)}
    first.ask("BLPOP", "queue", "0")
    hand_over(cluster, 2)
    first.node.commands.close_session(first.session)
    cluster.pass_ms(pause_ms)
    producer.ask("RPUSH", "queue", "job", "next")
    second = connection(cluster, 2, depth=depth, again=depth)
    assert second.ask("BLPOP", "queue", "0").endswith(b"job\r\n")
    hand_over(cluster, 1)
    cluster.release()
    cluster.pass_s(2)
    assert producer.ask("LRANGE", "queue", "0", "-1") == b"*1\r\n$4\r\nnext\r\n"
    assert cluster.idle()


@pytest.mark.parametrize("error", [b"-WRONGTYPE", b"-UNKNOWN"])
@pytest.mark.parametrize("again", [0, 1])
def test_a_pop_loses_no_job_after_an_error(error, again):
    cluster = Cluster()
    hand_over(cluster, 1)
    producer, worker = Client(cluster, 2), connection(cluster, 3, again=again)
    if error == b"-WRONGTYPE":
        producer.ask("SET", "queue", "text")
    cluster.slow = {(3, 1)}
    worker.ask("BLPOP", "queue", "0.01" if error == b"-UNKNOWN" else "0")
    cluster.pass_ms(250)
    hand_over(cluster, 2)
    assert worker.replies[1].startswith(error)
    cluster.pass_ms(250)
    hand_over(cluster, 1)
    producer.transact("DEL queue", "RPUSH queue job")
    cluster.release()
    cluster.pass_s(2)
    assert producer.ask("LLEN", "queue") == b":1\r\n"


def test_an_empty_pop_of_a_pipeline_runs_again_after_a_later_one_was_interrupted():
    cluster = Cluster()
    hand_over(cluster, 1)
    first = connection(cluster, 3, depth=2)
    first.ask("BLPOP", "urgent", "0.1")
    cluster.pass_ms(300)
    cluster.slow = {(3, 1)}
    first.ask("BLPOP", "queue", "0")
    hand_over(cluster, 2)
    cluster.release()
    first.node.commands.close_session(first.session)
    cluster.pass_ms(20)
    second = connection(cluster, 2, depth=2, again=2)
    second.ask("BLPOP", "urgent", "0.1")
    cluster.pass_ms(300)
    assert second.replies[1] == b"*-1\r\n"


@pytest.mark.parametrize("before", [0, 1])
def test_an_abandoned_pop_of_a_pipeline_loses_no_job(before):
    cluster = Cluster()
    hand_over(cluster, 1)
    producer, worker = Client(cluster, 2), connection(cluster, 3, depth=2)
    if before:
        worker.ask("INCR", "rounds")
    cluster.slow = {(3, 1)}
    worker.ask("BLPOP", "queue", "0")
    hand_over(cluster, 2)
    worker.node.commands.close_session(worker.session)
    hand_over(cluster, 1)
    producer.ask("RPUSH", "queue", "job")
    cluster.release()
    cluster.pass_s(2)
    assert producer.ask("LLEN", "queue") == b":1\r\n"


@pytest.mark.parametrize("leaves", [False, True])
def test_a_copy_takes_a_job_while_its_client_waits_behind_another_one(leaves):
    cluster = Cluster()
    hand_over(cluster, 1)
    producer, ahead, worker = (
        Client(cluster, 2),
        Client(cluster, 3),
        connection(cluster, 3, again=1),
    )
    ahead.ask("BLPOP", "queue", "0")
    cluster.slow = {(3, 1)}
    worker.ask("BLPOP", "queue", "3")
    hand_over(cluster, 2)
    hand_over(cluster, 1)
    producer.ask("RPUSH", "queue", "job")
    cluster.release()
    cluster.pass_ms(500)
    assert not ahead.replies
    if leaves:
        worker.node.commands.close_session(worker.session)
    cluster.pass_s(4)
    assert [b"job" in one.replies.get(1, b"") for one in (ahead, worker)] == [leaves, not leaves]
    assert producer.ask("LLEN", "queue") == b":0\r\n"


@pytest.mark.slow
def test_a_job_that_the_client_has_fetched_elsewhere_does_not_go_back():
    cluster = Cluster()
    hand_over(cluster, 1)
    producer, worker = Client(cluster, 2), connection(cluster, 3, again=1)
    cluster.slow = {(3, 1)}
    worker.ask("BLPOP", "queue", "0")
    hand_over(cluster, 2)
    worker.node.commands.close_session(worker.session)
    hand_over(cluster, 1)
    producer.ask("RPUSH", "queue", "job")
    assert b"job" in connection(cluster, 2, again=1).ask("BLPOP", "queue", "0")
    cluster.release()
    cluster.pass_s(2)
    assert producer.ask("LLEN", "queue") == b":0\r\n"
    late = worker.node.commands.forwarder.late
    assert late._attempts
    cluster.pass_ms(120_000, tick_ms=100)
    assert not (late._attempts or late._requests)


@pytest.mark.parametrize("level", [8, 9])
@pytest.mark.parametrize("again", [0, 1])
@pytest.mark.parametrize("abandons", [False, True])
def test_a_repetition_does_not_always_stop_the_pop_on_a_broken_connection(level, again, abandons):
    """These limits are in what-acknowledged-means.md."""
    cluster = Cluster()
    for node in cluster.nodes.values():
        node.commands.level = node.replicas[0].runner.context.level = level
    old, new = connection(cluster, 1, again=again), connection(cluster, 2, again=1)
    old.ask("BLPOP", "queue", "0")
    new.ask("BLPOP", "queue", "0.2")
    if abandons:
        new.node.commands.close_session(new.session)
    cluster.pass_s(1)
    producer = Client(cluster, 3)
    producer.ask("RPUSH", "queue", "job")
    cluster.pass_s(1)
    is_lost = level == 8 or (again and abandons)
    assert producer.ask("LLEN", "queue") == (b":0\r\n" if is_lost else b":1\r\n")


@pytest.mark.slow
@pytest.mark.parametrize(("wait_s", "pause_s", "left"), [(0, 150, 1), (0, 400, 0), (60, 400, 1)])
def test_a_pop_on_a_broken_connection_can_outlive_the_receipt_that_stops_it(
    monkeypatch, wait_s, pause_s, left
):
    """This limit is in what-acknowledged-means.md."""
    monkeypatch.setattr("quoit.shard.forgetting.LASTING_MS", 200_000)
    cluster = Cluster(size=1)
    old, new = connection(cluster, 1), connection(cluster, 1, again=1)
    for attempt in (old, new):
        attempt.ask("BLPOP", "queue", str(wait_s))
    new.node.commands.close_session(new.session)
    producer = Client(cluster, 1)
    for _ in range(pause_s // 5):
        cluster.pass_ms(5000, tick_ms=100)
        producer.ask("INCR", "rounds")
    producer.ask("RPUSH", "queue", "job")
    cluster.pass_s(1)
    assert producer.ask("LLEN", "queue") == b":%d\r\n" % left


@pytest.mark.parametrize("limit", [1, 100])
def test_a_node_forgets_its_oldest_copies_if_it_has_too_many(limit, monkeypatch):
    """This limit is in what-acknowledged-means.md."""
    monkeypatch.setattr(late_copies, "_COPIES_MAX", limit)
    late, looked = late_copies.LateCopies(), []
    for number in (1, 2):
        once = Once(b"worker", number, True, True, attempt=number)
        late.note(number, once, 0)
        assert late.watch(once, lambda number=number: looked.append(number))
    late.forget(0)
    for number in (1, 2):
        late.answered(number, b"*2\r\n")
    assert looked == ([2] if limit == 1 else [1, 2])
    assert list(late._attempts) == looked


@pytest.mark.slow
def test_a_fence_stays_pending_while_its_shard_has_no_quorum():
    cluster = Cluster()
    hand_over(cluster, 1)
    worker = connection(cluster, 3)
    cluster.slow = {(3, 1)}
    worker.ask("BLPOP", "queue", "0")
    hand_over(cluster, 2)
    cluster.stop(1)
    cluster.stop(2)
    worker.node.commands.close_session(worker.session)
    cluster.pass_s(10)
    assert not cluster.idle()
    cluster.release()
    cluster.start(1)
    cluster.pass_s(5)
    assert cluster.idle()
