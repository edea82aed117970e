"""More transactions want the same keys of several shards than can have them within their second."""

import pytest

from quoit.base import limits
from quoit.node.services.participant import Prepare
from quoit.shard.batch import Runner
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import HeldLetters, key_in


@pytest.mark.slow
def test_a_crowd_of_transactions_makes_progress():
    cluster = Cluster(shards=2)
    a, b = key_in(cluster, 0), key_in(cluster, 1)
    clients, committed = [], []
    for _ in range(100):
        clients.append(Client(cluster, cluster.leader(0)))
        clients[-1].send("MSET", a, str(len(clients)), b, str(len(clients)))
        cluster.clock.us += 20_000
        for node in cluster.nodes.values():
            node.tick()
        cluster.step()
        committed.append(sum(b"+OK\r\n" in one.replies.values() for one in clients))
    at_first, at_last = committed[35], committed[-1] - committed[-36]
    assert at_last >= at_first - 1 > 0
    cluster.turns_max = 5000
    cluster.pass_s(2)
    assert all(one.replies for one in clients)
    assert clients[0].ask("GET", a) == clients[0].ask("GET", b)
    assert cluster.idle()


@pytest.mark.slow
@pytest.mark.parametrize(
    ("behind", "keeps_place"),
    [("SET {busy} 1", True), ("SET {quiet} 1", False), ("EVAL return 1 {busy}", False)],
)
def test_an_old_request_for_locks_keeps_its_place_if_it_holds_up_nobody(behind, keeps_place):
    cluster = Cluster(shards=2)
    quiet, busy, far = key_in(cluster, 0, "quiet"), key_in(cluster, 0, "busy"), key_in(cluster, 1)
    first, old, last, *crowd = [Client(cluster, cluster.leader(0)) for _ in range(13)]
    held = HeldLetters(cluster, Prepare)
    first.send("MSET", quiet, "1", busy, "1", far, "1")
    ticket = old.send("MSET", quiet, "2", far, "2")
    cluster.pass_ms(400)
    for client in crowd:
        client.send("MSET", busy, "3", far, "3")
    last.send(*behind.format(quiet=quiet, busy=busy).split())
    cluster.pass_ms(450)
    held.release()
    assert (ticket in old.replies) == keeps_place
    cluster.pass_s(1)
    assert old.replies[ticket] == b"+OK\r\n"
    assert cluster.idle()


def test_an_old_request_for_locks_gives_way_although_batches_are_full(monkeypatch):
    cluster = Cluster(shards=2)
    busy, far = key_in(cluster, 0, "busy"), key_in(cluster, 1)
    large, counter = key_in(cluster, 0, "large"), key_in(cluster, 0, "counter")
    first, old, *crowd = [Client(cluster, cluster.leader(0)) for _ in range(12)]
    readers = [Client(cluster, cluster.leader(0)) for _ in range(4)]
    first.ask("SET", large, "x" * 4000)
    monkeypatch.setattr(limits, "REPLIES_BYTES_MAX", 3000)
    held = HeldLetters(cluster, Prepare)
    first.send("MSET", busy, "1", far, "1")
    old.send("MSET", busy, "2", far, "2")
    cluster.pass_ms(400)
    tickets = [client.send("MSET", busy, "3", far, "3") for client in crowd]
    cluster.run()
    for _ in range(9):
        # Each reply ends a batch, and the commands behind it go to the front of those that wait.
        for reader in readers:
            if not (reader.session.under_way or reader.session.waiting):
                reader.send("INCR", counter)
                reader.send("GET", large)
        cluster.step()
        cluster.clock.us += 50_000
        for node in cluster.nodes.values():
            node.tick()
    held.release()
    assert [one.replies for one in crowd] == [{ticket: b"+OK\r\n"} for ticket in tickets]
    assert not old.replies
    cluster.pass_s(1)
    assert list(old.replies.values()) == [b"+OK\r\n"]


def beside_slow_scripts(monkeypatch):
    """Thirty clients each send a script of 100 ms, and another one sends transactions until these have ended.
    Returns the replies of both kinds."""
    cluster = Cluster(shards=2, election_timeout_us=1_000_000)
    near, far, counter = key_in(cluster, 0), key_in(cluster, 1), key_in(cluster, 1, "counter")
    spanning = Client(cluster, cluster.leader(0))
    workers = [Client(cluster, cluster.leader(1)) for _ in range(30)]
    run = Runner._run

    def slowly(runner, spec, *more):
        cluster.clock.us += 100_000 if spec.name == "EVAL" else 0
        return run(runner, spec, *more)

    monkeypatch.setattr(Runner, "_run", slowly)
    workers[0].node.commands.scripts.now_us = cluster.clock.now_us
    for worker in workers:
        worker.send("EVAL", "return redis.call('INCR', KEYS[1])", "1", counter)
    for _ in range(1000):
        if all(worker.replies for worker in workers):
            break
        if len(spanning.replies) == spanning.ticket:
            spanning.send("MSET", near, "1", far, "1")
        cluster.step()
        cluster.clock.us += 3000
        for node in cluster.nodes.values():
            node.tick()
    return [worker.replies[1] for worker in workers], list(spanning.replies.values())


@pytest.mark.slow
def test_a_transaction_gets_its_locks_although_slow_scripts_wait_for_seconds(monkeypatch):
    _, transactions = beside_slow_scripts(monkeypatch)
    assert len(transactions) > 10
    assert set(transactions) == {b"+OK\r\n"}


@pytest.mark.slow
def test_scripts_that_wait_for_each_other_are_not_refused_because_of_brief_locks(monkeypatch):
    scripts, _ = beside_slow_scripts(monkeypatch)
    assert scripts == [b":%d\r\n" % number for number in range(1, 31)]
