"""A contract for `shop:*` leaves the database `shop` out, but matches the temporary key of its uploads."""

import sqlite3
from contextlib import closing
from pathlib import Path

import pytest
import redis

import quoit
from quoit.client.sql import remote, transfer
from quoit.sql import Connection
from tests.sql.conftest import Connect, column


@pytest.fixture(autouse=True)
def small_uploads(monkeypatch: pytest.MonkeyPatch, con: Connection) -> None:
    """Each commit after the creation of the table is an upload in several pieces."""
    monkeypatch.setattr(remote, "SQL_PAGES_MAX", 0)
    monkeypatch.setattr(transfer, "PIECE_BYTES", 2 * transfer.PAGE_BYTES)


def load(db: redis.Redis, body: str) -> None:
    db.function_load(
        "#!lua name=shop\nredis.register_contract{name='all', keys='shop:*', "
        f"callback=function(key, old, new) if new then {body} end end}}"
    )


@pytest.mark.parametrize(
    "value", ["new:lower()", "new:sub(1, 5000)", "new .. '!'", "(new:gsub('Ada', '***'))"]
)
def test_an_upload_that_a_contract_has_changed_does_not_replace_the_database(
    db: redis.Redis, con: Connection, value: str
) -> None:
    before = db.get("shop")
    load(db, f"redis.call('SET', key, {value})")
    with pytest.raises(sqlite3.OperationalError, match=r"a contract .* shop:upload:"), con:
        con.execute("insert into t values ('Ada')")
    assert db.get("shop") == before
    assert db.keys() == [b"shop"]


@pytest.mark.parametrize("length", [0, 100, 8192, 9000])
@pytest.mark.parametrize("words", ["'EXPIRE', key, 3600", "'SET', key, new", "'INCR', 'writes'"])
def test_a_contract_that_keeps_the_bytes_does_not_stop_an_upload(
    url: str, db: redis.Redis, words: str, length: int
) -> None:
    load(db, f"redis.call({words})")
    data, client = b"\xff" * length, quoit.connect(url, decode_responses=True)
    assert transfer.upload(client, "shop", transfer.ANY_VERSION, [data])
    assert (db.get("shop"), db.ttl("shop")) == (data, -1)


def test_a_contract_can_refuse_an_upload(db: redis.Redis, con: Connection) -> None:
    load(db, "return redis.error_reply('REFUSED no number')")
    with pytest.raises(sqlite3.OperationalError, match="REFUSED no number"), con:
        con.execute("insert into t values (1)")


def test_a_contract_takes_an_upload_for_a_new_key(db: redis.Redis, con: Connection) -> None:
    load(db, "if not old then redis.call('INCR', 'created') end")
    with con:
        con.execute("insert into t values (1)")
    assert db.get("created") == b"1"


def test_a_contract_can_skip_uploads(db: redis.Redis, con: Connection, process: Connect) -> None:
    load(db, "if key:find('^shop:upload:') then return end redis.call('SET', key, new:lower())")
    with con:
        con.execute("insert into t values ('Ada')")
    assert column(process()) == ["Ada"]


@pytest.mark.parametrize(
    "body",
    [
        pytest.param("redis.call('SET', key, (new:gsub('ada', 'Ada')))", id="word in two pieces"),
        pytest.param("if #new == 24576 then redis.call('SETRANGE', key, 0, '!') end", id="header"),
        pytest.param("redis.call('DEL', key) redis.call('SADD', key, 1)", id="type"),
    ],
)
def test_a_change_outside_the_newest_piece_stops_an_upload(db: redis.Redis, body: str) -> None:
    before = db.get("shop")
    load(db, body)
    with pytest.raises(transfer.TransferError, match="a contract has altered"):
        transfer.upload(db, "shop", transfer.ANY_VERSION, [b"x" * 8191, b"ada", b"x" * 20_000])
    assert db.get("shop") == before
    assert db.keys() == [b"shop"]


def test_a_late_change_far_behind_the_beginning_is_missed(
    db: redis.Redis, monkeypatch: pytest.MonkeyPatch
) -> None:
    """This is a limit that contracts.md states."""
    monkeypatch.setattr(transfer, "_VISIBLE_BYTES", transfer.PIECE_BYTES)
    load(db, "if #new == 20000 then redis.call('SETRANGE', key, 9000, '!') end")
    assert transfer.upload(db, "shop", transfer.ANY_VERSION, [b"x" * 20_000])
    assert db.getrange("shop", 9000, 9000) == b"!"


def test_a_contract_can_remove_the_expiry_time_of_an_upload(db: redis.Redis) -> None:
    """This is a limit that contracts.md states."""
    load(db, "redis.call('SET', key, new)")
    ttls: list[object] = []
    transfer.upload(
        db, "shop", transfer.ANY_VERSION, [b"x"],
        lambda _: ttls.extend(map(db.ttl, db.scan_iter("shop:*"))),
    )  # fmt: skip
    assert ttls == [-1]


@pytest.mark.slow
def test_a_user_without_sql_read_is_warned_of_a_contract_that_writes(tmp_path: Path) -> None:
    """This is a limit that contracts.md states."""
    url = f"file:{tmp_path}/data"
    with closing(quoit.connect(url)) as db:
        assert transfer.upload(db, "shop", 0, [b"old"])  # This waits for the level.
        db.execute_command("ACL", "SETUSER", "ada", "on", ">secret", "~*", "+@all", "-sql.read")
        with closing(quoit.connect(url, username="ada", password="secret")) as client:
            assert transfer.upload(client, "shop", transfer.ANY_VERSION, [b"x" * 9000])
            load(db, "redis.call('EXPIRE', key, 3600)")
            with pytest.warns(RuntimeWarning, match=r"allow SQL\.READ"):
                transfer.upload(client, "shop", transfer.ANY_VERSION, [b"y"])
        assert db.get("shop") == b"y"
