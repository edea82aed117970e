"""`quoit copy` into a target that has large keys of its own."""

import json

import pytest

from quoit.copying import reading
from tests.real.test_copy import copy, new, old, servers, state  # noqa: F401  (fixtures)

# ruff: noqa: F811  (Tests name the fixtures that are imported.)

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("options", [[], ["--check"], ["--replace"], ["--until-idle", "0"]])
def test_a_large_key_that_only_the_target_has_is_not_read(old, new, options, monkeypatch, capsys):
    """It may be a SQL database that exceeds the command's memory, or changes during every read."""
    old.play("SET session a")
    new.play("SET session a | SETRANGE shop 100000 x")
    monkeypatch.setattr(reading, "_read_pieces", lambda *_: pytest.fail("it was read"))
    assert copy(old.url, new.url, "--json", *options) == 0
    found = json.loads(capsys.readouterr().out)["data"]
    assert (found["keys"], found["extra"]) == (1, 1)


def test_an_unreadable_key_of_the_target_is_kept_and_matters_only_to_delete(old, new, monkeypatch):
    for types in (reading._FIRST_PIECE, reading._WHOLE):
        monkeypatch.delitem(types, b"set")  # Sets stand for the type of a module.
    new.play("SET session a")
    old.play("SADD document a")
    assert copy(new.url, old.url) == 0
    assert copy(new.url, old.url, "--delete") == 1
    assert old.call("EXISTS", "document", "session") == 2


def test_a_large_key_is_still_deleted_if_it_was_copied_or_the_user_asks(old, new):
    old.play("SET session a | SETRANGE ours 100000 x")
    new.play("SETRANGE theirs 100000 x")
    too_long = "k" * 100_000  # After a failure, the state file stays.
    old.call("SET", too_long, 1)
    assert copy(old.url, new.url) == 1
    old.call("DEL", too_long, "ours")
    assert copy(old.url, new.url) == 0
    assert sorted(new.call("KEYS", "*")) == [b"session", b"theirs"]
    assert copy(old.url, new.url, "--delete") == 0
    assert new.call("KEYS", "*") == [b"session"]
