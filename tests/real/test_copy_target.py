"""`quoit copy` into a target that clients are using."""

import pytest

from quoit.copying import copier
from tests.compare.real import FAR_S
from tests.real.test_copy import (  # noqa: F401  (fixtures)
    copy,
    follow,
    interrupt,
    new,
    old,
    servers,
    small_pieces,
    snapshot,
    state,
)

# ruff: noqa: F811  (Tests name the fixtures that are imported.)

pytestmark = pytest.mark.slow

VALUES = {
    "string": "SET key old",
    "small": "RPUSH key old",
    "large": "RPUSH key" + " old" * 300,
}


@pytest.mark.parametrize("size", VALUES)
@pytest.mark.parametrize("into_redis", [False, True])
def test_a_key_that_a_client_creates_just_before_the_copy_does_is_left_alone(
    old, new, small_pieces, monkeypatch, size, into_redis
):
    source, target = (new, old) if into_redis else (old, new)
    source.play(f"{VALUES[size]} | EXPIREAT key {FAR_S}")
    write = copier.write

    def write_second(store, db, values, *more):
        if values:
            target.play("SET key acknowledged NX")
        return write(store, db, values, *more)

    monkeypatch.setattr(copier, "write", write_second)
    assert copy(source.url, target.url) == 5
    assert target.all([("GET", "key"), ("TTL", "key"), ("DBSIZE",)]) == [b"acknowledged", -1, 1]


@pytest.mark.parametrize("size", VALUES)
def test_a_key_that_expires_while_it_is_written_is_no_failure(
    old, new, small_pieces, monkeypatch, capsys, size
):
    old.play(VALUES[size])
    write = copier.write

    def write_late(store, db, values, *more):
        if values:
            old.play("DEL key")
            values[b"key"].expires_ms = 1
        return write(store, db, values, *more)

    monkeypatch.setattr(copier, "write", write_late)
    assert copy(old.url, new.url) == 0
    assert "not copied" not in capsys.readouterr().err
    assert new.call("KEYS", "*") == []


@pytest.mark.parametrize(
    "change",
    [
        "PERSIST key",
        f"HSET key brief 2 | HEXPIREAT key {FAR_S} FIELDS 1 brief",
        f"HSET key more 1 | HEXPIREAT key {FAR_S} FIELDS 1 more",
        f"HEXPIREAT key {FAR_S + 1} FIELDS 1 brief",
    ],
)
def test_a_client_that_changes_only_what_expires_makes_the_key_its_own(old, new, follow, change):
    old.play(f"HSET key a 1 brief 1 | HEXPIREAT key {FAR_S} FIELDS 1 brief | EXPIREAT key {FAR_S}")
    with pytest.raises(KeyboardInterrupt):
        follow(old.url, new.url, interrupt)
    new.play(change)
    before = snapshot(new)
    assert copy(old.url, new.url) == 5
    assert snapshot(new) == before


def test_a_hash_stays_ours_when_one_of_its_fields_has_gone(old, new, follow):
    old.play(f"HSET key a 1 b 1 c 1 | HEXPIREAT key {FAR_S} FIELDS 2 b c")
    with pytest.raises(KeyboardInterrupt):
        follow(old.url, new.url, interrupt)
    new.play("HPEXPIREAT key 1 FIELDS 1 b")
    old.play("HPEXPIREAT key 1 FIELDS 1 b | HSET key a 2")
    assert copy(old.url, new.url) == 0
    assert snapshot(new) == snapshot(old)
