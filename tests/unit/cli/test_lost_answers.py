"""What `quoit kv` and `quoit user` say when a command gets no answer."""

import json
import socket
from unittest.mock import Mock

import pytest
import redis

import quoit
from quoit.cli import clients, server
from quoit.cli.credentials import unverified
from quoit.cli.main import dispatch


def verdict(words, capsys):
    assert dispatch([*words.split(), "--json"]) == 3
    error = json.loads(capsys.readouterr().err)["error"]
    return error["code"], error["retryable"]


@pytest.mark.parametrize(
    ("words", "listens", "expected"),
    [
        ("kv put a b", True, ("MAYBE_APPLIED", False)),
        ("kv del a", True, ("MAYBE_APPLIED", False)),
        ("kv get a", True, ("CANNOT_CONNECT", True)),
        ("kv put a b", False, ("CANNOT_CONNECT", True)),
    ],
)
def test_only_a_write_to_a_silent_node_is_in_doubt(words, listens, expected, monkeypatch, capsys):
    monkeypatch.setattr(clients, "ANSWER_S", 0.01)
    monkeypatch.setattr(clients, "_needs_tls", lambda host, port: False)
    with socket.socket() as node:
        node.bind(("127.0.0.1", 0))
        if listens:
            node.listen()
        url = f"redis://127.0.0.1:{node.getsockname()[1]}"
        assert verdict(f"{words} --url {url}", capsys) == expected


@pytest.mark.parametrize(
    "loss", [redis.ConnectionError("Connection closed by server."), quoit.OutcomeUnknown("lost")]
)
@pytest.mark.parametrize(
    "words", ["add new", "set old on", "password old", "password old --drop-old", "rm old"]
)
def test_a_change_of_a_user_without_an_answer_is_in_doubt(words, loss, monkeypatch, capsys):
    def answer(_, verb, name, *rules):
        if rules == ("!",):
            raise redis.ResponseError("Error in ACL SETUSER modifier '!'")
        if verb != "GETUSER":
            raise loss
        return [b"flags", [b"on"], b"passwords", [b"1", b"2"]] if name == "old" else None

    monkeypatch.setattr(server, "connect_url", lambda url: Mock(execute_command=answer))
    assert verdict(f"user {words}", capsys) == ("MAYBE_APPLIED", False)


@pytest.mark.parametrize("option", ["ssl_ca_certs", "ssl_certfile"])
def test_a_missing_certificate_file_is_not_blamed_on_the_node(option, monkeypatch, capsys):
    monkeypatch.setattr(clients, "look_here", lambda admin: None)
    known = Mock(login=lambda: "", context=lambda host: (unverified(), host))
    monkeypatch.setattr(clients, "known", known)
    with socket.create_server(("127.0.0.1", 0)) as node:
        url = f"rediss://127.0.0.1:{node.getsockname()[1]}?{option}=missing.pem"
        assert dispatch(["kv", "put", "a", "b", "--url", url]) == 3
    said = capsys.readouterr().err
    assert said.startswith(f"quoit: cannot read the TLS file missing.pem ({option})")
    assert "quoit serve" not in said


@pytest.mark.parametrize(
    ("kind", "alert", "expected"),
    [
        (redis.ConnectionError, "TLSV1_ALERT_UNKNOWN_CA", "CANNOT_CONNECT"),
        (redis.ConnectionError, "SSLV3_ALERT_CERTIFICATE_EXPIRED", "CANNOT_CONNECT"),
        (redis.ConnectionError, "SSLV3_ALERT_BAD_CERTIFICATE", "CANNOT_CONNECT"),
        (redis.ConnectionError, "SSLV3_ALERT_BAD_RECORD_MAC", "MAYBE_APPLIED"),
        (quoit.OutcomeUnknown, "TLSV1_ALERT_UNKNOWN_CA", "MAYBE_APPLIED"),
    ],
)
def test_a_refused_certificate_leaves_no_doubt_about_a_first_attempt(
    kind, alert, expected, monkeypatch, capsys
):
    answer = Mock(side_effect=kind(f"Error while reading from db1:7379 : (1, '[SSL: {alert}]')"))
    monkeypatch.setattr(server, "connect_url", lambda url: Mock(execute_command=answer))
    assert verdict("kv put a b", capsys)[0] == expected
