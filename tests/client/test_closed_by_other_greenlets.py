"""Another greenlet closes the client while a command waits for its reply. The sockets here behave like
those of gevent and Eventlet."""

import ssl

import pytest
from redis._parsers import _RESP3Parser

import quoit
from quoit.client import nodes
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
