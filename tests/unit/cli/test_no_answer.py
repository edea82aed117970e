"""What commands advise when the admin port gives no answer."""

import http.client

import pytest

from quoit.cli import node, shard, status, top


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
