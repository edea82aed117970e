"""Another thread closes the client while a command waits for its reply."""

import os
import select
import socket
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

import pytest
import redis
from redis._parsers import _RESP3Parser

import quoit
from tests.client.fake import SILENCE
from tests.client.test_closed_while_sending import node, pair, tls_url
from tests.real.nodes import PATIENCE_S

__all__ = ["node", "pair", "tls_url"]

_PARSERS = pytest.mark.parametrize(
    "options", [{}, {"parser_class": _RESP3Parser}], ids=["hiredis", "python"]
)


def _check_reader_wakes(db, monkeypatch):
    """The system wakes a thread in poll(), which then looks its descriptor up again. Here that thread runs
    only after the program has opened other sockets."""
    db.ping()
    own = db.connection_pool._available_connections[0]._sock
    waits, is_closed, events = threading.Event(), threading.Event(), []

    def delayed(receive):
        def poll_and_receive(sock, *args):
            if sock is own and not waits.is_set():
                poll = select.poll()
                poll.register(sock.fileno(), select.POLLIN)
                waits.set()
                is_closed.wait(PATIENCE_S)
                events.extend(event for _, event in poll.poll(0))
            return receive(sock, *args)

        return poll_and_receive

    connection = db.connection_pool.get_connection()
    connection.send_command("ECHO", "unanswered")
    for name in ("recv", "recv_into"):
        monkeypatch.setattr(type(own), name, delayed(getattr(type(own), name)))
    with ThreadPoolExecutor(1) as thread, ExitStack() as others:
        reply = thread.submit(connection.read_response)
        assert waits.wait(PATIENCE_S)
        db.close()
        db.close()
        for one in socket.socketpair():
            others.enter_context(one)
        is_closed.set()
        assert isinstance(reply.exception(PATIENCE_S), redis.ConnectionError)
    assert events, "the thread would sleep on another socket until its time-out"
    assert not events[0] & select.POLLNVAL
    assert own.fileno() == -1


@_PARSERS
def test_closing_wakes_a_reader_although_other_sockets_are_opened(node, monkeypatch, options):
    node.answers.extend([b"+PONG\r\n", SILENCE])
    _check_reader_wakes(quoit.connect(f"redis://{node.address}", **options), monkeypatch)


@_PARSERS
def test_closing_wakes_a_reader_with_tls(node, tls_url, monkeypatch, options):
    node.answers.extend([b"+PONG\r\n", SILENCE])
    _check_reader_wakes(quoit.connect(tls_url, socket_connect_timeout=30, **options), monkeypatch)


def test_closing_frees_the_descriptor_of_an_idle_connection_at_once(node):
    db = quoit.connect(f"redis://{node.address}", single_connection_client=True)
    db.set("k", 1)
    own = db.connection._sock
    db.close()
    assert own.fileno() == -1


def test_a_child_frees_the_descriptor_on_which_a_thread_of_its_parent_waits(node):
    db = quoit.connect(f"redis://{node.address}", single_connection_client=True)
    db.set("k", 1)
    connection, own = db.connection, db.connection._sock
    # This is what a child inherits.
    connection.pid, connection._descriptors.reader = os.getppid(), threading.get_ident() + 1
    db.close()
    assert own.fileno() == -1


@_PARSERS
def test_closing_keeps_the_descriptor_of_a_thread_that_waits_for_a_message(node, options):
    """`get_message` waits in `can_read`."""
    node.answers.append(b"+PONG\r\n")
    db = quoit.connect(f"redis://{node.address}", **options)
    db.ping()
    connection = db.connection_pool.get_connection()
    own, parser, descriptors = connection._sock, connection._parser, []

    def wait(timeout):
        with ThreadPoolExecutor(1) as thread:
            thread.submit(db.close).result(PATIENCE_S)
        descriptors.append(own.fileno())
        raise redis.ConnectionError("closed")

    parser.can_read = wait
    with pytest.raises(redis.ConnectionError):
        connection.can_read(timeout=PATIENCE_S)
    assert descriptors != [-1], "the thread could sleep on another socket until its time-out"
    assert own.fileno() == -1
