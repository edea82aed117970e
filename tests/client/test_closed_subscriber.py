"""An asyncio subscriber that is closed in an outage releases its connection before its listener has ended."""

import asyncio
from contextlib import closing
from typing import Any

import pytest
import redis

import quoit
from tests.client.fake import HANG_UP, FakeNode
from tests.real.nodes import PATIENCE_S


@pytest.mark.skipif(redis.VERSION < (8, 2), reason="the listener of a closed subscriber goes on")
def test_the_next_task_repeats_its_write_recognizably(monkeypatch: pytest.MonkeyPatch) -> None:
    async def main() -> None:
        paused, reconnected, resume = asyncio.Event(), asyncio.Event(), asyncio.Event()

        async def refuse() -> None:
            del connection._connect
            raise ConnectionRefusedError("refused")

        async def pause(pause_s: float) -> None:
            if asyncio.current_task() is not listener:
                resume.set()
                await asyncio.wait([listener])
            elif not paused.is_set():
                paused.set()
                await subscriber.aclose()
            else:
                reconnected.set()
                await resume.wait()

        db: Any = quoit.connect_async(
            f"redis://{node.address}", max_connections=1, socket_connect_timeout=PATIENCE_S
        )
        async with db, db.pubsub() as subscriber:
            await db.select(2)
            await subscriber.subscribe("a")
            connection = subscriber.connection
            connection._connect = refuse
            monkeypatch.setattr("redis.asyncio.retry.sleep", pause)
            listener = asyncio.create_task(subscriber.get_message(timeout=None))
            listener.add_done_callback(lambda task: reconnected.set())
            await reconnected.wait()
            node.greetings.clear()
            assert await db.incr("n") == 1
            assert b"AGAIN" in node.greetings[-1]
            assert [b"SELECT", b"2"] in node.greetings
            assert type(listener.exception()) is redis.ConnectionError
        assert not connection.is_connected

    with closing(FakeNode(HANG_UP, HANG_UP, b":1\r\n")) as node:
        node.once = b":1\r\n"
        asyncio.run(main())
