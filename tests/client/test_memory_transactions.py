"""Something happens to a connection in memory between WATCH and EXEC."""

import asyncio
from collections.abc import Callable
from typing import Any

import pytest
import redis

from quoit import OutcomeUnknown
from quoit.client.store import Store, store_named
from quoit.client.testing import MemoryStore, quoit_memory

__all__ = ["quoit_memory"]

Connect = Callable[..., Any]


def _kill_clients(store: MemoryStore) -> None:
    with store.client() as other:
        other.client_kill_filter(_type="normal", skipme=True)


def _restart(store: MemoryStore) -> None:
    store_named(store.url.removeprefix("memory:")).crash(RecursionError())


def _disconnect(db: Any) -> None:
    if isinstance(db, redis.Redis):
        db.connection_pool.disconnect()
    else:
        db._run(db.connection_pool.disconnect())


@pytest.mark.parametrize("fault", [_kill_clients, _restart])
def test_a_transaction_fails_if_both_sides_have_closed_its_connection(
    connect: Connect, quoit_memory: MemoryStore, fault: Callable[[MemoryStore], None]
) -> None:
    db = connect(quoit_memory.url)
    with db.pipeline() as tx:
        tx.watch("a")
        fault(quoit_memory)
        db.set("a", "newer")
        _disconnect(db)
        tx.multi()
        with pytest.raises(redis.WatchError):
            tx.set("a", "older").execute()
    assert db.get("a") == b"newer"


@pytest.mark.parametrize("is_collected", [False, True])
def test_a_transaction_fails_if_the_loop_of_its_pop_was_closed(
    quoit_memory: MemoryStore, is_collected: bool
) -> None:
    db: Any = quoit_memory.async_client()
    tx = db.pipeline()

    async def begin() -> Any:
        await tx.watch("a")
        pop = tx.blpop("jobs", 0)
        # This runs the pop until it waits. Unlike a task, it is not cancelled when the loop ends.
        pop.send(None)
        return pop

    async def commit() -> None:
        tx.multi()
        with pytest.raises(redis.WatchError):
            await tx.set("a", "older").execute()
        assert await db.get("a") == b"newer"
        await db.aclose()

    pop = asyncio.run(begin())
    with quoit_memory.client() as other:
        other.set("a", "newer")
    if is_collected:
        pop.close()
    asyncio.run(commit())
    pop.close()


@pytest.mark.slow
def test_a_pop_waits_after_an_exception_in_its_transaction(
    connect: Connect, quoit_memory: MemoryStore
) -> None:
    db = connect(quoit_memory.url, single_connection_client=True, decode_responses=True)
    db.set("a", b"\xff")
    db.execute_command("WATCH", "a")
    with pytest.raises(UnicodeDecodeError):
        db.get("a")
    assert db.blpop("jobs", 0.2) is None
    with quoit_memory.client() as other:
        other.rpush("jobs", "job")
        assert other.lpop("jobs") == b"job"


@pytest.mark.parametrize("is_killed", [False, True])
def test_single_commands_fail_only_once_after_their_transaction_was_lost(
    connect: Connect, quoit_memory: MemoryStore, is_killed: bool
) -> None:
    """A documented limit: other stores raise WatchError until the transaction has ended."""
    db = connect(quoit_memory.url, single_connection_client=True)
    db.execute_command("MULTI")
    if is_killed:
        _kill_clients(quoit_memory)
    else:
        _disconnect(db)
    with pytest.raises(redis.ConnectionError):
        db.incr("n")
    assert db.incr("n") == 1


@pytest.mark.parametrize("is_collected", [False, True])
def test_a_transaction_fails_if_a_closed_loop_has_not_read_the_reply_to_its_pop(
    quoit_memory: MemoryStore, is_collected: bool
) -> None:
    db: Any = quoit_memory.async_client()
    tx, other = db.pipeline(), quoit_memory.client()

    async def begin() -> Any:
        await tx.watch("a")
        pop = tx.blpop("jobs", 0)
        pop.send(None)
        other.rpush("jobs", "job")
        return pop

    async def commit() -> None:
        tx.multi()
        with pytest.raises(redis.WatchError):
            await tx.set("a", "older").execute()
        await db.aclose()

    pop = asyncio.run(begin())
    other.set("a", "newer")
    if is_collected:
        pop.close()
    asyncio.run(commit())
    pop.close()
    assert other.get("a") == b"newer"


@pytest.mark.parametrize("is_closed", [False, True])
def test_a_transaction_fails_after_a_pop_with_an_unknown_outcome(
    connect: Connect, quoit_memory: MemoryStore, monkeypatch: pytest.MonkeyPatch, is_closed: bool
) -> None:
    def restart(*_: object) -> float:
        _restart(quoit_memory)
        with quoit_memory.client() as other:
            other.set("a", "newer")
        return 0

    db = connect(quoit_memory.url)
    monkeypatch.setattr(Store, "pass_time", restart)
    with db.pipeline() as tx:
        tx.watch("a")
        with pytest.raises(OutcomeUnknown):
            tx.blpop("jobs", 0)
        if is_closed:
            _disconnect(db)
        tx.multi()
        with pytest.raises(redis.WatchError):
            tx.set("a", "older").execute()
    assert db.get("a") == b"newer"


def test_single_commands_fail_twice_if_their_connection_is_closed_during_a_pop(
    quoit_memory: MemoryStore, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A documented limit."""

    def disconnect(*_: object) -> float:
        _disconnect(db)
        return 0

    db: Any = quoit_memory.client(single_connection_client=True)
    monkeypatch.setattr(Store, "pass_time", disconnect)
    db.execute_command("WATCH", "a")
    with pytest.raises(redis.ConnectionError):
        db.blpop("jobs", 0)
    with pytest.raises(redis.ConnectionError, match="nothing was changed"):
        db.incr("n")
    assert db.incr("n") == 1


def test_a_closed_single_client_refuses_only_the_first_multi(quoit_memory: MemoryStore) -> None:
    db: Any = quoit_memory.client(single_connection_client=True)
    db.execute_command("WATCH", "a")
    db.set("a", "newer")
    db.close()
    with pytest.raises(redis.WatchError):
        db.execute_command("MULTI")
    db.execute_command("MULTI")
    assert db.execute_command("EXEC") == []
