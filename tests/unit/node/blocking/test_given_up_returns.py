"""A node warns when it gives up a popped element. The warning has neither the key nor the element."""

import pytest
from structlog.testing import capture_logs

from quoit.base import limits
from quoit.node.services import returning
from quoit.runtime.driver import Driver
from tests.contracts.shop import library
from tests.unit.node import harness
from tests.unit.node.blocking.test_late_returns import abandon, cut_off, length, wait
from tests.unit.node.disk.test_full_disk import fill
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import HeldReads
from tests.unit.node.receipts.test_receipts import count
from tests.unit.node.splits.test_splitting import split
from tests.unit.runtime.test_driver import options, run, until

pytestmark = pytest.mark.slow
EVENT = "pop_not_returned"


@pytest.fixture
def warnings(monkeypatch):
    found = []

    def trace(event, /, **facts):
        if event == EVENT:
            found.append(facts)

    monkeypatch.setattr(harness, "_quiet", trace)
    return found


def warning(reason, step="push", count=1):
    return {"db": 0, "step": step, "reason": reason, "count": count}


@pytest.mark.parametrize("counts", [False, True])
@pytest.mark.parametrize(
    "words", [("SET", "q", "x"), ("FUNCTION", "LOAD", library("q*", "return {err=key}"))]
)
def test_a_node_warns_if_the_key_does_not_take_its_element_back(warnings, counts, words):
    cluster = Cluster()
    abandon(cluster, cluster.follower(), counts=counts)
    Client(cluster, cluster.leader()).ask(*words)
    cluster.release()
    wait(cluster, 1)
    assert warnings == [warning("the command got an error")]


@pytest.mark.parametrize(
    "limit, reason",
    [("RETURN_US_MAX", "it has failed for a day"), ("LATE_RETURNS_MAX", "too many are waiting")],
)
def test_returns_that_exceed_a_limit_together_share_a_warning(warnings, monkeypatch, limit, reason):
    monkeypatch.setattr(returning, "_LATE_US", 0)
    monkeypatch.setattr(limits, limit, 0)
    cluster = Cluster()
    for queue in "qr":
        abandon(cluster, cluster.follower(), queue)
    fill(cluster)
    cluster.release()
    wait(cluster, 1)
    assert warnings == [warning(reason, count=2)]


def test_a_node_warns_if_it_never_learns_what_a_pop_has_taken(warnings, monkeypatch):
    monkeypatch.setattr(returning, "_PATIENCE_US", 0)
    cluster = Cluster()
    split(cluster, at=16_383)
    node = cluster.follower()
    abandon(cluster, node, counts=True)
    with cut_off(cluster, node):
        wait(cluster, 6)
    assert warnings == [warning("it is too old to be repeated", "pop")]


@pytest.mark.parametrize("is_fetched", [False, True])
def test_an_element_that_is_safe_causes_no_warning(warnings, is_fetched):
    cluster = Cluster()
    node = cluster.follower()
    abandon(cluster, node, counts=True)
    if is_fetched:
        client = Client(cluster, cluster.leader())
        count(client, 1, again=1)
        assert b"job" in client.ask("BLPOP", "q", "0")
    cluster.release()
    wait(cluster, 1)
    cluster.members[node].waiting.note_stop()
    assert length(cluster) == 1 - is_fetched and not warnings


@pytest.mark.parametrize("is_paused", [False, True])
def test_a_node_that_stops_warns_of_its_unfinished_returns(warnings, is_paused):
    cluster = Cluster()
    node = cluster.follower()
    abandon(cluster, node)
    if is_paused:
        fill(cluster)
    cluster.release()
    if not is_paused:
        cluster.slow.add((node, cluster.leader()))
    cluster.run()
    returns = cluster.members[node].waiting.returns
    assert len(returns.paused) == is_paused
    cluster.members[node].waiting.note_stop()
    assert warnings == [warning("the node stops")]


def test_the_warning_of_a_stop_reaches_the_log(tmp_path):
    async def main():
        driver = Driver(options(tmp_path))
        await driver.start()
        await until(lambda: driver.node.serving)
        driver.node.commands.dispatch = lambda *arguments: None
        waiting, pop = driver.member.waiting, [b"BLPOP", b"q", b"0"]
        one = returning.Return(waiting.returns, waiting.take_pipeline(), 0, 2, pop, None, None, 0)
        one.put_back(b"*2\r\n$1\r\nq\r\n$3\r\njob\r\n")
        await driver.stop(0)

    with capture_logs() as logs:
        run(main)
    assert {"event": EVENT, "log_level": "warning", **warning("the node stops")} in logs


@pytest.mark.parametrize("is_replaced", [False, True])
def test_a_push_to_the_second_key_causes_a_warning_only_if_it_fails(warnings, is_replaced):
    cluster = Cluster()
    other, client = Client(cluster, cluster.leader()), Client(cluster, cluster.follower())
    other.ask("RPUSH", "q", "job")
    count(client, 1)
    cluster.slow.add((other.number, client.number))
    client.ask("BLPOP", "empty", "q", "0")
    client.node.commands.close_session(client.session)
    if is_replaced:
        other.ask("SET", "q", "x")
    cluster.release()
    wait(cluster, 1)
    assert warnings == [warning("the command got an error")] * is_replaced


@pytest.mark.parametrize("counts", [False, True])
def test_a_node_that_stops_warns_of_a_pop_without_a_reply(warnings, counts):
    cluster = Cluster()
    node = cluster.follower()
    # Neither a pop that waits in line nor a move can lose anything.
    Client(cluster, node).ask("BLPOP", "empty", "0")
    abandon(cluster, node, counts=counts)
    Client(cluster, node).ask("BLMOVE", "a", "b", "LEFT", "LEFT", "0")
    cluster.members[node].waiting.note_stop()
    assert warnings == [warning("the node stops", "pop")]


@pytest.mark.xfail(strict=True, reason="any error in a pop's receipt causes the warning")
def test_a_pop_that_a_contract_has_refused_causes_no_warning(warnings):
    cluster = Cluster()
    other, client = Client(cluster, cluster.leader()), Client(cluster, cluster.follower())
    other.ask("RPUSH", "q", "job", "job")
    other.ask("FUNCTION", "LOAD", library("q*", "return {err=key}"))
    count(client, 1)
    cluster.slow.add((other.number, client.number))
    client.ask("BLPOP", "q", "0")
    with cut_off(cluster, client.number):
        pass
    wait(cluster, 2)
    assert length(cluster) == 2 and not warnings


@pytest.mark.parametrize("is_repeated", [False, True])
def test_a_node_that_stops_warns_of_a_probe_only_if_its_pop_was_repeated(warnings, is_repeated):
    cluster = Cluster()
    client = Client(cluster, cluster.follower())
    count(client, 1, depth=2, again=2 * is_repeated)
    client.send("BLPOP", "q", "0")
    client.ask("INCR", "n")
    HeldReads(cluster, b"XREAD")
    cluster.pass_s(31)
    waiting = cluster.members[client.number].waiting
    assert waiting.of[client.session].probes
    waiting.note_stop()
    assert warnings == [warning("the node stops", "pop")] * is_repeated


@pytest.mark.xfail(strict=True, reason="without a leader, any repeated pop may have an element")
def test_an_idle_worker_causes_no_warning_when_the_whole_cluster_stops(warnings):
    cluster = Cluster()
    cluster.stop(1)
    cluster.stop(2)
    client = Client(cluster, 3)
    count(client, 1, again=1)
    client.ask("BLPOP", "empty", "0")
    client.node.commands.close_session(client.session)
    wait(cluster, 5)
    cluster.members[3].waiting.note_stop()
    assert not warnings
