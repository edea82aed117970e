"""A subscriber sends a command, and has to connect again for that. From redis-py 5.3 to 6.3, it then holds a
lock that it needs once more to renew its subscriptions."""

from concurrent.futures import Future
from contextlib import closing
from threading import Thread
from typing import Any

import quoit
from quoit.client.testing import MemoryStore
from tests.client.fake import SILENCE, FakeNode
from tests.known_limits import limit
from tests.real.nodes import PATIENCE_S, until


def _subscribe(subscriber: Any, channel: str) -> None:
    """Subscribe in a thread that does not keep the tests from ending if it hangs."""
    done: Future[None] = Future()
    Thread(target=lambda: done.set_result(subscriber.subscribe(channel)), daemon=True).start()
    done.result(PATIENCE_S)


def test_a_subscriber_adds_a_channel_after_its_connection_has_broken() -> None:
    with (
        closing(FakeNode(SILENCE, SILENCE, SILENCE)) as node,
        quoit.connect(f"redis://{node.address}") as db,
        db.pubsub() as subscriber,
    ):
        subscriber.subscribe("a")
        until(lambda: node.asked, "the first subscription")
        subscriber.connection._sock.close()
        _subscribe(subscriber, "b")
        until(lambda: len(node.asked) == 3, "the other subscriptions")
        assert [channel for _, channel in node.asked] == [b"a", b"a", b"b"]


def test_a_subscriber_adds_a_channel_after_its_client_was_closed(quoit_memory: MemoryStore) -> None:
    with quoit_memory.client() as db, db.pubsub() as subscriber:
        subscriber.subscribe("a")
        db.close()
        _subscribe(subscriber, "b")
        assert db.pubsub_numsub("a", "b") == [(b"a", 1), (b"b", 1)]


@limit("redis-py forgets an unsubscription that the server has not confirmed")
def test_a_new_connection_does_not_undo_an_unsubscription() -> None:
    with (
        closing(FakeNode(SILENCE, SILENCE, SILENCE, SILENCE)) as node,
        quoit.connect(f"redis://{node.address}") as db,
        db.pubsub() as subscriber,
    ):
        subscriber.subscribe("a")
        subscriber.unsubscribe("a")
        until(lambda: len(node.asked) == 2, "the unsubscription")
        subscriber.connection._sock.close()
        _subscribe(subscriber, "b")
        until(lambda: node.asked[-1][1] == b"b", "the new subscription")
        assert [channel for _, channel in node.asked[2:]] == [b"b"]
