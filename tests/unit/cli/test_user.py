"""What `quoit user` says if the server that it asks may not know all passwords."""

from unittest.mock import Mock

import pytest

from quoit.cli import server, user


def run(words, monkeypatch, *, hashes, state=b"on"):
    facts = [b"flags", [state] if hashes else [state, b"nopass"], b"passwords", hashes]
    client = Mock(execute_command=lambda _, verb, *more: facts if verb == "GETUSER" else b"OK")
    monkeypatch.setattr(server, "connect_carefully", lambda url: client)
    assert user.main([*words.split(), "--url", "file:unused"]) == 0


@pytest.mark.parametrize("words", ["set default on", "password default"])
def test_a_change_in_a_directory_brings_no_warning(words, monkeypatch, capsys):
    run(words, monkeypatch, hashes=[])
    assert not capsys.readouterr().err


@pytest.mark.parametrize("hashes", [[], [b"*"]])
def test_a_new_password_says_whether_it_is_the_only_one(hashes, monkeypatch, capsys):
    run("password default", monkeypatch, hashes=hashes)
    assert ("no other password" in capsys.readouterr().out) == (not hashes)


def test_dropping_no_password_does_not_claim_that_the_old_one_is_gone(monkeypatch, capsys):
    run("password shop --drop-old", monkeypatch, hashes=[b"old"])
    assert "none was removed" in capsys.readouterr().out


@pytest.mark.parametrize("words", ["password default", "password shop", "password shop --drop-old"])
def test_no_password_of_a_user_who_is_off_is_said_to_work(words, monkeypatch, capsys):
    run(words, monkeypatch, hashes=[b"old", b"new"], state=b"off")
    said = capsys.readouterr().out
    assert "works" not in said
    assert f"quoit user set {words.split()[1]} on" in said


def test_a_first_password_says_that_it_ends_nopass(monkeypatch, capsys):
    run("password shop", monkeypatch, hashes=[])
    assert "no other password of shop works from now on" in capsys.readouterr().out
