"""A connection in memory keeps its database if another thread makes the store close it."""

import secrets
from contextlib import suppress
from typing import Any

import pytest
import redis

import quoit
from quoit.client.memory_channel import Channel
from quoit.client.store import Progress, Store
from quoit.gateways.resp.connection import RespConnection


@pytest.mark.parametrize("cause", ["kill", "exception"])
@pytest.mark.parametrize("in_address", [True, False], ids=["address", "select"])
def test_a_select_lasts_if_its_connection_is_closed_just_afterwards(
    connect: Any, monkeypatch: pytest.MonkeyPatch, cause: str, in_address: bool
) -> None:
    name = secrets.token_hex(4)
    other, feed = quoit.connect(f"memory:{name}"), Store.feed

    def feed_and_switch_threads(store: Store, connection: Any, data: bytes) -> Progress:
        progress = feed(store, connection, data)
        if b"SELECT" in data:
            monkeypatch.setattr(Store, "feed", feed)
            if cause == "kill":
                other.client_kill_filter(_id=connection.session.id)
            else:
                store.crash(RecursionError())
                other.ping()
        return progress

    monkeypatch.setattr(Store, "feed", feed_and_switch_threads)
    db = connect(f"memory:{name}?db={2 if in_address else 0}")
    if not in_address:
        assert db.select(2)
    with suppress(redis.ConnectionError):
        db.ping()
    db.set("k", 1)
    assert list(other.info("keyspace")) == ["db2"]


@pytest.mark.slow
def test_a_pipeline_that_is_cut_off_after_its_wait_loses_its_select(
    connect: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    name = secrets.token_hex(4)
    db, other = connect(f"memory:{name}?db=2"), quoit.connect(f"memory:{name}?db=3")
    # A client calls this when it begins to wait.
    monkeypatch.setattr(Store, "pass_time", lambda *_: other.rpush("jobs", 1))
    pipeline = db.pipeline(transaction=False).select(3).blpop("jobs").set("k", bytes(17 << 20))
    with pytest.raises(quoit.OutcomeUnknown):
        pipeline.select(2).execute()
    assert db.client_info()["db"] == 2


@pytest.mark.slow
def test_a_pipeline_that_is_closed_while_another_thread_runs_its_rest_loses_its_select(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    name = secrets.token_hex(4)
    db, other = quoit.connect(f"memory:{name}?db=2"), quoit.connect(f"memory:{name}?db=3")
    fill, number = RespConnection.fill, db.client_id()

    def fill_and_switch_threads(connection: RespConnection, *facts: Any) -> None:
        fill(connection, *facts)
        if connection.session.id == number and not connection.is_waiting:
            db.connection_pool.disconnect()

    def push(*_: Any) -> float:
        with monkeypatch.context() as patch:
            patch.setattr(RespConnection, "fill", fill_and_switch_threads)
            other.rpush("jobs", 1)
        raise KeyboardInterrupt

    monkeypatch.setattr(Store, "pass_time", push)
    pipeline = db.pipeline(transaction=False).select(3).blpop("jobs")
    # The store would run the last SELECT of a short pipeline before the wait.
    for key in range(3000):
        pipeline.set(str(key), 1)
    with pytest.raises(KeyboardInterrupt):
        pipeline.select(2).execute()
    assert db.client_info()["db"] == 2


@pytest.mark.xfail(
    strict=True, reason="a pipeline that has waited counts as unfinished until its replies are read"
)
def test_a_pipeline_that_is_closed_during_its_last_reply_keeps_its_select(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    address = f"memory:{secrets.token_hex(4)}?db=2"
    db, other = quoit.connect(address), quoit.connect(address)
    next_reply, number = Channel.next_reply, db.client_id()

    def switch_threads_and_read(channel: Channel, *facts: Any) -> Any:
        if channel.served.session.id == number and channel.owes == 1:
            db.connection_pool.disconnect()
        return next_reply(channel, *facts)

    with monkeypatch.context() as patch:
        patch.setattr(Channel, "next_reply", switch_threads_and_read)
        patch.setattr(Store, "pass_time", lambda *_: other.rpush("jobs", 1))
        assert db.pipeline(transaction=False).blpop("jobs").select(4).execute()[-1]
    assert db.client_info()["db"] == 4
