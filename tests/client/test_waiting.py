"""Clients that wait: blocking commands, subscribers, and tasks that are cancelled meanwhile."""

import asyncio
import os
import secrets
import signal
import threading
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, nullcontext, suppress
from typing import Any

import pytest
import redis
import uvloop

import quoit
from quoit.client.careful import AsyncCareful
from quoit.client.simulated import SimulatedCluster
from quoit.client.store import store_named
from tests.client.fake import SILENCE, FakeNode
from tests.client.plain import KINDS, Plain
from tests.real.nodes import PATIENCE_S


@pytest.fixture
def node() -> Iterator[FakeNode]:
    with closing(FakeNode()) as found:
        yield found


async def _turns(count: int) -> None:
    for _ in range(count):
        await asyncio.sleep(0)


@pytest.mark.parametrize("turns", range(1, 5))
def test_a_task_can_be_cancelled_while_it_sends(node: FakeNode, turns: int) -> None:
    async def main() -> None:
        async with quoit.connect_async(f"redis://{node.address}") as db:
            await db.set("k", 1)
            node.answers.append(SILENCE)
            task = asyncio.ensure_future(db.incr("n"))
            await _turns(turns)
            task.cancel()
            await asyncio.wait([task])
            assert task.cancelled()

    asyncio.run(main())


@pytest.mark.parametrize("turns", range(5))
def test_a_task_can_be_cancelled_while_a_store_in_memory_wakes_it(turns: int) -> None:
    async def main() -> None:
        db = quoit.connect_async(f"memory:{secrets.token_hex(4)}")
        task = asyncio.ensure_future(db.blpop(["q"], 100))
        await _turns(5)
        await db.rpush("q", "a")
        await _turns(turns)
        was_running = task.cancel()
        await asyncio.wait([task])
        assert task.cancelled() == was_running

    asyncio.run(main())


def test_a_cancelled_pop_ends_although_a_child_process_has_its_socket(node: FakeNode) -> None:
    """Otherwise the node would give the next element to nobody."""

    async def main() -> None:
        async with quoit.connect_async(f"redis://{node.address}") as db:
            await db.set("k", 1)
            (connection,) = db.connection_pool._available_connections
            inherited = os.dup(connection._writer.get_extra_info("socket").fileno())
            try:
                node.answers.append(SILENCE)
                task = asyncio.ensure_future(db.blpop(["q"], 0))
                while b"BLPOP" not in node.names:
                    await asyncio.sleep(0.001)
                task.cancel()
                assert await asyncio.to_thread(node.ended.wait, PATIENCE_S)
            finally:
                os.close(inherited)

    asyncio.run(main())


def test_an_unread_pop_ends_although_a_child_process_has_its_socket(node: FakeNode) -> None:
    async def main() -> None:
        db: Any = quoit.connect_async(f"redis://{node.address}")
        await db.set("k", 1)
        (connection,) = db.connection_pool._available_connections
        with connection._writer.get_extra_info("socket").dup():
            node.answers.append(SILENCE)
            db.parse_response = lambda *args, **options: 1 / 0
            with pytest.raises(ZeroDivisionError):
                await db.blpop(["q"], 0)
            assert await asyncio.to_thread(node.ended.wait, PATIENCE_S)
        await db.aclose()

    asyncio.run(main())


@pytest.mark.parametrize("is_ignored", [False, True])
def test_uvloop_shuts_a_socket_down_only_if_sigpipe_is_ignored(
    node: FakeNode, is_ignored: bool
) -> None:
    """uvloop can write the rest of a long pipeline after `abort`. The test writes in its place."""

    async def main() -> None:
        db: Any = quoit.connect_async(f"redis://{node.address}")
        await db.set("k", 1)
        (connection,) = db.connection_pool._available_connections
        with connection._writer.get_extra_info("socket").dup() as same:
            node.answers.append(SILENCE)
            db.parse_response = lambda *args, **options: 1 / 0
            with pytest.raises(ZeroDivisionError):
                await db.blpop(["q"], 0)
            with pytest.raises(BrokenPipeError) if is_ignored else nullcontext():
                same.send(b"*")
        await db.aclose()

    previous = signal.signal(signal.SIGPIPE, signal.SIG_IGN if is_ignored else lambda *args: None)
    try:
        uvloop.run(main())
    finally:
        signal.signal(signal.SIGPIPE, previous)


def test_a_subscriber_keeps_its_messages_when_another_connection_fails() -> None:
    cluster = SimulatedCluster()
    db = cluster.client()
    subscriber = db.pubsub()
    subscriber.subscribe("news")
    messages = subscriber.listen()
    assert next(messages)["type"] == "subscribe"
    db.publish("news", "hello")
    cluster.lose_reply()
    with pytest.raises(quoit.OutcomeUnknown):
        db.incr("n")
    assert next(messages)["data"] == b"hello"
    subscriber.connection.connect()  # As `listen` does before it waits.
    db.publish("news", "more")
    assert next(messages)["data"] == b"more"


@pytest.mark.slow
def test_a_subscriber_reads_its_messages_and_then_leaves_a_frozen_node() -> None:
    cluster = SimulatedCluster()
    db = cluster.client()
    subscriber = db.pubsub()
    subscriber.subscribe("news")
    messages = subscriber.listen()
    assert next(messages)["type"] == "subscribe"
    db.publish("news", "hello")
    cluster.pause(1)
    db.get("k")
    assert next(messages)["data"] == b"hello"
    began = cluster.now
    assert next(messages)["type"] == "subscribe"
    assert cluster.now - began < 5


def test_an_asyncio_subscriber_keeps_its_messages_when_another_connection_fails() -> None:
    cluster = SimulatedCluster()

    async def main() -> None:
        async with cluster.async_client() as db, db.pubsub() as subscriber:
            await subscriber.subscribe("news")
            messages = subscriber.listen()
            assert (await anext(messages))["type"] == "subscribe"
            await db.publish("news", "hello")
            cluster.lose_reply()
            with pytest.raises(quoit.OutcomeUnknown):
                await db.incr("n")
            await subscriber.subscribe("more")
            assert (await anext(messages))["data"] == b"hello"

    asyncio.run(main())


@pytest.mark.slow
def test_a_blocking_command_in_a_pipeline_waits_as_long_as_it_is_told() -> None:
    cluster = SimulatedCluster()
    db = cluster.client(socket_timeout=0.5)
    pipeline = db.pipeline(transaction=False)
    pipeline.incr("n")
    pipeline.blpop(["q"], 1.5)
    assert pipeline.execute() == [1, None]
    (connection,) = db.connection_pool._available_connections
    assert (connection.socket_timeout, connection.host) == (0.5, "n1")


def test_a_blocking_command_in_an_asyncio_pipeline_has_no_time_out(node: FakeNode) -> None:
    async def main() -> None:
        async with quoit.connect_async(f"redis://{node.address}", socket_timeout=PATIENCE_S) as db:
            await db.set("k", 1)
            (connection,) = db.connection_pool._available_connections
            node.answers.extend([b":1\r\n", SILENCE])
            pipeline: Any = db.pipeline(transaction=False)
            task = asyncio.ensure_future(pipeline.incr("n").blpop(["q"], 0).execute())
            while b"BLPOP" not in node.names or connection._unread != 1:
                await asyncio.sleep(0.001)
            assert connection.socket_timeout is None
            task.cancel()
            await asyncio.wait([task])
            assert connection.socket_timeout == PATIENCE_S

    asyncio.run(main())


@pytest.mark.parametrize("seconds", [0, 1000])
def test_closing_a_client_in_memory_ends_the_wait_of_its_thread(seconds: int) -> None:
    name = secrets.token_hex(4)
    db = quoit.connect(f"memory:{name}")
    ended = threading.Event()

    def work() -> None:
        with suppress(redis.ConnectionError):
            db.blpop(["q"], seconds)
        ended.set()

    threading.Thread(target=work, daemon=True).start()
    while not any(pipe.notify for pipe in list(store_named(name).pipes.values())):
        ended.wait(0.001)
    db.close()
    assert ended.wait(PATIENCE_S)


def test_another_thread_gets_the_messages_of_a_subscriber_in_memory() -> None:
    """Older releases of redis-py ask the connection nothing else before they look for a message."""
    db = quoit.connect(f"memory:{secrets.token_hex(4)}")
    with db.pubsub() as subscriber, ThreadPoolExecutor(1) as thread:
        for change in (subscriber.subscribe, subscriber.unsubscribe):
            change("news")
            assert thread.submit(subscriber.connection.can_read).result()
            assert thread.submit(subscriber.get_message).result()["channel"] == b"news"


def test_closing_a_subscriber_in_memory_ends_the_wait_for_a_message() -> None:
    name = secrets.token_hex(4)
    subscriber = quoit.connect(f"memory:{name}").pubsub()
    subscriber.subscribe("news")
    subscriber.get_message()
    found: list[Any] = []
    thread = threading.Thread(
        target=lambda: found.append(subscriber.get_message(timeout=1000)), daemon=True
    )
    thread.start()
    while not any(pipe.notify for pipe in list(store_named(name).pipes.values())):
        thread.join(0.001)
    subscriber.close()
    thread.join(PATIENCE_S)
    assert found == [None]


def test_closing_a_client_in_memory_ends_the_wait_of_its_task() -> None:
    async def main() -> None:
        db = quoit.connect_async(f"memory:{secrets.token_hex(4)}")
        task = asyncio.ensure_future(db.blpop(["q"], 1000))
        await _turns(5)
        await db.aclose()
        await _turns(10)
        assert isinstance(task.exception(), redis.ConnectionError)

    asyncio.run(main())


def test_a_command_goes_on_if_another_task_closes_its_connection_at_the_end_of_the_login(
    node: FakeNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    introduce = AsyncCareful._introduce

    async def introduce_and_close(connection: AsyncCareful) -> None:
        monkeypatch.setattr(AsyncCareful, "_introduce", introduce)
        await introduce(connection)
        await connection.disconnect(nowait=True)

    async def main() -> None:
        url = f"redis://{node.address}"
        async with quoit.connect_async(url, single_connection_client=True) as db:
            await db.connection_pool.disconnect()
            monkeypatch.setattr(AsyncCareful, "_introduce", introduce_and_close)
            assert await db.set("k", 1) is True

    asyncio.run(main())
    assert node.names == [b"SET"]


def test_other_tasks_run_while_a_subscriber_in_memory_asks_for_messages_in_a_loop() -> None:
    async def main() -> None:
        db = quoit.connect_async(f"memory:{secrets.token_hex(4)}")
        async with db, db.pubsub(ignore_subscribe_messages=True) as subscriber:
            await subscriber.subscribe("news")
            publisher = asyncio.ensure_future(db.publish("news", "hello"))
            messages = [await subscriber.get_message() for _ in range(20)]
            await publisher
            assert [one["data"] for one in messages if one] == [b"hello"]

    asyncio.run(main())


@pytest.mark.parametrize("was_subscribed", [False, True])
def test_a_task_waits_for_messages_in_memory_while_it_has_no_channels(was_subscribed: bool) -> None:
    """Servers of websockets have one task that reads, while others subscribe and unsubscribe."""

    async def main() -> None:
        db = quoit.connect_async(f"memory:{secrets.token_hex(4)}")
        async with db, db.pubsub() as subscriber:
            await subscriber.connect()
            if was_subscribed:
                await subscriber.subscribe("old")
                await subscriber.unsubscribe("old")
                for _ in range(2):
                    assert await subscriber.get_message()
            assert await subscriber.get_message() is None
            reader = asyncio.ensure_future(subscriber.get_message(timeout=PATIENCE_S))
            await _turns(5)
            await subscriber.subscribe("new")
            assert (await reader)["channel"] == b"new"

    asyncio.run(main())


def test_a_thread_waits_for_messages_in_memory_after_it_has_left_its_last_channel(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    name = secrets.token_hex(4)
    subscriber = quoit.connect(f"memory:{name}").pubsub()
    subscriber.subscribe("old")
    subscriber.unsubscribe("old")
    for _ in range(2):
        subscriber.parse_response()
    # Another thread subscribes while this one waits.
    monkeypatch.setattr(store_named(name), "wait", lambda *_: subscriber.subscribe("new") or True)
    assert subscriber.parse_response() == [b"subscribe", b"new", 1]


@pytest.mark.parametrize("kind", KINDS)
def test_a_wait_for_a_message_in_memory_ends_although_the_program_has_frozen_time(
    kind: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    looks = iter(range(10))

    def frozen() -> float:
        assert next(looks, None) is not None, "the subscriber waits for ever"
        return 1.0

    url = f"memory:{secrets.token_hex(8)}"
    with asyncio.Runner() as runner:
        db: Any = (
            Plain(quoit.connect_async(url), runner.run) if kind == "async" else quoit.connect(url)
        )
        with db.pubsub() as subscriber, monkeypatch.context() as patch:
            subscriber.subscribe("news")
            assert subscriber.get_message(timeout=1)["type"] == "subscribe"
            # This is what freezegun does with `real_asyncio=True`.
            patch.setattr(runner.get_loop(), "time", time.monotonic)
            patch.setattr(time, "monotonic", frozen)
            assert subscriber.get_message(timeout=0.01) is None


@pytest.mark.slow
def test_a_consumer_learns_that_its_stream_in_memory_has_expired() -> None:
    """No other client calls the store meanwhile."""
    db = quoit.connect("memory:")
    db.xgroup_create("s", "g", mkstream=True)
    db.pexpire("s", 50)
    with pytest.raises(redis.ResponseError, match="NOGROUP"):
        db.xreadgroup("g", "c", {"s": ">"}, block=int(PATIENCE_S * 1000))
