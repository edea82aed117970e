"""Another greenlet closes the client while a command waits for its reply. The sockets here behave like
those of gevent and Eventlet."""

import select
import socket
import ssl
import threading
from unittest.mock import Mock

import pytest
from redis._parsers import _RESP3Parser

import quoit
from quoit.client import nodes
from quoit.client.descriptors import Descriptors
from tests.client.test_closed_while_sending import node, pair, tls_url

__all__ = ["node", "pair", "tls_url"]


@pytest.mark.parametrize("options", [{}, {"parser_class": _RESP3Parser}], ids=["hiredis", "python"])
def test_a_write_with_tls_is_sent_again(node, tls_url, monkeypatch, options):
    """Their TLS sockets raise ValueError if the reader goes on after the shutdown."""
    monkeypatch.setattr(nodes, "keep_encrypted", lambda sock: None)
    node.once = b":1\r\n"
    db = quoit.connect(tls_url, socket_connect_timeout=30, **options)
    db.set("k", 1)
    (connection,) = db.connection_pool._available_connections
    own = connection._sock

    def close_and_read(*args):
        if own.gettimeout() != 0:
            db.close()
        return ssl.SSLSocket.read(own, *args)

    own.read = close_and_read
    assert db.set("k", 2)
    assert b"AGAIN" in node.greetings[-1]
    db.close()


def test_a_subscriber_with_tls_subscribes_again(node, tls_url, monkeypatch):
    monkeypatch.setattr(nodes, "keep_encrypted", lambda sock: None)
    db = quoit.connect(tls_url, socket_connect_timeout=30)
    with db, db.pubsub() as subscriber:
        subscriber.subscribe("news")
        own = subscriber.connection._sock

        def close_and_read(*args):
            db.connection_pool.disconnect()
            return ssl.SSLSocket.read(own, *args)

        own.read = close_and_read
        assert subscriber.parse_response()
        assert subscriber.connection._sock is not own
        assert node.names[-1] == b"SUBSCRIBE"


class _GreenSocket:
    """Eventlet's plain socket, which wraps a real one."""

    __module__ = "eventlet.greenio.base"

    def __init__(self, fd):
        self.fd = fd


class _GreenTlsSocket(socket.socket):
    """Eventlet's TLS socket, which is a real one."""

    __module__ = "eventlet.green.ssl"


@pytest.mark.parametrize("has_tls", [False, True])
def test_the_descriptor_stays_open_until_eventlet_has_woken_its_reader(monkeypatch, has_tls):
    """Eventlet waits in epoll, which reports nothing for a closed descriptor."""
    real = _GreenTlsSocket() if has_tls else socket.socket()
    monkeypatch.setattr(socket, "socket", _GreenSocket)
    descriptors = Descriptors()
    descriptors.reader = threading.get_ident() + 1
    descriptors.close(real if has_tls else _GreenSocket(real), real.close)
    assert real.fileno() >= 0
    descriptors.reader = 0
    descriptors.release()
    assert real.fileno() == -1


def test_a_greenlet_that_polls_counts_as_a_reader(node, monkeypatch):
    """The pool polls each connection that it hands out. If the descriptor were reused meanwhile, Eventlet
    would throw an error into the greenlet's next wait, whatever that is for."""
    monkeypatch.setattr(select, "select", Mock(wraps=select.select))
    db = quoit.connect(f"redis://{node.address}")
    connection, readers = db.connection_pool.get_connection(), []
    connection._parser.can_read = lambda timeout: readers.append(connection._descriptors.reader)
    assert not connection.can_read()
    assert readers == [threading.get_ident()]
    assert not connection._descriptors.reader
    db.close()
