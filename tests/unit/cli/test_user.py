"""What `quoit user` says if the server that it asks may not know all passwords."""

from unittest.mock import Mock

import pytest

from quoit.cli import server, user


def run(words, monkeypatch, *, hashes):
    facts = [b"flags", [b"on"] if hashes else [b"on", b"nopass"], b"passwords", hashes]
    client = Mock(execute_command=lambda _, verb, *more: facts if verb == "GETUSER" else b"OK")
    monkeypatch.setattr(server, "connect_carefully", lambda url: client)
    assert user.main([*words.split(), "--url", "file:unused"]) == 0


@pytest.mark.parametrize(
    ("words", "hashes", "warns"),
    [
        ("set default on", [], True),
        ("password default", [], True),
        ("set default on", [b"*"], False),
        ("set shop on", [], False),
    ],
)
def test_a_change_that_overrules_the_password_of_a_stopped_node_warns(
    words, hashes, warns, monkeypatch, capsys
):
    run(words, monkeypatch, hashes=hashes)
    assert ("stopped node" in capsys.readouterr().err) == warns


def test_dropping_no_password_does_not_claim_that_the_old_one_is_gone(monkeypatch, capsys):
    run("password shop --drop-old", monkeypatch, hashes=[b"old"])
    assert "none was removed" in capsys.readouterr().out
