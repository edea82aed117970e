"""An asyncio subscriber leaves a frozen node, and no other one."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, closing
from typing import Any

import pytest
import redis

import quoit
from quoit.client import frozen
from tests.client.fake import SILENCE, FakeNode
from tests.client.test_listeners import SUBSCRIBED
from tests.real.nodes import PATIENCE_S
from tests.unit.gateways.harness import Place, encode
from tests.unit.gateways.test_pause import Clock


@asynccontextmanager
async def _suspicious(answer: bytes = SILENCE) -> AsyncIterator[Any]:
    """A subscriber on whose node a command has just timed out. A probe of that node gets `answer`."""
    with (
        closing(FakeNode(SUBSCRIBED, SILENCE, answer)) as first,
        closing(FakeNode(SUBSCRIBED)) as second,
    ):
        db: Any = quoit.connect_async(f"redis://{first.address},{second.address}")
        async with db, db.pubsub() as subscriber, db.client() as other:
            await subscriber.subscribe("news")
            await subscriber.get_message(timeout=PATIENCE_S)
            assert await subscriber.get_message() is None
            await other.connection.send_command("GET", "k")
            while b"GET" not in first.names:
                await asyncio.sleep(0.001)
            other.connection.socket_timeout = 0.001
            with pytest.raises(redis.TimeoutError):
                await other.connection.read_response()
            yield subscriber


@pytest.mark.parametrize(
    ("results", "message", "moves"),
    [
        ([None, True, None], "", True),
        ([None, None, None, False, None, True, None], "", True),
        ([None, None, None, False, True], "", False),
        ([None, True, True], "", False),
        ([None, True, None, True], "read", False),
        ([None, True, None, True], "unread", False),
        ([None, True, None, None, True, None, True], "in the parser", False),
    ],
)
def test_a_subscriber_leaves_only_a_silent_node(
    monkeypatch: pytest.MonkeyPatch, results: list[bool | None], message: str, moves: bool
) -> None:
    async def main() -> None:
        rest = iter(results)

        async def probe(*args: Any) -> bool | None:
            if message == "in the parser":
                if subscriber.connection.messages == 1:
                    subscriber.connection._reader.feed_data(2 * SUBSCRIBED)
                    await subscriber.get_message(timeout=PATIENCE_S)
            elif message:
                subscriber.connection._reader.feed_data(SUBSCRIBED)
            if message == "read":
                await subscriber.get_message(timeout=PATIENCE_S)
                assert await subscriber.get_message() is None
            return next(rest)

        monkeypatch.setattr(frozen.Check, "_probe", probe)
        async with _suspicious() as subscriber:
            connection, port = subscriber.connection, subscriber.connection.port
            await asyncio.wait([connection.check._task])
            assert not list(rest)
            assert connection._writer.is_closing() == moves
            if moves:
                assert (await subscriber.get_message(timeout=PATIENCE_S))["type"] == "subscribe"
                assert connection.port != port

    asyncio.run(main())


def test_a_node_that_asks_for_a_password_is_not_frozen(monkeypatch: pytest.MonkeyPatch) -> None:
    async def main() -> None:
        async with _suspicious(b"-NOAUTH Authentication required.\r\n") as subscriber:
            await subscriber.connection.check._task
            assert not subscriber.connection._writer.is_closing()
            assert subscriber.connection.check is None

    monkeypatch.setattr(frozen, "_STEP_S", PATIENCE_S)
    asyncio.run(main())


@pytest.mark.parametrize("password", [b"", b"secret"])
def test_a_node_that_has_paused_its_clients_is_not_frozen(password: bytes) -> None:
    """It still delivers messages, which a subscriber would miss while it moves."""
    with closing(FakeNode()) as node:
        assert asyncio.run(frozen._answers(("127.0.0.1", node.port), None))
    (probe,) = node.asked
    place = Place(password=password)
    Clock(place)
    assert place.client(trusted=True).raw(encode("CLIENT", "PAUSE", "60000")) == b"+OK\r\n"
    assert place.client().raw(encode(*probe))


def test_closing_the_last_subscriber_ends_the_check() -> None:
    async def main() -> None:
        async with _suspicious() as subscriber:
            task = subscriber.connection.check._task
        await asyncio.wait([task])
        assert task.cancelled()

    asyncio.run(main())
