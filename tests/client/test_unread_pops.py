"""An exception ends a call after its BLPOP was sent, and before the client waits for the reply. redis-py then
leaves the connection open."""

import asyncio
import inspect
import signal
from contextlib import suppress
from functools import partial
from typing import Any

import pytest
import redis

from quoit.client.simulated import SimulatedCluster
from quoit.client.testing import MemoryStore, quoit_memory

__all__ = ["quoit_memory"]

both = pytest.mark.parametrize("kind", ["client", "async_client"])


class Limit(BaseException):
    pass


def _stop(*args: Any, **options: Any) -> None:
    raise Limit


async def _done(result: Any) -> Any:
    return await result if inspect.isawaitable(result) else result


@pytest.fixture(params=["memory", "cluster"])
def store(request: pytest.FixtureRequest, quoit_memory: MemoryStore) -> Any:
    return quoit_memory if request.param == "memory" else SimulatedCluster(nodes=1)


def _keeps_a_job(store: Any) -> bool:
    run = getattr(store, "run", lambda seconds: None)
    with store.client() as other:
        run(0.1)
        other.rpush("jobs", "job")
        run(0.1)
        return bool(other.lpop("jobs"))


@both
@pytest.mark.parametrize("is_single", [False, True])
def test_an_interrupted_pop_takes_no_later_job(store: Any, kind: str, is_single: bool) -> None:
    async def check() -> None:
        db = getattr(store, kind)(single_connection_client=is_single)
        await _done(db.set("a", "A"))
        db.parse_response = _stop
        with pytest.raises(Limit):
            await _done(db.blpop("jobs", 0))
        del db.parse_response
        is_told = not is_single or "should_reconnect" in inspect.getsource(type(db).__base__)
        assert _keeps_a_job(store) == is_told
        assert await _done(db.get("a")) == b"A"
        await _done(getattr(db, "aclose", db.close)())

    asyncio.run(check())


@both
def test_the_pop_of_a_failed_pipeline_takes_no_later_job(store: Any, kind: str) -> None:
    async def check() -> None:
        db = getattr(store, kind)()
        db.set_response_callback("GET", _stop)
        with pytest.raises(Limit):
            await _done(db.pipeline(transaction=False).get("a").blpop("jobs", 0).execute())
        assert _keeps_a_job(store)
        await _done(db.connection_pool.disconnect())

    asyncio.run(check())


@both
def test_the_next_command_does_not_get_the_reply_to_the_pop(store: Any, kind: str) -> None:
    """These are the steps of a pipeline whose first reply cannot be converted. The newest redis-py would
    close the connection by itself."""

    async def check() -> None:
        db = getattr(store, kind)(single_connection_client=True)
        await _done(db.set("a", "A"))
        connection, db.connection = db.connection, None
        commands = connection.pack_commands([("GET", "a"), ("BLPOP", "jobs", 2)])
        await _done(connection.send_packed_command(commands))
        await _done(connection.read_response())
        await _done(db.connection_pool.release(connection))
        assert await _done(db.get("a")) == b"A"
        await _done(getattr(db, "aclose", db.close)())

    asyncio.run(check())


def test_an_interrupted_pop_after_watch_goes_on(store: Any) -> None:
    with store.client() as db, db.pipeline() as tx:
        tx.watch("a")
        tx.parse_response = _stop
        with pytest.raises(Limit):
            tx.blpop("jobs", 0)
        assert not _keeps_a_job(store)


def test_a_pop_that_somebody_awaits_survives_the_release(quoit_memory: MemoryStore) -> None:
    async def check() -> None:
        async with quoit_memory.async_client() as db, quoit_memory.async_client() as other:
            single = await db.client()
            pop = asyncio.ensure_future(single.blpop("jobs", 0))
            while not (await other.info("clients"))["blocked_clients"]:
                await asyncio.sleep(0)
            await db.connection_pool.release(single.connection)
            await other.rpush("jobs", "job")
            assert list(await pop) == [b"jobs", b"job"]
            single.connection = None

    asyncio.run(check())


@both
@pytest.mark.parametrize("closes", [False, True])
def test_an_interrupted_pop_lets_no_transaction_run_without_its_watch(
    store: Any, kind: str, closes: bool
) -> None:
    async def check() -> None:
        db = getattr(store, kind)(single_connection_client=True)
        await _done(db.execute_command("WATCH", "a"))
        db.parse_response = _stop
        with pytest.raises(Limit):
            await _done(db.blpop("jobs", 0))
        del db.parse_response
        with store.client() as other:
            other.set("a", "newer")
        if closes:
            await _done(db.connection.disconnect())
        with pytest.raises(redis.RedisError if closes else redis.WatchError, match="after WATCH"):
            await _done(db.execute_command("MULTI"))
        await _done(getattr(db, "aclose", db.close)())

    asyncio.run(check())


@both
def test_the_select_before_an_interrupted_pop_does_not_last(store: Any, kind: str) -> None:
    async def check() -> None:
        db = getattr(store, kind)()
        pipeline = db.pipeline(transaction=False).select(1).blpop("jobs", 0).select(0)
        pipeline.parse_response = _stop
        with pytest.raises(Limit):
            await _done(pipeline.execute())
        with store.client() as other:
            other.set("a", "A")
        assert await _done(db.get("a")) == b"A"
        await _done(db.connection_pool.disconnect())

    asyncio.run(check())


@both
@pytest.mark.parametrize("is_raw", [False, True])
def test_a_write_whose_reply_nobody_wants_keeps_its_connection(
    store: Any, kind: str, is_raw: bool
) -> None:
    """Closing would discard what asyncio has not sent yet, and what the node has not begun."""

    async def check() -> None:
        db = getattr(store, kind)(single_connection_client=True)
        await _done(db.ping())
        connection, db.connection = db.connection, None
        send = partial(connection.send_command, "SET", "a", "A")
        await _done(send() if is_raw else connection.retry.call_with_retry(send, _stop))
        await _done(db.connection_pool.release(connection))
        assert connection.is_connected
        await _done(db.connection_pool.disconnect())

    asyncio.run(check())


@both
def test_a_raw_pop_survives_a_look_at_its_connection(store: Any, kind: str) -> None:
    """kombu sends its pops in this way. redis-py calls `should_reconnect` for its debug log."""

    async def check() -> None:
        db = getattr(store, kind)(single_connection_client=True)
        await _done(db.ping())
        await _done(db.connection.send_command("BRPOP", "jobs", 0))
        assert not db.connection.should_reconnect()
        assert not _keeps_a_job(store)
        assert await _done(db.connection.read_response()) == [b"jobs", b"job"]
        await _done(getattr(db, "aclose", db.close)())

    asyncio.run(check())


@both
def test_a_connection_is_replaced_after_suppressed_replies(store: Any, kind: str) -> None:
    async def check() -> None:
        db = getattr(store, kind)(single_connection_client=True)
        await _done(db.client_setname("loader"))
        commands = [("CLIENT", "REPLY", "OFF"), ("SET", "a", "A"), ("CLIENT", "REPLY", "ON")]
        await _done(db.connection.send_packed_command(db.connection.pack_commands(commands)))
        await _done(db.connection.read_response())
        assert await _done(db.client_getname()) is None
        assert await _done(db.get("a")) == b"A"
        await _done(getattr(db, "aclose", db.close)())

    asyncio.run(check())


async def _interrupt_a_pop_after_watch_and_select(db: Any) -> None:
    await _done(db.execute_command("WATCH", "a"))
    await _done(db.select(1))
    db.parse_response = _stop
    with pytest.raises(Limit):
        await _done(db.blpop("jobs", 0))
    del db.parse_response


@both
def test_the_select_of_a_transaction_ends_with_its_pop(
    quoit_memory: MemoryStore, kind: str
) -> None:
    async def check(other: Any) -> None:
        db = getattr(quoit_memory, kind)(single_connection_client=True)
        await _interrupt_a_pop_after_watch_and_select(db)
        # The store forgets closed connections when it runs a command.
        other.ping()
        with pytest.raises(redis.WatchError):
            await _done(db.ping())
        other.ping()
        with suppress(redis.ConnectionError):
            await _done(db.ping())
        await _done(db.set("a", "A"))
        assert other.get("a") == b"A"
        await _done(getattr(db, "aclose", db.close)())

    with quoit_memory.client() as other:
        asyncio.run(check(other))


def test_asyncio_fails_once_more_after_a_pop_has_ended_its_watch(quoit_memory: MemoryStore) -> None:
    async def check() -> None:
        async with quoit_memory.async_client(single_connection_client=True) as db:
            await _interrupt_a_pop_after_watch_and_select(db)
            for error in (redis.WatchError, redis.ConnectionError):
                with pytest.raises(error):
                    await db.incr("n")
            assert await db.incr("n") == 1

    asyncio.run(check())


@both
def test_an_earlier_error_reply_does_not_end_a_raw_pop(store: Any, kind: str) -> None:
    async def check() -> None:
        db = getattr(store, kind)(single_connection_client=True)
        await _done(db.set("a", "A"))
        connection = db.connection
        policy = connection.retry
        await _done(connection.send_command("LPOP", "a"))
        with pytest.raises(redis.ResponseError):
            await _done(policy.call_with_retry(connection.read_response, _stop))
        await _done(connection.send_command("BRPOP", "jobs", 0))
        assert not connection.should_reconnect()
        assert not _keeps_a_job(store)
        assert await _done(connection.read_response()) == [b"jobs", b"job"]
        await _done(getattr(db, "aclose", db.close)())

    asyncio.run(check())


@pytest.mark.parametrize("is_single", [False, True])
def test_a_signal_ends_a_pop_whose_socket_cannot_be_shut_down(is_single: bool) -> None:
    async def check() -> None:
        cluster = SimulatedCluster(nodes=1)
        db: Any = cluster.async_client(single_connection_client=is_single, max_connections=1)
        db.parse_response = lambda *args, **options: signal.raise_signal(signal.SIGUSR1)
        with pytest.raises(Limit):
            await db.blpop("jobs", 0)
        del db.parse_response
        is_told = not is_single or "should_reconnect" in inspect.getsource(type(db).__base__)
        assert _keeps_a_job(cluster) == is_told
        assert await db.ping()
        await db.aclose()

    previous = signal.signal(signal.SIGUSR1, _stop)
    try:
        asyncio.run(check())
    finally:
        signal.signal(signal.SIGUSR1, previous)


@pytest.mark.parametrize("is_awaited", [False, True])
def test_a_cancelled_pop_in_memory_ends_before_its_task_runs_again(
    quoit_memory: MemoryStore, is_awaited: bool
) -> None:
    async def run() -> int:
        db: Any = quoit_memory.async_client()
        pop = asyncio.create_task(db.blpop("jobs", 0))
        while not (await db.info("clients"))["blocked_clients"]:
            await asyncio.sleep(0)
        pop.cancel()
        if is_awaited:
            await asyncio.wait([pop])
        quoit_memory.client().rpush("jobs", "a")
        await asyncio.wait([pop])
        return int(await db.llen("jobs"))

    assert asyncio.run(run()) == 1


def test_a_pop_in_memory_ends_if_its_task_is_cancelled_just_after_it_was_woken(
    quoit_memory: MemoryStore,
) -> None:
    async def run() -> int:
        db, pusher = quoit_memory.async_client(), quoit_memory.client()
        pops = db.pipeline(transaction=False).blpop("first", 0).blpop("jobs", 0)
        task = asyncio.create_task(pops.execute())
        while not pusher.info()["blocked_clients"]:
            await asyncio.sleep(0)
        # The timer of a waiting XREADGROUP wakes its task in the same way, ten times a second.
        pusher.rpush("first", "job")
        await asyncio.sleep(0)
        assert task.cancel()
        pusher.rpush("jobs", "job")
        await asyncio.wait([task])
        return int(await db.llen("jobs"))

    assert asyncio.run(run()) == 1
