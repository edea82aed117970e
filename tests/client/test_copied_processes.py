"""Copies of a process must not share the name under which a connection numbers its writes."""

import asyncio
import copy
import os

import pytest

from quoit.client import numbers
from quoit.client.simulated import SimulatedCluster
from tests.client.plain import Plain
from tests.client.test_numbers import Losses, cluster, db, losses
from tests.known_limits import beyond

__all__ = ["cluster", "db", "losses"]


@pytest.fixture
def clock_s(monkeypatch: pytest.MonkeyPatch) -> list[float]:
    """How far the wall clock has jumped, as it does when a saved process goes on."""
    jump_s, wall_s = [0.0], numbers._wall_s
    monkeypatch.setattr(numbers, "_wall_s", lambda: wall_s() + jump_s[0])
    return jump_s


def connection_of(db):
    (connection,) = db.connection_pool._available_connections
    return connection


def restored(cluster: SimulatedCluster, db, *, is_closed: bool):
    """A client with the name and the numbers of `db`. Unless it `is_closed`, it learns only by sending that
    its connection is dead."""
    twin = cluster.client()
    twin.ping()
    ours, saved = connection_of(twin).numbers, connection_of(db).numbers
    for field in saved.__slots__:
        setattr(ours, field, copy.copy(getattr(saved, field)))
    if is_closed:
        twin.close()
    else:
        channel = connection_of(twin)._sock
        channel.sendall = lambda data: channel.pipe.close()
    return twin


@pytest.mark.parametrize(
    ("age_s", "is_closed"),
    [(70, True), (70, False), beyond("a young image looks like a short pause", 10, False)],
)
def test_copies_of_a_saved_process_get_their_own_replies(cluster, db, clock_s, age_s, is_closed):
    db.mset({"{a}1": "first", "{a}2": "second"})
    one, other = (restored(cluster, db, is_closed=is_closed) for _ in range(2))
    clock_s[0] += age_s
    assert [one.getdel("{a}1"), other.getdel("{a}2")] == [b"first", b"second"]


def test_copies_whose_first_command_is_a_read_can_write(cluster, db, clock_s):
    one, other = (restored(cluster, db, is_closed=False) for _ in range(2))
    clock_s[0] += 70
    for twin in (one, other):
        twin.ping()
        for command in ("MULTI", "INCR n", "EXEC"):
            twin.execute_command(*command.split())
    assert db.get("n") == b"2"


@pytest.mark.parametrize("first", ["INCR", "GET", "pipeline", "transaction", "WATCH"])
def test_writes_count_once_after_an_idle_minute(db, losses: Losses, clock_s, first):
    clock_s[0] += 70
    if first == "GET":
        db.get("n")
    with db.pipeline(transaction=first != "pipeline") as pipeline:
        if first == "WATCH":
            pipeline.watch("n")
            pipeline.multi()
        losses.left = 1
        if first in ("INCR", "GET"):
            assert db.incrby("n", 2) == 2
        else:
            assert pipeline.incr("n").incr("n").execute() == [1, 2]
    losses.left = 1
    assert db.incr("n") == 3


def test_a_connection_keeps_the_name_of_an_unanswered_write(db, losses: Losses, clock_s):
    """Its later writes keep a late attempt from running."""
    losses.left = 1
    db.incr("n")
    name = connection_of(db).numbers._name
    clock_s[0] += 70
    db.incr("n")
    assert connection_of(db).numbers._name == name


@pytest.mark.parametrize("is_closed", [False, True])
def test_a_child_that_sends_by_itself_has_its_own_connection_and_name(db, monkeypatch, is_closed):
    connection = Plain(connection_of(db), db._run) if isinstance(db, Plain) else connection_of(db)
    parents = db.client_id(), connection.numbers._name
    if is_closed:
        connection.disconnect()
    child = os.getpid() + 1
    with monkeypatch.context() as patch:
        patch.setattr(os, "getpid", lambda: child)
        connection.send_command("CLIENT", "ID")
        assert connection.read_response() != parents[0]
        assert connection.numbers._name != parents[1]
        connection.disconnect()


def test_a_new_event_loop_does_not_make_a_connection_keep_its_name(cluster, clock_s):
    db = cluster.async_client()
    asyncio.run(db.incr("n"))
    name = connection_of(db).numbers._name
    clock_s[0] += 70
    asyncio.run(db.incr("n"))
    assert connection_of(db).numbers._name != name


def test_a_failed_login_does_not_make_a_connection_keep_its_name(db, losses: Losses, clock_s):
    db.incr("n")
    name = connection_of(db).numbers._name
    db.aclose() if isinstance(db, Plain) else db.close()
    clock_s[0] += 70
    losses.left = 1
    assert db.incr("n") == 2
    assert connection_of(db).numbers._name != name


@pytest.mark.parametrize("lines", [["INCR n"], ["INCR n", "GET n"]])
def test_a_connection_keeps_the_name_of_a_write_whose_reply_nobody_has_read(db, clock_s, lines):
    connection = Plain(connection_of(db), db._run) if isinstance(db, Plain) else connection_of(db)
    for line in lines:
        connection.send_command(*line.split())
    name = connection.numbers._name
    clock_s[0] += 70
    db.incr("n")
    assert connection.numbers._name == name
