"""Short writes whose contracts take long leave time for heartbeats and other clients."""

import pytest

from quoit.data import chunks
from quoit.data.glob import Glob
from quoit.data.scripts.cache import TURN_US
from quoit.data.scripts.interpreter import Interpreter
from tests.contracts.shop import library
from tests.unit.node.harness import Client, Cluster


def first_batch(monkeypatch, client, line, slow, each_us):
    """How many of 60 such commands run in one batch, if each call of `slow` (owner, name) takes so long."""
    cluster, function = client.cluster, getattr(*slow)

    def slowly(*args):
        cluster.clock.us += each_us
        return function(*args)

    monkeypatch.setattr(*slow, slowly)
    tickets = [client.send(*line.format(number).split()) for number in range(60)]
    cluster.turn(1)
    count = len(client.node.replicas[0].inflight[0].items)
    cluster.pass_ms(100)
    assert {client.replies[ticket][:1] for ticket in tickets} == {b":"}
    return count


@pytest.fixture
def client():
    client = Client(Cluster(1), 1)
    client.ask("SETBIT", "a:bits", "200000", "1")
    client.ask("RPUSH", "queue", *["x" * 100] * 100)
    client.ask("FUNCTION", "LOAD", library("*:bits", "return"))
    return client


@pytest.mark.parametrize(
    ("line", "slow"),
    [
        ("SETBIT a:bits {} 1", (chunks, "joined")),
        ("INCR other", (Glob, "matches")),
        ("RPUSH queue job", (Glob, "matches")),
    ],
)
def test_the_work_for_contracts_ends_a_batch(monkeypatch, client, line, slow):
    assert first_batch(monkeypatch, client, line, slow, 5000) <= TURN_US // 5000 + 1


@pytest.mark.parametrize("line", ["INCR b:bits", "EVAL return(redis.call('INCR','n')) 0"])
def test_commands_below_a_millisecond_do_not_end_a_batch(monkeypatch, client, line):
    """This is a documented limit."""
    assert first_batch(monkeypatch, client, line, (Interpreter, "_reply"), 900) == 60
