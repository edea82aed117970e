"""What commands advise when a port gives no answer, or speaks another protocol."""

import http.client
import io
import ssl
from unittest.mock import Mock

import pytest
import redis

from quoit.cli import clients, copy, kv, node, shard, status, top
from quoit.runtime.tls import ANY_NODE


@pytest.mark.parametrize(
    ("command", "words"), [(status, []), (top, []), (shard, ["ls"]), (node, ["ls"])]
)
@pytest.mark.parametrize(
    ("admin", "error", "advice"),
    [
        ("127.0.0.1:1", ConnectionRefusedError(), "quoit serve"),
        ("127.0.0.1:1", TimeoutError("timed out"), "frozen"),
        ("127.0.0.1:1", http.client.BadStatusLine("-NOAUTH"), "7400 by default"),
        ("127.0.0.1", AssertionError("there is no port to connect to"), "7400 by default"),
    ],
)
def test_the_advice_fits_the_reason(command, words, admin, error, advice, monkeypatch, capsys):
    def connect(_):
        raise error

    monkeypatch.setattr(http.client.HTTPConnection, "connect", connect)
    assert command.main([*words, "--admin", admin]) == 3
    said = capsys.readouterr().err
    assert advice in said
    assert type(error).__name__ not in said
    assert ("quoit serve" in said) == isinstance(error, ConnectionRefusedError)


@pytest.mark.parametrize(
    ("replies", "is_another_protocol"),
    [
        ([b"-ERR this port needs TLS\r\n"], True),
        ([b"SSH-2.0-OpenSSH\r\n"], True),
        ([b"", b"-ERR wrong number of arguments for 'get' command\r\n"], True),
        ([b"", b"HTTP/1.1 200 OK\r\n\r\n"], False),
        ([b"", b"HT"], False),
        ([b"", b""], False),
        ([b""], False),
        ([b"HT"], False),
        ([b"HTTP/1.1 2"], False),
        ([b"HTTP/1.1 odd\r\n"], False),
    ],
)
def test_a_change_is_in_doubt_unless_another_protocol_answers(
    replies, is_another_protocol, monkeypatch, capsys
):
    left, sent = list(replies), bytearray()

    def connect(connection):
        if not left:
            raise ConnectionRefusedError
        reply = left.pop(0)
        connection.sock = Mock(makefile=lambda _: io.BytesIO(reply), sendall=sent.extend)

    monkeypatch.setattr(http.client.HTTPConnection, "connect", connect)
    assert node.main(["drain", "n2", "--admin", "127.0.0.1:1"]) == 3
    said = capsys.readouterr().err
    assert ("7400 by default" in said) == is_another_protocol
    assert ("may have been applied" in said) != is_another_protocol
    assert sent.count(b"POST ") == 1


@pytest.mark.parametrize(
    ("command", "words"),
    [
        (kv, ["get", "k", "--url"]),
        (kv, ["put", "k", "v", "--url"]),
        (copy, ["redis://127.0.0.1:2"]),
    ],
)
def test_an_http_port_is_not_taken_for_a_silent_node(command, words, monkeypatch, capsys):
    def connect(_):
        answer = io.BytesIO(b"HTTP/1.0 400 Bad Request\r\n\r\n")
        return Mock(recv_into=answer.readinto)

    monkeypatch.setattr(clients, "_needs_tls", lambda *_: False)
    monkeypatch.setattr(redis.Connection, "_connect", connect)
    assert command.main([*words, "redis://:secret@127.0.0.1:1"]) == 3
    said = capsys.readouterr().err
    assert "does not speak the Redis protocol" in said
    assert "7379 by default" in said
    assert "secret" not in said


@pytest.mark.parametrize(
    ("name", "advice"), [(ANY_NODE, "peer port"), ("db1.example.org", "tls_names")]
)
def test_the_certificate_of_a_peer_port_is_not_blamed_on_the_host_name(
    name, advice, monkeypatch, capsys
):
    reason = f"Hostname mismatch, certificate is not valid for '{name}'."
    error = ssl.SSLCertVerificationError(1, f"[SSL: CERTIFICATE_VERIFY_FAILED] {reason}")
    error.verify_message = reason
    monkeypatch.setattr(http.client.HTTPConnection, "connect", Mock(side_effect=error))
    assert status.main(["--admin", "127.0.0.1:1"]) == 7
    assert advice in capsys.readouterr().err
