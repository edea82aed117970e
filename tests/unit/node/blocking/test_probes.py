"""A repeated blocking command that waits for long asks now and then whether it has a receipt."""

import pytest

from tests.unit.node.blocking.test_delayed_pops import hand_over
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import key_in
from tests.unit.node.receipts.test_late_originals import connection


@pytest.mark.slow
@pytest.mark.parametrize("line", ["BLPOP {} {} 0", "BLMOVE {} {} LEFT LEFT 0"])
@pytest.mark.parametrize("fault", ["full disk", "full log", "hanging disks", "overload"])
def test_a_repetition_waits_through_a_fault(monkeypatch, line, fault):
    cluster = Cluster(shards=2)
    hand_over(cluster, 1)
    keys, worker = (key_in(cluster, 0), key_in(cluster, 1)), connection(cluster, 2, again=1)
    worker.ask(*line.format(*keys).split())
    cluster.pass_ms(29_000, tick_ms=100)
    leader = cluster.nodes[1].commands
    if fault == "full disk":
        for number in (3, 2, 1):
            cluster.disks[number].full(True)
            cluster.pass_ms(300)
    elif fault == "full log":
        monkeypatch.setattr(leader, "entry_bytes_max", lambda ends: ends << 20)
    elif fault == "hanging disks":
        cluster.held = {1, 2, 3}
    else:
        monkeypatch.setattr(leader, "pending_bytes", 1 << 40)
    cluster.pass_s(8)
    monkeypatch.undo()
    cluster.held = set()
    for disk in cluster.disks.values():
        disk.full(False)
    cluster.pass_s(3)
    Client(cluster, 1).ask("RPUSH", keys[0], "job")
    assert worker.replies[1].endswith(b"job\r\n")
    assert cluster.idle()


@pytest.mark.slow
def test_a_move_learns_what_another_attempt_has_taken_if_its_node_has_missed_the_push():
    cluster = Cluster()
    hand_over(cluster, 1)
    worker = connection(cluster, 3, again=1)
    worker.ask("BLMOVE", "queue", "work", "LEFT", "LEFT", "0")
    delayed = connection(cluster, 2, again=1)
    delayed.ask("BLMOVE", "queue", "work", "LEFT", "LEFT", "0")
    cluster.cut = {(1, 3)}
    Client(cluster, 2).ask("RPUSH", "queue", "job")
    cluster.cut = set()
    cluster.pass_ms(31_000, tick_ms=100)
    assert worker.replies == delayed.replies != {}


@pytest.mark.slow
@pytest.mark.parametrize("event", ["push", "unblock", "hang up", "stop"])
def test_what_happens_during_a_probe_takes_effect_after_it(event):
    cluster = Cluster()
    hand_over(cluster, 1)
    worker, closed = connection(cluster, 2, again=1), []
    worker.ask("BLPOP", "queue", "0")
    cluster.pass_ms(29_900, tick_ms=100)
    cluster.slow = {(2, 1)}
    cluster.pass_ms(400)
    wait = worker.node.commands.blocking[worker.session]
    assert wait.probes
    if event == "unblock":
        wait.waiting.unblock(worker.session, b"")
    elif event == "hang up":
        worker.node.commands.close_session(worker.session)
    elif event == "stop":
        wait.waiting.leave(worker.session, lambda: closed.append(True))
    Client(cluster, 1).ask("RPUSH", "queue", "job")
    cluster.release()
    cluster.run()
    assert (b"job" in worker.replies.get(1, b"")) == (event == "push")
    assert Client(cluster, 1).ask("LLEN", "queue") == b":%d\r\n" % (event != "push")
    assert bool(closed) == (event == "stop")
    assert cluster.idle()


def stepped_aside(cluster):
    """Returns a client of node 2 whose repeated pop has met another type, and is about to probe."""
    hand_over(cluster, 1)
    worker, other = connection(cluster, 2, again=1), Client(cluster, 1)
    worker.ask("BLPOP", "first", "queue", "0")
    other.ask("SET", "first", "text")
    other.ask("DEL", "first")
    cluster.pass_s(3)
    wait = worker.node.commands.blocking[worker.session]
    cluster.pass_ms(29_900 - (cluster.clock.us - wait.tried_us) // 1000, tick_ms=50)
    return worker


@pytest.mark.slow
def test_a_repetition_that_has_stepped_aside_waits_through_an_overload(monkeypatch):
    cluster = Cluster()
    worker = stepped_aside(cluster)
    monkeypatch.setattr(cluster.nodes[1].commands, "pending_bytes", 1 << 40)
    cluster.pass_s(2)
    monkeypatch.undo()
    Client(cluster, 1).ask("RPUSH", "queue", "job")
    assert worker.replies[1].endswith(b"job\r\n")


@pytest.mark.slow
def test_a_repetition_that_has_stepped_aside_gets_what_comes_during_its_probe():
    cluster = Cluster()
    worker = stepped_aside(cluster)
    cluster.slow = {(2, 1)}
    cluster.pass_ms(400)
    assert worker.node.commands.blocking[worker.session].trying
    Client(cluster, 1).ask("RPUSH", "queue", "job")
    cluster.release()
    cluster.run()
    assert worker.replies[1].endswith(b"job\r\n")


@pytest.mark.slow
def test_a_failed_probe_does_not_count_as_an_unknown_outcome(monkeypatch):
    """The alert for this counter says that clients were told so."""
    cluster = Cluster()
    hand_over(cluster, 1)
    worker = connection(cluster, 2, again=1)
    worker.ask("BLPOP", "queue", "0")
    monkeypatch.setattr(cluster.nodes[1].commands, "pending_bytes", 1 << 40)
    cluster.pass_ms(31_000, tick_ms=100)
    assert worker.node.commands.blocking[worker.session].attempts == 2
    assert worker.node.commands.counters["unknown_outcomes"] == 0


@pytest.mark.parametrize("again", [0, 1])
def test_ticks_spend_no_time_on_commands_whose_probes_are_not_due(monkeypatch, again):
    cluster = Cluster()
    worker, visited = connection(cluster, 2, again=again), []
    worker.ask("BLPOP", "queue", "0")
    waiting = worker.node.commands.blocking[worker.session].waiting
    monkeypatch.setattr(waiting, "_can_seal", visited.append)
    cluster.pass_s(1)
    assert not visited
    worker.node.commands.close_session(worker.session)
    assert not waiting._repeated


@pytest.mark.slow
@pytest.mark.parametrize("hangs_up", [False, True])
def test_a_job_that_an_unanswered_probe_holds_is_not_lost(hangs_up):
    cluster = Cluster()
    hand_over(cluster, 1)
    producer, other = Client(cluster, 1), Client(cluster, 2)
    earlier, worker = connection(cluster, 3, again=1), connection(cluster, 2, again=1)
    for client in (earlier, other, worker):
        client.ask("BLPOP", "queue", "0")
    cluster.pass_ms(29_700, tick_ms=100)
    cluster.slow = {(2, 1)}
    producer.send("RPUSH", "queue", "job")
    while not earlier.node.commands.blocking[earlier.session].trying:
        cluster.step()
    cluster.slow.add((1, 3))
    cluster.run()
    cluster.release((2, 1))
    cluster.run()
    for client in (earlier, other):
        client.node.commands.close_session(client.session)

    def lose(source, target, frame):
        if target == 2:
            frame.replies.clear()
        return frame

    cluster.edit = lose
    cluster.pass_ms(600)
    cluster.release()
    cluster.pass_s(7)
    cluster.edit = None
    if hangs_up:
        worker.node.commands.close_session(worker.session)
    cluster.pass_ms(25_000, tick_ms=100)
    assert producer.ask("LLEN", "queue") == b":%d\r\n" % hangs_up
    assert hangs_up or worker.replies[1].endswith(b"job\r\n")
    assert cluster.idle()


@pytest.mark.slow
@pytest.mark.parametrize("has_jobs", [False, True])
def test_a_probe_extends_the_time_of_the_next_client_only_if_there_may_be_jobs(has_jobs):
    cluster = Cluster()
    hand_over(cluster, 1)
    worker, other = connection(cluster, 2, again=1), Client(cluster, 2)
    worker.ask("BLPOP", "queue", "0")
    other.ask("BLPOP", "queue", "30.4")
    cluster.pass_ms(29_900, tick_ms=100)
    cluster.slow = {(2, 1)}
    cluster.pass_ms(400)
    if has_jobs:
        Client(cluster, 1).ask("RPUSH", "queue", "first", "job")
    cluster.pass_ms(200)
    assert other.replies == ({} if has_jobs else {1: b"*-1\r\n"})
    cluster.release()
    cluster.run()
    assert other.replies[1].endswith(b"job\r\n") == has_jobs


def with_silent_leader(cluster, *, probes):
    """Returns the wait of a repeated pop at node 2, whose frames no longer reach the leader."""
    hand_over(cluster, 1)
    worker = connection(cluster, 2, again=1)
    worker.ask("BLPOP", "queue", "0")
    cluster.pass_ms(29_900 if probes else 100, tick_ms=100)
    cluster.slow = {(2, 1)}
    cluster.pass_ms(400)
    return worker.node.commands.blocking[worker.session]


@pytest.mark.parametrize(("probes", "seconds"), [(False, 3), (True, 7)])
def test_unblock_waits_for_a_silent_leader_and_for_a_probe(probes, seconds):
    """These limits are in what-acknowledged-means.md and limits.md."""
    cluster = Cluster()
    wait = with_silent_leader(cluster, probes=probes)
    session = wait.item.origin
    wait.waiting.unblock(session, b"")
    cluster.pass_s(seconds)
    assert not session.sink.replies
    cluster.pass_s(2)
    assert session.sink.replies[1].startswith(b"-UNKNOWN")


@pytest.mark.slow
def test_a_node_that_stops_waits_for_an_unanswered_probe():
    """This limit is in limits.md."""
    cluster, closed = Cluster(), []
    wait = with_silent_leader(cluster, probes=True)
    wait.waiting.leave(wait.item.origin, lambda: closed.append(True))
    cluster.pass_s(3)
    assert not closed
    cluster.pass_s(2)
    assert closed


@pytest.mark.slow
def test_an_unanswered_probe_counts_as_a_repeated_and_refused_command():
    """This is in limits.md."""
    cluster = Cluster()
    wait = with_silent_leader(cluster, probes=True)
    cluster.pass_s(6)
    counters = cluster.nodes[2].commands.counters
    assert (counters["writes_repeated"], counters["refused"]) == (1, 1)
    assert not wait.item.origin.sink.replies


@pytest.mark.slow
def test_the_next_client_waits_for_the_probe_of_one_that_has_gone():
    """This limit is in limits.md."""
    cluster = Cluster()
    wait = with_silent_leader(cluster, probes=True)
    cluster.waiting.clear()
    cluster.release()
    other = Client(cluster, 2)
    other.ask("BLPOP", "queue", "0")
    other.node.commands.close_session(wait.item.origin)
    Client(cluster, 1).ask("RPUSH", "queue", "job")
    cluster.pass_s(3)
    assert not other.replies
    cluster.pass_s(2)
    assert other.replies[1].endswith(b"job\r\n")
