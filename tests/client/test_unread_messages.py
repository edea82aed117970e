"""A subscriber can lose the messages that have reached it (docs/how-to/errors.md)."""

import socket
from contextlib import closing

import pytest

import quoit
from tests.client.fake import SILENCE, FakeNode
from tests.known_limits import beyond
from tests.real.nodes import PATIENCE_S

SUBSCRIBED = b"*3\r\n$9\r\nsubscribe\r\n$4\r\nnews\r\n:1\r\n"
MESSAGE = b"*3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$5\r\nhello\r\n"


@pytest.mark.parametrize("is_broken", [False, beyond("a failed send ends the connection", True)])
def test_a_subscriber_gets_its_unread_message_after_a_ping(is_broken: bool) -> None:
    with (
        closing(FakeNode(SUBSCRIBED + MESSAGE, SILENCE)) as first,
        closing(FakeNode(SUBSCRIBED, SILENCE)) as second,
        quoit.connect(f"redis://{first.address},{second.address}", protocol=2) as db,
        db.pubsub() as subscriber,
    ):
        subscriber.subscribe("news")
        subscriber.get_message(timeout=PATIENCE_S)
        if is_broken:
            subscriber.connection._sock.shutdown(socket.SHUT_WR)
        subscriber.ping()
        assert subscriber.get_message(timeout=PATIENCE_S)["type"] == "message"
