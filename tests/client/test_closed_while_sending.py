"""Another thread closes the client while a command is under way."""

import itertools
import multiprocessing.connection
import socket
import ssl
from contextlib import suppress

import pytest
from redis._parsers import _RESP3Parser

import quoit
from quoit.client import duplex
from tests.client.fake import SILENCE, FakeNode
from tests.client.test_nodes import pair

__all__ = ["pair"]


@pytest.fixture
def node():
    node = FakeNode()
    yield node
    node.close()


@pytest.fixture
def tls_url(node, pair):
    key, certificate = pair
    node.tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    node.tls.load_cert_chain(certificate, key)
    return f"rediss://{node.address}?ssl_ca_certs={certificate}"


def _check_close_after_exec(url, monkeypatch, **options):
    """The node keeps no receipts, so the client must not send the transaction again."""
    db = quoit.connect(url, socket_connect_timeout=30, **options)
    at_once, sent = duplex._at_once, []

    def closing(sock, call, argument):
        def send(data, *flags):
            count = call(data, *flags)
            if bytes(data[:count]).endswith(b"EXEC\r\n"):
                assert not sent, "the transaction was sent twice"
                sent.append(count)
                db.close()
            return count

        return at_once(sock, call if isinstance(argument, int) else send, argument)

    monkeypatch.setattr(duplex, "_at_once", closing)
    # This is more than the sockets hold, so the reply to MULTI comes while it is sent.
    transaction = db.pipeline().append("k", bytes(16_000_000))
    with db, pytest.raises(quoit.OutcomeUnknown):
        transaction.execute()
    assert sent


@pytest.mark.slow
def test_a_transaction_is_in_doubt_after_its_last_tls_record(tls_url, monkeypatch):
    _check_close_after_exec(tls_url, monkeypatch)


@pytest.mark.parametrize("options", [{}, {"parser_class": _RESP3Parser}], ids=["hiredis", "python"])
def test_a_transaction_with_early_replies_is_in_doubt(node, monkeypatch, options):
    _check_close_after_exec(f"redis://{node.address}", monkeypatch, **options)


class _LibrarySocket(ssl.SSLSocket):
    """truststore has such a subclass."""


@pytest.mark.parametrize("kind", [ssl.SSLSocket, _LibrarySocket])
def test_a_socket_encrypts_for_as_long_as_it_can_send(node, tls_url, monkeypatch, kind):
    monkeypatch.setattr(ssl.SSLContext, "sslsocket_class", kind)
    db = quoit.connect(tls_url, socket_connect_timeout=30, single_connection_client=True)
    own, shutdown = db.connection._sock, socket.socket.shutdown

    def send_first(sock, how):
        """Other threads can run just before the system call."""
        if sock is own:
            monkeypatch.undo()
            sock.sendall(b"*2\r\n$4\r\nECHO\r\n$6\r\nsecret\r\n")
        shutdown(sock, how)

    node.answers.append(SILENCE)
    monkeypatch.setattr(socket.socket, "shutdown", send_first)
    db.close()
    assert node.ended.wait(30)
    assert node.asked == [[b"ECHO", b"secret"]], "the node understands only TLS"


@pytest.mark.slow
def test_a_reader_takes_no_encrypted_bytes_for_its_value(node, tls_url, monkeypatch):
    """The last record of the value has arrived when the socket is shut down."""
    db = quoit.connect(tls_url, socket_connect_timeout=30, single_connection_client=True)
    own, value, reads = db.connection._sock, b"v" * 20_000, []

    def read(buffer):
        if len(reads) == 1:
            multiprocessing.connection.wait([own], 30)
            with suppress(OSError):
                own.shutdown(socket.SHUT_RDWR)
        reads.append(type(own).recv_into(own, buffer))
        return reads[-1]

    node.answers.extend([b"$20000\r\n%b\r\n" % value] * 2)
    monkeypatch.setattr(own, "recv_into", read)
    with db:
        assert set(db.get("k")) == set(value)


@pytest.mark.parametrize("options", [{}, {"parser_class": _RESP3Parser}], ids=["hiredis", "python"])
def test_a_write_is_in_doubt_if_tls_ends_just_before_the_read(tls_url, monkeypatch, options):
    db = quoit.connect(tls_url, socket_connect_timeout=30, single_connection_client=True, **options)
    own = db.connection._sock

    def read(*args):
        db.connection.disconnect()
        return ssl.SSLSocket.read(own, *args)

    monkeypatch.setattr(own, "read", read)
    with db, pytest.raises(quoit.OutcomeUnknown):
        db.append("k", "v")


def _pop_and_close(node, monkeypatch, at):
    """A blocking command sets the time-out after it is sent (0), and again after its reply (1)."""
    db = quoit.connect(
        f"redis://{node.address}", socket_connect_timeout=30, single_connection_client=True
    )
    own, settimeout, calls = db.connection._sock, socket.socket.settimeout, itertools.count()

    def close_first(sock, seconds):
        if sock is own and next(calls) == at:
            db.connection.disconnect()
        settimeout(sock, seconds)

    node.answers.append(b"*2\r\n$1\r\nk\r\n$3\r\njob\r\n")
    monkeypatch.setattr(socket.socket, "settimeout", close_first)
    with db:
        return db.blpop(["k"], 30)


def test_a_pop_is_in_doubt_once_it_is_sent(node, monkeypatch):
    with pytest.raises(quoit.OutcomeUnknown):
        _pop_and_close(node, monkeypatch, 0)


def test_a_pop_returns_the_element_that_it_has_read(node, monkeypatch):
    assert list(_pop_and_close(node, monkeypatch, 1)) == [b"k", b"job"]
