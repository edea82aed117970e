"""One thread subscribes while another one listens. One of them has to connect again."""

import socket
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing

import pytest
import redis

import quoit
from tests.client.fake import SILENCE, FakeNode
from tests.known_limits import beyond
from tests.real.nodes import PATIENCE_S, until


@pytest.fixture
def node():
    with closing(FakeNode(*[SILENCE] * 9)) as node:
        yield node


@pytest.fixture
def subscriber(node):
    with quoit.connect(f"redis://{node.address}") as db, db.pubsub() as subscriber:
        subscriber.subscribe("a")
        until(lambda: node.asked, "the first subscription")
        yield subscriber


def meeting(monkeypatch, kind, name, work):
    """After the next call of this method, another thread does `work` before the caller goes on.
    Returns a list that gets the future of that work."""
    usual, futures = getattr(kind, name), []

    def paused(*args, **options):
        monkeypatch.undo()
        result = usual(*args, **options)
        threads = ThreadPoolExecutor(1)
        futures.append(threads.submit(work))
        threads.shutdown(wait=False)
        futures[0].exception(PATIENCE_S)
        return result

    monkeypatch.setattr(kind, name, paused)
    return futures


def cut(subscriber):
    subscriber.connection._sock.shutdown(socket.SHUT_RDWR)


def both(reason, raises=AssertionError):
    """Run a test with an intact connection, and with a broken one, which meets the limit."""
    return pytest.mark.parametrize("is_broken", [False, beyond(reason, True, raises=raises)])


@both("the listener cannot connect again while a command is being sent", redis.ConnectionError)
def test_a_thread_listens_while_another_one_subscribes(subscriber, monkeypatch, is_broken):
    def listen():
        if is_broken:
            cut(subscriber)
        return subscriber.get_message()

    futures = meeting(monkeypatch, socket.socket, "sendall", listen)
    subscriber.subscribe("b")
    assert futures[0].result() is None


@both("redis-py notes a channel only after it has sent the command")
def test_the_listener_keeps_a_channel_that_has_just_been_sent(
    node, subscriber, monkeypatch, is_broken
):
    def listen():
        until(lambda: len(node.asked) == 2, "the second subscription")
        if is_broken:
            # The node forgets the channels of a connection that has ended.
            node.asked.clear()
            cut(subscriber)
        subscriber.get_message()

    futures = meeting(monkeypatch, type(subscriber), "execute_command", listen)
    subscriber.subscribe("b")
    futures[0].result()
    subscriber.ping()
    until(lambda: b"PING" in node.names, "all earlier commands")
    assert any(b"b" in command for command in node.asked), "the subscription is lost"
