"""A transaction of SQL with Redis commands needs the rights for all of them."""

import sqlite3

import pytest

import quoit.sql
from quoit.client.sql import remote
from tests.known_limits import beyond


@pytest.mark.parametrize("rules", ["~shop +@all", "~* +@all -rpush", "~* +@all -eval"])
def test_a_row_is_not_committed_without_the_right_to_its_task(cluster, rules):
    cluster.add("ada", rules)
    con = quoit.sql.connect(cluster.client(username="ada", password="any"), "shop")
    con.execute("create table t(x)")
    with pytest.raises(sqlite3.OperationalError, match="permission"), con:
        con.execute("insert into t values(1)")
        con.redis.rpush("{shop}mails", 1)
    with con:
        con.execute("insert into t values(2)")
    assert quoit.sql.connect(cluster.client(), "shop").execute("select x from t").fetchall() == [
        (2,)
    ]
    assert not cluster.client().exists("{shop}mails")


def test_a_large_commit_needs_the_right_to_the_key_of_its_upload(cluster, monkeypatch):
    monkeypatch.setattr(remote, "SQL_PAGES_MAX", 3)
    large = "create table t as select zeroblob(20000)"
    cluster.add("ada", "~shop ~{shop}* +@all")
    cluster.add("bob", "~shop ~shop:upload:* +@all")
    ada, bob = (
        quoit.sql.connect(cluster.client(username=name, password="any"), "shop")
        for name in ("ada", "bob")
    )
    with pytest.raises(sqlite3.OperationalError, match="shop:upload:") as refusal:
        ada.execute(large)
    assert str(refusal.value).isprintable() and "SQLite format" not in str(refusal.value)
    bob.execute(large)


def test_an_upload_needs_the_right_to_a_transaction(cluster, monkeypatch):
    monkeypatch.setattr(remote, "SQL_PAGES_MAX", 3)
    large = "create table t as select zeroblob(20000)"
    cluster.add("ada", "~shop* +@read +@write")
    cluster.add("bob", "~shop* +@read +@write +multi +exec")
    ada, bob = (
        quoit.sql.connect(cluster.client(username=name, password="any"), "shop")
        for name in ("ada", "bob")
    )
    with pytest.raises(sqlite3.OperationalError, match="'multi'"):
        ada.execute(large)
    bob.execute(large)
    assert cluster.client().keys() == [b"shop"]


@pytest.mark.parametrize(
    "rules",
    [
        "+@read +@write",
        beyond("without MULTI, the first piece is written although PEXPIRE is denied", "+@string"),
    ],
)
def test_a_denied_upload_leaves_no_key_behind(cluster, monkeypatch, rules):
    monkeypatch.setattr(remote, "SQL_PAGES_MAX", 3)
    cluster.add("ada", f"~shop* {rules}")
    con = quoit.sql.connect(cluster.client(username="ada", password="any"), "shop")
    with pytest.raises(sqlite3.OperationalError, match="'multi'"):
        con.execute("create table t as select zeroblob(20000)")
    assert cluster.client().keys() == []
