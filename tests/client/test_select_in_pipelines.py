"""A pipeline or a transaction can leave its connection in another database than the one that it opens in."""

import itertools
from contextlib import suppress
from functools import partial

import pytest
import redis

from quoit.client import simulated
from quoit.client.simulated_lines import _Channel
from tests.client.test_numbers import db, losses

__all__ = ["db", "losses"]


@pytest.fixture(scope="module")
def cluster():
    """Databases 1 and 2 are in other shards than the key `n` of database 0, and so are their receipts."""
    with pytest.MonkeyPatch.context() as patch:
        usual = simulated.Options
        patch.setattr(simulated, "Options", lambda **given: partial(usual, **given)(shards=4))
        return simulated.SimulatedCluster()


def _pipelined(db, lines):
    pipe = db.pipeline(transaction=False)
    for line in lines.split(";"):
        pipe.execute_command(*line.split())
    return pipe.execute(raise_on_error=False)


def _one_by_one(db, lines):
    for line in lines.split(";"):
        with suppress(redis.ResponseError):
            db.execute_command(line)


def _counts(cluster):
    return {number: int(n) for number in range(3) if (n := cluster.client(db=number).get("n"))}


@pytest.mark.parametrize("send", [_pipelined, _one_by_one])
@pytest.mark.parametrize(
    ("lines", "number"),
    [
        ("select 1", 1),
        ("SELECT 1;SELECT 0", 0),
        ("SELECT 1;SELECT 99;SELECT", 1),
        ("MULTI;GET a;SELECT 1;GET a;EXEC", 1),
        ("MULTI;SELECT 1;SELECT 99;watch a;EXEC", 1),
        ("MULTI;SELECT 1;EXEC;SELECT 2", 2),
        ("MULTI;SELECT 1;DISCARD", 0),
        ("MULTI;SELECT 1;NONSENSE;EXEC", 0),
        ("watch a;SET a 1;MULTI;SELECT 1;EXEC", 0),
    ],
)
def test_a_write_is_repeated_in_the_database_of_its_first_attempt(
    cluster, db, losses, send, lines, number
):
    send(db, lines)
    for count in (1, 2):
        losses.left = count
        assert db.incr("n") == count
    assert _counts(cluster) == {number: 2}


@pytest.mark.parametrize(("ending", "number"), [("DISCARD", 0), ("NONSENSE;EXEC", 0), ("EXEC", 1)])
def test_a_select_that_was_only_queued_does_not_count_for_a_repetition(
    cluster, db, losses, ending, number
):
    _pipelined(db, "MULTI;GET a")
    _one_by_one(db, f"SELECT 1;{ending}")
    losses.left = 1
    db.incr("n")
    assert _counts(cluster) == {number: 1}
    losses.left = 1
    assert db.get("n") == (None if number else b"1"), "only a repeated write needs that database"


def test_a_write_counts_once_after_a_reset_in_a_pipeline(cluster, db, losses):
    db.select(1)
    _pipelined(db, "RESET")
    losses.left = 1
    db.incr("n")
    assert _counts(cluster) == {0: 1}


@pytest.mark.parametrize("transaction", [False, True])
def test_a_repeated_pipeline_begins_where_it_began_before(cluster, db, losses, transaction):
    for number in (1, 2):
        losses.left = 1
        db.pipeline(transaction=transaction).incr("n").select(number).incr("n").execute()
    assert _counts(cluster) == {0: 1, 1: 2, 2: 1}


def test_a_connection_that_repeats_no_write_opens_in_the_usual_database(cluster, db, losses):
    _pipelined(db, "SELECT 1")
    for call in (db.incr, db.get, db.incr):
        losses.left = 1
        call("n")
    assert _counts(cluster) == {0: 1, 1: 1}


@pytest.mark.parametrize("step", range(1, 8))
def test_a_write_counts_once_if_any_step_of_the_next_login_fails(cluster, db, monkeypatch, step):
    _pipelined(db, "SELECT 1")
    wait, steps = _Channel.wait, itertools.count()

    def lossy(channel, seconds):
        data = wait(channel, seconds)
        channel.pipe.closed = next(steps) in (0, step)
        return b"" if channel.pipe.closed else data

    with monkeypatch.context() as patch:
        patch.setattr(_Channel, "wait", lossy)
        assert db.incr("n") == 1
    assert _counts(cluster) == {1: 1}
