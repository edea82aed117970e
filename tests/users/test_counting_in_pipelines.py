"""The gateway counts and lists keys with a session of its own, but in the order of the client's pipeline."""

import gc
import sys

import pytest

from quoit.base.slots import slot_of
from quoit.node.dispatcher import Dispatcher

SLOT = slot_of(b"a")
QUESTIONS = ["INFO keyspace", f"CLUSTER COUNTKEYSINSLOT {SLOT}", f"CLUSTER GETKEYSINSLOT {SLOT} 9"]


@pytest.mark.parametrize("question", QUESTIONS)
@pytest.mark.parametrize("write", ["SET a 1", "MSET a 1 b 1 c 1"])
def test_a_question_sees_the_earlier_writes_and_no_later_ones(cluster, question, write):
    line = cluster.line()
    empty = line(question)
    line(write)
    filled = line(question)
    line("FLUSHALL")
    assert empty != filled
    line.send(question, write, question, "DEL a", "FLUSHALL", question)
    assert [line.take() for _ in range(6)] == [empty, b"OK", filled, 1, b"OK", empty]


@pytest.mark.parametrize("question", QUESTIONS)
@pytest.mark.parametrize("has_begun", [False, True])
def test_the_writes_behind_a_question_run_although_the_client_has_gone(
    cluster, question, has_begun
):
    line = cluster.line(cluster.follower("a"))
    commands = cluster.member(line.node).commands
    line.send(*([] if has_begun else ["SET b 1"]), question, "SET a 1")
    end_us = cluster.end_us(1)
    while not commands.forwarder.sent:
        assert cluster.step(end_us)
    line.connection.connection_lost(None)
    cluster.run(0.5)
    assert not commands.pending and cluster.line()("GET a") == b"1"


@pytest.mark.parametrize("question", QUESTIONS)
def test_an_answered_question_is_freed_without_the_garbage_collector(cluster, question):
    line = cluster.line()
    gc.disable()
    try:
        connection = line.connection
        references = sys.getrefcount(connection)
        line(question)
        assert sys.getrefcount(connection) == references
    finally:
        gc.enable()


@pytest.mark.parametrize("question", QUESTIONS)
def test_the_questions_of_a_pipeline_wait_for_a_leader_together(cluster, question):
    line = cluster.line()
    cluster.kill(2)
    cluster.kill(3)
    line.send(*[question] * 20)
    cluster.run(10)
    assert all(str(line.take(0)).startswith("CLUSTERDOWN") for _ in range(20))


def test_a_write_waits_for_all_questions_before_it(cluster):
    line = cluster.line(cluster.leader("a"))
    empty = [line(question) for question in reversed(QUESTIONS)]
    line.send(*reversed(QUESTIONS), "SET a 1", QUESTIONS[1], QUESTIONS[2], "DEL a")
    assert [line.take() for _ in range(7)] == [*empty, b"OK", 1, [b"a"], 1]


def test_long_listings_of_a_pipeline_do_not_pile_up(cluster, monkeypatch):
    """Their replies together could exceed what a client may leave unread."""
    start, together = Dispatcher.start_aside, []

    def counted(commands, owner, item):
        together.append(owner.under_way + 1)
        start(commands, owner, item)

    monkeypatch.setattr(Dispatcher, "start_aside", counted)
    line = cluster.line()
    line("SET a 1")
    line.send(*[f"CLUSTER GETKEYSINSLOT {SLOT} 500"] * 10)
    assert [line.take() for _ in range(10)] == [[b"a"]] * 10
    assert max(together) == 2
