"""Subscribers and monitors read without sending first, so they miss the checks that precede a command."""

import asyncio
import itertools
import os
import uuid
from collections.abc import Callable
from contextlib import closing
from typing import Any

import pytest
import redis

import quoit
from quoit.client.deadline import Deadline, TooLate
from tests.client.fake import FakeNode
from tests.real.nodes import PATIENCE_S

SUBSCRIBED = b"*3\r\n+subscribe\r\n+news\r\n:1\r\n"


def _holds_in_a_child(check: Callable[[], bool]) -> bool:
    child = os.fork()
    if not child:
        try:
            os._exit(not check())
        finally:
            os._exit(1)
    return os.waitpid(child, 0)[1] == 0


def _monitored() -> FakeNode:
    return FakeNode(*(b'+OK\r\n+1.0 [0 lua] "%b"\r\n' % name for name in (b"parent", b"child")))


def test_a_forked_monitor_gets_lines_of_its_own() -> None:
    with closing(_monitored()) as node:
        db: Any = quoit.connect(f"redis://{node.address}")
        with db, db.monitor() as monitor:
            assert _holds_in_a_child(lambda: monitor.next_command()["command"] == "child")
            assert monitor.next_command()["command"] == "parent"


def test_a_forked_asyncio_monitor_gets_lines_of_its_own() -> None:
    async def main(db: Any) -> None:
        async with db, db.monitor() as monitor:
            assert _holds_in_a_child(
                lambda: asyncio.run(monitor.next_command())["command"] == "child"
            )
            assert (await monitor.next_command())["command"] == "parent"

    with closing(_monitored()) as node:
        asyncio.run(main(quoit.connect_async(f"redis://{node.address}")))


@pytest.mark.parametrize("has_message", [False, True])
def test_a_forked_subscriber_in_memory_is_refused(has_message: bool) -> None:
    def is_refused() -> bool:
        with pytest.raises(redis.ConnectionError, match="forked"):
            subscriber.get_message(timeout=0.001)
        return True

    db: Any = quoit.connect(f"memory:{uuid.uuid4()}")
    with db, db.pubsub() as subscriber:
        subscriber.subscribe("news")
        subscriber.get_message()
        if has_message:
            db.publish("news", "once")
        assert _holds_in_a_child(is_refused)
        assert bool(subscriber.get_message()) == has_message


def test_a_subscriber_without_channels_does_not_doubt_an_earlier_write() -> None:
    async def main(db: Any) -> None:
        async with db, db.pubsub() as subscriber:
            await db.set("k", 1)
            await subscriber.connect()  # As `run` does.
            subscriber.connection._reader.feed_eof()
            assert await subscriber.get_message() is None

    with closing(FakeNode()) as node:
        asyncio.run(main(quoit.connect_async(f"redis://{node.address}")))


def test_a_subscriber_subscribes_again_in_another_event_loop() -> None:
    with (
        closing(FakeNode(SUBSCRIBED, SUBSCRIBED)) as node,
        asyncio.Runner() as first,
        asyncio.Runner() as second,
    ):
        subscriber: Any = quoit.connect_async(f"redis://{node.address}").pubsub()
        first.run(subscriber.subscribe("news"))
        for runner in (first, second):
            assert runner.run(subscriber.get_message(timeout=PATIENCE_S))["type"] == "subscribe"
        assert not any(subscriber.connection.hosts.failures.values())
        second.run(subscriber.aclose())


def test_a_monitor_that_the_program_has_disconnected_blames_no_node() -> None:
    with closing(FakeNode()) as node:
        db: Any = quoit.connect(f"redis://{node.address}")
        with db, db.monitor() as monitor:
            db.connection_pool.disconnect()
            with pytest.raises(redis.ConnectionError):
                monitor.next_command()
            assert not any(monitor.connection.hosts.failures.values())


def test_an_asyncio_monitor_that_the_program_has_disconnected_blames_no_node() -> None:
    async def main(db: Any) -> None:
        async with db, db.monitor() as monitor:
            await db.connection_pool.disconnect()
            with pytest.raises(redis.ConnectionError):
                await monitor.next_command()
            assert not any(monitor.connection.hosts.failures.values())

    with closing(FakeNode()) as node:
        asyncio.run(main(quoit.connect_async(f"redis://{node.address}")))


@pytest.mark.parametrize("has_channel", [False, True])
def test_the_wait_of_a_listener_does_not_count_for_a_task_that_subscribes(
    has_channel: bool,
) -> None:
    async def main(db: Any) -> None:
        async with db, db.pubsub() as subscriber:
            await subscriber.connect()
            if has_channel:
                await subscriber.subscribe("news")
                await subscriber.get_message(timeout=PATIENCE_S)
            listener = asyncio.create_task(subscriber.get_message(timeout=PATIENCE_S))
            await asyncio.sleep(0)
            connection = subscriber.connection
            connection.socket_connect_timeout = PATIENCE_S
            connection._deadline._began_s -= 1000
            connection._deadline._sent_s -= 1000
            await connection.disconnect(nowait=True)
            await subscriber.subscribe("news")
            assert (await listener)["type"] == "subscribe"

    with closing(FakeNode(*[SUBSCRIBED] * 9)) as node:
        asyncio.run(main(quoit.connect_async(f"redis://{node.address}?wait=600")))


def test_a_second_task_of_a_subscriber_gets_a_connection_error_when_its_time_is_over(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    def refuse(deadline: Deadline) -> None:
        raise TooLate(redis.ConnectionError("too late"))

    async def main(db: Any) -> None:
        async with db, db.pubsub() as subscriber:
            await subscriber.connect()
            listener = asyncio.create_task(subscriber.get_message(timeout=PATIENCE_S))
            await asyncio.sleep(0)
            monkeypatch.setattr(Deadline, "check_login", refuse)
            await subscriber.connection.disconnect(nowait=True)
            for call in (subscriber.subscribe("news"), listener):
                with pytest.raises(redis.ConnectionError):
                    await call

    with closing(FakeNode()) as node:
        asyncio.run(main(quoit.connect_async(f"redis://{node.address}?wait=600")))


@pytest.mark.parametrize("query", ["", "?wait=600"])
def test_a_listener_without_channels_outlasts_several_breaks(
    query: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def main(db: Any) -> None:
        async with db, db.pubsub() as subscriber:
            await subscriber.connect()
            connection = subscriber.connection
            connection.socket_connect_timeout = PATIENCE_S
            usual = connection.read_response
            breaks = 0

            def end_wait() -> None:
                nonlocal breaks
                breaks += 1
                if query:
                    connection._deadline._began_s -= 150
                if breaks < 5:
                    connection._reader.feed_eof()
                else:
                    connection._reader.feed_data(SUBSCRIBED)

            async def read(**options: Any) -> Any:
                if options.get("push_request"):
                    asyncio.get_running_loop().call_soon(end_wait)
                return await usual(**options)

            connection.read_response = read
            assert (await subscriber.get_message(timeout=None))["type"] == "subscribe"

    monkeypatch.setattr("quoit.client.retries.real_s", itertools.count(step=2).__next__)
    monkeypatch.setattr("quoit.client.retries._PAUSE_MAX_S", 0)
    with closing(FakeNode()) as node:
        asyncio.run(main(quoit.connect_async(f"redis://{node.address}{query}")))
