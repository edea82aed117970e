"""A pipeline that visits another database must not leave the pool's later commands there (errors.md)."""

import asyncio
from contextlib import suppress
from uuid import uuid4

import pytest
import redis

import quoit
from quoit.client.simulated_lines import _Channel
from quoit.client.store import store_named
from tests.client.test_numbers import db, losses
from tests.client.test_select_in_pipelines import cluster

__all__ = ["cluster", "db", "losses"]


def _close_connections(db):
    db.close() if isinstance(db, redis.Redis) else db.aclose()


def _lose_request(monkeypatch):
    """Let the next send succeed although its node has gone, as TCP does."""
    usual = _Channel.sendall

    def lose(channel, data):
        monkeypatch.setattr(_Channel, "sendall", usual)
        channel.close()

    monkeypatch.setattr(_Channel, "sendall", lose)


def _visit(db, meanwhile=lambda: None, home=0):
    with db.pipeline() as pipe:
        pipe.watch("a")
        pipe.select(1)
        meanwhile()
        pipe.multi()
        return pipe.incr("n").select(home).execute()[0]


@pytest.mark.parametrize("lost", [0, 1, 2])
@pytest.mark.parametrize("home", [0, 2])
def test_a_watching_pipeline_returns_for_good(cluster, db, losses, lost, home):
    db.select(home)
    assert _visit(db, lambda: setattr(losses, "left", lost), home) == 1
    _close_connections(db)
    assert (db.client_info()["db"], cluster.client(db=1).get("n")) == (home, b"1")


def test_a_watching_pipeline_returns_for_good_at_its_second_attempt(cluster, db):
    with pytest.raises(redis.WatchError):
        _visit(db, lambda: cluster.client().set("a", 1))
    _visit(db)
    _close_connections(db)
    assert db.client_info()["db"] == 0


def test_a_lost_transaction_loses_its_select(db):
    with pytest.raises(redis.WatchError):
        _visit(db, lambda: _close_connections(db))
    assert db.client_info()["db"] == 0


def test_a_select_after_watch_lasts_once_its_transaction_has_ended(db):
    with db.pipeline() as pipe:
        pipe.watch("a")
        pipe.select(1)
    _close_connections(db)
    assert db.client_info()["db"] == 1


@pytest.mark.parametrize("crashes", [False, True])
def test_a_lost_transaction_in_memory_loses_its_select(connect, crashes):
    name = uuid4().hex
    db = connect(f"memory:{name}")

    def lose():
        store_named(name).crash(RecursionError()) if crashes else _close_connections(db)

    with pytest.raises(redis.WatchError):
        _visit(db, lose)
    assert db.client_info()["db"] == 0


def test_a_pipeline_in_memory_that_is_cut_off_loses_its_select(connect):
    db = connect(f"memory:{uuid4().hex}")
    db.select(2)
    with pytest.raises(quoit.OutcomeUnknown):
        db.pipeline(transaction=False).select(1).set("k", bytes(17 << 20)).select(2).execute()
    assert db.client_info()["db"] == 2


@pytest.mark.slow
def test_a_cancelled_pipeline_in_memory_loses_its_select():
    async def main():
        url = f"memory:{uuid4().hex}"
        async with quoit.connect_async(url) as db, quoit.connect_async(url) as other:
            pipe = db.pipeline(transaction=False).select(1).blpop("jobs", 0)
            for _ in range(5000):
                pipe.get("k")
            task = asyncio.create_task(pipe.select(0).execute())
            while not (task.done() or (await other.info("clients"))["blocked_clients"]):
                await asyncio.sleep(0.001)
            task.cancel()
            with pytest.raises(asyncio.CancelledError):
                await task
            assert (await db.client_info())["db"] == 0

    asyncio.run(main())


@pytest.mark.parametrize("choices", [(1, 0), (0,), (99,)])
def test_a_queued_select_does_not_last_because_another_one_followed_watch(db, choices):
    with db.pipeline() as pipe:
        pipe.watch("a")
        for number in choices:
            with suppress(redis.ResponseError):
                pipe.select(number)
        pipe.multi()
        pipe.select(1).incr("n").execute()
        pipe.select(0).execute()
    _close_connections(db)
    assert db.client_info()["db"] == 0


@pytest.mark.parametrize("fault", ["closed", "unsent", "unanswered"])
def test_a_select_after_watch_lasts_if_only_unwatch_gets_lost(db, losses, monkeypatch, fault):
    with db.pipeline() as pipe:
        pipe.watch("a")
        pipe.select(1)
        if fault == "closed":
            _close_connections(db)
        elif fault == "unsent":
            _lose_request(monkeypatch)
        else:
            losses.left = 1
    assert db.client_info()["db"] == 1


def test_a_select_after_watch_lasts_if_unwatch_needs_no_server(db):
    with db.pipeline() as pipe:
        pipe.watch("a")
        pipe.select(1)
        _close_connections(db)
        pipe.unwatch()
    assert db.client_info()["db"] == 1


def test_a_select_after_watch_lasts_in_memory_if_only_unwatch_gets_lost(connect):
    db = connect(f"memory:{uuid4().hex}")
    with db.pipeline() as pipe:
        pipe.watch("a")
        pipe.select(1)
        _close_connections(db)
    assert db.client_info()["db"] == 1


@pytest.mark.parametrize("is_in_memory", [False, True])
def test_an_exception_of_the_program_loses_the_select_of_a_lost_transaction(cluster, is_in_memory):
    db = quoit.connect(f"memory:{uuid4().hex}") if is_in_memory else cluster.client()
    with pytest.raises(KeyError):
        _visit(db, lambda: (db.close(), {}["missing"]))
    assert db.client_info()["db"] == 0


@pytest.mark.parametrize("is_closed", [False, True])
@pytest.mark.parametrize("line", ["GET a", "SELECT 0", "SELECT 99", "WATCH b"])
def test_a_caught_watch_error_loses_the_select(db, losses, line, is_closed):
    with db.pipeline() as pipe:
        pipe.watch("a")
        pipe.select(1)
        _close_connections(db) if is_closed else setattr(losses, "left", 1)
        with pytest.raises(redis.WatchError):
            pipe.execute_command(*line.split())
    assert db.client_info()["db"] == 0


@pytest.mark.parametrize("has_failed", [False, True])
def test_a_single_client_keeps_its_select_unless_it_gets_an_error(db, losses, has_failed):
    with db.client() as single:
        single.execute_command("WATCH", "a")
        single.select(1)
        losses.left = 1
        if has_failed:
            with pytest.raises(redis.WatchError):
                single.get("a")
        single.execute_command("UNWATCH")
        assert single.client_info()["db"] == (0 if has_failed else 1)


def test_a_transaction_that_never_reaches_its_node_loses_its_select(cluster, db, monkeypatch):
    with pytest.raises(redis.WatchError):
        _visit(db, lambda: _lose_request(monkeypatch))
    assert (db.client_info()["db"], cluster.client(db=1).get("n")) == (0, None)


@pytest.mark.parametrize("cause", ["lost watch", "subscriber"])
def test_a_replaced_connection_knows_the_usual_database(cluster, db, losses, cause):
    with pytest.raises(redis.WatchError):
        _visit(db, lambda: cluster.client().set("a", 1))
    if cause == "subscriber":
        with db.pubsub() as subscriber:
            subscriber.subscribe("c")
    else:
        with db.pipeline() as pipe:
            pipe.watch("a")
            losses.left = 1
            with pytest.raises(redis.WatchError):
                pipe.get("a")
    _visit(db)
    _close_connections(db)
    assert db.client_info()["db"] == 0


def test_a_select_after_watch_does_not_change_which_database_is_the_usual_one(db):
    """errors.md states this limit."""
    with db.pipeline() as pipe:
        pipe.watch("a")
        pipe.select(2)
    _visit(db, home=2)
    assert db.client_info()["db"] == 2
    _close_connections(db)
    assert db.client_info()["db"] == 1


def test_an_interrupted_select_counts_even_if_the_node_refuses_it(db, monkeypatch):
    """errors.md states this limit."""
    with monkeypatch.context() as patch, pytest.raises(KeyError):
        patch.setattr(_Channel, "wait", lambda *_: {}["missing"])
        db.select(99)
    for _ in range(2):
        with pytest.raises(redis.ResponseError, match="out of range"):
            db.select(0)
