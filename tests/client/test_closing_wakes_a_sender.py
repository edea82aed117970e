"""Another thread closes the client while a command waits for room in the socket's buffer. The system wakes
that thread in poll(), which then looks its descriptor up again, so no other file may have got the number."""

from concurrent.futures import ThreadPoolExecutor

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

import quoit
from tests.client.test_closed_while_sending import node
from tests.real.nodes import PATIENCE_S

__all__ = ["node"]


def test_closing_keeps_the_descriptor_of_a_thread_that_sends(node, monkeypatch):
    db = quoit.connect(
        f"redis://{node.address}",
        socket_connect_timeout=30,
        retry=Retry(NoBackoff(), 0),
        single_connection_client=True,
    )
    own, descriptors = db.connection._sock, []
    sendall = type(own).sendall

    def wait_and_send(sock, data):
        if sock is own:
            with ThreadPoolExecutor(1) as thread:
                thread.submit(db.close).result(PATIENCE_S)
            descriptors.append(own.fileno())
        sendall(sock, data)

    monkeypatch.setattr(type(own), "sendall", wait_and_send)
    with db, pytest.raises(redis.ConnectionError):
        db.set("k", 1)
    assert descriptors != [-1], "the thread could sleep on another file until its time-out"
    assert own.fileno() == -1
    assert node.names == []
