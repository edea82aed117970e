"""A store in memory has no thread of its own, but its subscribers hear of keys that expire."""

import asyncio

import pytest

import quoit
from tests.real.nodes import until

EXPIRED = "__keyevent@0__:expired"


@pytest.mark.slow
def test_a_waiting_thread_hears_that_a_key_has_expired() -> None:
    with quoit.connect("memory:") as client, client.pubsub() as listener:
        client.config_set("notify-keyspace-events", "Ex")
        listener.subscribe(EXPIRED)
        assert listener.get_message(timeout=30)["type"] == "subscribe"
        client.set("session", "1", px=50)
        assert listener.get_message(timeout=30)["data"] == b"session"


def test_a_waiting_task_hears_that_a_key_has_expired() -> None:
    async def main() -> None:
        async with quoit.connect_async("memory:") as client, client.pubsub() as listener:
            await client.config_set("notify-keyspace-events", "Ex")
            await listener.subscribe(EXPIRED)
            assert (await listener.get_message(timeout=30))["type"] == "subscribe"
            await client.set("session", "1", px=50)
            assert (await listener.get_message(timeout=30))["data"] == b"session"

    asyncio.run(main())


def test_a_thread_that_polls_hears_that_a_key_has_expired() -> None:
    with quoit.connect("memory:") as client, client.pubsub() as listener:
        client.config_set("notify-keyspace-events", "Ex")
        listener.subscribe(EXPIRED)
        assert listener.get_message()["type"] == "subscribe"
        client.set("session", "1", px=50)
        until(lambda: listener.get_message() is not None, "the message")


def test_notifications_may_be_turned_on_while_a_subscriber_waits() -> None:
    async def main() -> None:
        async with quoit.connect_async("memory:late") as client, client.pubsub() as listener:
            await listener.subscribe(EXPIRED)
            assert (await listener.get_message(timeout=30))["type"] == "subscribe"
            message = asyncio.ensure_future(anext(listener.listen()))
            for _ in range(10):
                await asyncio.sleep(0)
            await client.config_set("notify-keyspace-events", "Ex")
            await client.set("session", "1", px=50)
            assert (await asyncio.wait_for(message, 60))["data"] == b"session"

    asyncio.run(main())


@pytest.mark.slow
def test_a_subscriber_hears_that_a_tracked_key_has_expired() -> None:
    """Notifications are off, and no other client calls the store meanwhile."""
    reader = quoit.connect("memory:", protocol=2, single_connection_client=True)
    with reader, quoit.connect("memory:", protocol=2) as other, other.pubsub() as listener:
        listener_id = other.client_id()  # The subscriber gets this connection.
        listener.subscribe("__redis__:invalidate")
        assert listener.get_message(timeout=30)["type"] == "subscribe"
        reader.client_tracking_on(clientid=listener_id)
        while reader.get("session") is None:
            other.set("session", "1", px=200)
            listener.get_message()  # The read of the missing key was tracked as well.
        assert listener.get_message(timeout=30)["data"] == [b"session"]
