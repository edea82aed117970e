"""Cases in which a popped job is lost, as docs/explanation/what-acknowledged-means.md lists them."""

import pytest

from quoit.node.node import Node
from quoit.node.services import returning
from quoit.node.services.participant import End
from tests.known_limits import beyond
from tests.unit.node.backups.test_history import HOUR_MS
from tests.unit.node.blocking.test_late_returns import abandon, length, wait
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import HeldLetters, another_leaders_shard, key_in
from tests.unit.node.load.test_long_commands import slow
from tests.unit.node.receipts.test_receipts import count, lose_replies
from tests.unit.node.receipts.test_replies_of_earlier_copies import JOB, hand_over


@pytest.mark.parametrize("dies", [False, beyond("only the client's node puts a job back", True)])
def test_a_job_goes_back_after_its_worker_has_left(dies):
    cluster = Cluster()
    node = cluster.follower()
    abandon(cluster, node)
    if dies:
        cluster.power_off(node)
        cluster.start(node)
    cluster.release()
    wait(cluster, 6)
    assert length(cluster) == 1


@pytest.mark.parametrize("pop", ["LPOP q", "BLPOP q 0"])
@pytest.mark.parametrize("jump_ms", [0, beyond("erasure goes by the shard's time", HOUR_MS + 1)])
def test_erasure_spares_a_job_whose_reply_has_just_been_lost(pop, jump_ms):
    cluster = Cluster()
    other, worker = Client(cluster, cluster.leader()), Client(cluster, cluster.follower())
    # The leader would send a reply of up to 1 KiB again by itself.
    other.ask("RPUSH", "q", "job" * 1000)
    lose_replies(cluster, worker.number)
    worker.ask(*pop.split())
    cluster.clock.wall_shift_ms += jump_ms
    other.node.replicas[0].drop_replies(HOUR_MS, cluster.clock.us)
    cluster.pass_ms(100)
    cluster.edit = None
    cluster.disconnect(worker.number, other.number)
    cluster.connect(worker.number, other.number)
    wait(cluster, 1)
    assert b"job" in worker.replies[1]


@pytest.mark.parametrize(
    "lines",
    [
        ["LPOP jobs"],
        beyond("the reply does not prove that this copy took effect", ["LPOP jobs", "INCR n"]),
        beyond("the reply does not prove that this copy took effect", ["HGETDEL h FIELDS 1 f"]),
    ],
    ids=["pop", "transaction", "hgetdel"],
)
def test_a_large_job_reaches_its_worker_if_the_reply_follows_the_news_of_another_leader(lines):
    cluster = Cluster()
    other, worker = Client(cluster, cluster.leader()), Client(cluster, cluster.follower())
    other.ask("RPUSH", "jobs", JOB)
    other.ask("HSET", "h", "f", JOB)
    cluster.slow.add((other.number, worker.number))
    ticket = worker.send_exec(*lines) if lines[1:] else worker.send(*lines[0].split())
    cluster.run()
    hand_over(cluster, worker)
    cluster.release()
    cluster.pass_ms(50)
    assert len(worker.replies[ticket]) > len(JOB)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("counts", "seconds"),
    [(False, 18), (True, 1), beyond("the push needs the pop's receipt", True, 18)],
)
def test_a_job_goes_back_although_a_transaction_locks_its_list_before_the_push(
    monkeypatch, counts, seconds
):
    """The node's patience is a tenth of the real one."""
    monkeypatch.setattr(Node, "check", lambda node: None)
    for name in ("_LATE_US", "_PATIENCE_US", "_PAUSE_US"):
        monkeypatch.setattr(returning, name, getattr(returning, name) // 10)
    cluster = Cluster(shards=3, leader_wait_us=400_000, outcome_wait_us=500_000)
    shard = another_leaders_shard(cluster)
    queue, home = key_in(cluster, shard, "q"), key_in(cluster, 0)
    other, producer = Client(cluster, cluster.leader(shard)), Client(cluster, cluster.leader())
    (node,) = set(cluster.nodes) - {other.number, producer.number}
    other.ask("RPUSH", queue, "job")
    worker = Client(cluster, node)
    if counts:
        count(worker, 1)
    cluster.slow.add((other.number, node))
    worker.ask("BLPOP", queue, "0")
    worker.node.commands.close_session(worker.session)
    ends = HeldLetters(cluster, End)
    producer.transact(f"SET {home} v", f"RPUSH {queue} second")
    cluster.release()
    wait(cluster, seconds)
    ends.release()
    wait(cluster, 5)
    assert other.ask("LLEN", queue) == b":2\r\n"


@pytest.mark.parametrize("pops", [1, beyond("each pop's elements go back separately", 2)])
def test_jobs_that_go_back_keep_their_order(pops):
    cluster = Cluster()
    other, node = Client(cluster, cluster.leader()), cluster.follower()
    other.ask("RPUSH", "q", "a", "b")
    cluster.slow.add((other.number, node))
    for _ in range(pops):
        worker = Client(cluster, node)
        worker.ask("BLMPOP", "0", "1", "q", "LEFT", "COUNT", str(2 // pops))
        worker.node.commands.close_session(worker.session)
    cluster.release()
    cluster.pass_ms(100)
    assert other.ask("LRANGE", "q", "0", "-1") == b"*2\r\n$1\r\na\r\n$1\r\nb\r\n"


@pytest.mark.parametrize(
    "look_us", [1, beyond("a push that is overdue is not repeated", 6_000_000)]
)
def test_jobs_go_back_although_the_leader_freezes_during_their_push(look_us):
    cluster = Cluster(1)
    other, worker = Client(cluster, 1), Client(cluster, 1)
    other.ask("ZADD", "q", *(word for number in range(2000) for word in ("1", str(number))))
    worker.send("BZMPOP", "0", "1", "q", "MIN", "COUNT", "2000")
    cluster.turn(1)
    worker.node.commands.close_session(worker.session)
    slow(cluster, look_us)
    cluster.run()
    slow(cluster, 1)
    wait(cluster, 6)
    assert other.ask("ZCARD", "q") == b":2000\r\n"
