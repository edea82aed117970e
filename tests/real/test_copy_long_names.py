"""`quoit copy` with names that do not fit into one command of quoit."""

import pytest

from quoit.copying import copier
from tests.compare.real import FAR_S
from tests.real.test_copy import copy, new, old, servers, state  # noqa: F401  (fixtures)

# ruff: noqa: F811  (Tests name the fixtures that are imported.)

pytestmark = pytest.mark.slow


def test_a_hash_whose_names_together_exceed_a_command_can_be_read(old, new):
    names = [b"%03d" % number * 13_000 for number in range(900)]
    old.all(("HSET", "key", name, 1) for name in names)
    old.call("HEXPIREAT", "key", FAR_S, "FIELDS", 2, names[0], names[-1])
    assert copy(old.url, new.url) == 0
    assert new.call("HEXPIRETIME", "key", "FIELDS", 2, *names[-2:]) == [-1, FAR_S]


def test_a_key_whose_name_exceeds_an_argument_has_to_be_left_out(old, new, monkeypatch):
    """move-from-redis.md states this limit."""
    old.call("MSET", b"a" * (2**24 + 1), 1, b"b" * (2**24 + 1), 1, "other", 1)
    assert copy(old.url, new.url, "--keys", "o*") == 0
    monkeypatch.setattr(copier, "_PATIENCE_S", 0)
    assert copy(old.url, new.url) == 3
