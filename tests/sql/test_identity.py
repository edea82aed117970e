"""A process keeps its cache while its store is replaced by another one, which has had as many writes."""

import shutil
import sqlite3
from contextlib import closing

import pytest

import quoit
import quoit.sql
from quoit.client import store
from tests.real.nodes import Cluster, client_at, port_of, sure
from tests.sql.conftest import column, remote_of


def file_with(value: str) -> bytes:
    with closing(sqlite3.connect(":memory:")) as plain:
        plain.executescript(f"create table t(x); insert into t values ('{value}')")
        return plain.serialize()


@pytest.mark.parametrize(
    "write", [("SET", "shop"), ("SETRANGE", "shop", 0)], ids=lambda one: one[0]
)
def test_a_new_store_in_memory_has_other_versions(url, write):
    versions = set()
    for _ in range(3):
        store.forget(url.removeprefix("memory:"))
        call = quoit.connect(url).execute_command
        call(*write, file_with("old"))
        versions.add(call("SQL.PULL", "shop", 0)[0])
    assert len(versions) == 3


@pytest.mark.real
@pytest.mark.long
@pytest.mark.usefixtures("patience", "unused_ports")
def test_no_page_of_a_lost_past_is_read_or_committed(tmp_path):
    with Cluster(tmp_path / "cluster").started(nodes=1) as cluster:
        (node,) = cluster.nodes
        client = client_at(port_of(node))
        con = quoit.sql.connect(f"redis://{node['resp']}", "shop", isolation_level=None)
        sure(lambda: client.set("other", 1))
        cluster.kill(node)
        shutil.copytree(node["data"], tmp_path / "copy", ignore=shutil.ignore_patterns("*sock*"))
        for value in ("old", "new"):
            cluster.revive()
            client_at(port_of(node)).set("shop", file_with(value))
            assert column(con) == [value]
            cluster.kill(node)
            shutil.rmtree(node["data"])
            shutil.copytree(tmp_path / "copy", node["data"])


@pytest.mark.parametrize("look", ["select * from sqlite_master", "begin immediate; rollback"])
def test_a_deleted_database_may_come_back_with_the_same_counters(db, process, look):
    reader = process()
    for value in ("old", "new"):
        process().executescript(f"create table t(x); insert into t values ('{value}')")
        assert column(reader) == [value]
        db.delete("shop")
        reader.executescript(look)


def test_the_data_version_of_a_new_database_changes_only_with_commits_of_others(process):
    con = process()
    before = column(con, "pragma data_version")
    con.execute("create table t(x)")
    assert column(con, "pragma data_version") == before
    process().execute("insert into t values (1)")
    assert column(con, "pragma data_version") != before


def test_nothing_of_a_deleted_string_stays_in_the_cache_of_sqlite(db, process):
    con = process()
    db.set("shop", bytes(50) + b"secret" * 2000)
    with pytest.raises(sqlite3.DatabaseError, match="not a database"):
        column(con)
    db.delete("shop")
    con.execute("create table t(x)")
    assert b"secret" not in db.get("shop")


@pytest.mark.parametrize(
    ("table", "renew"),
    [
        ("table t(x unique)", "analyze"),
        ("virtual table t using fts5(x)", "insert into t(t) values ('rebuild')"),
    ],
)
def test_sqlite_keeps_copies_of_a_deleted_value_until_they_are_renewed(db, process, table, renew):
    """This is a limit of erasure, which docs/how-to/audit-and-erase.md states."""
    con = process()
    if not {"ENABLE_STAT4", "ENABLE_FTS5"} <= set(column(con, "pragma compile_options")):
        pytest.skip("this build of SQLite makes no such copies")
    con.executescript(f"create {table}; insert into t values ('kept'), ('secret'); analyze")
    con.executescript("delete from t where rowid = 2; vacuum")
    assert b"secret" in db.get("shop")
    con.executescript(f"{renew}; vacuum")
    assert b"secret" not in db.get("shop")


@pytest.mark.slow
@pytest.mark.real
@pytest.mark.usefixtures("patience", "unused_ports")
def test_cached_pages_do_not_pass_for_those_of_another_database_number(tmp_path):
    """The two numbers are in different shards, which must not begin with the same versions."""
    with Cluster(tmp_path / "cluster").started(nodes=1, shards=4) as cluster:
        address = f"redis://{cluster.nodes[0]['resp']}"
        with quoit.connect(address, db=1) as first, quoit.connect(address, db=2) as second:
            for client, value in ((first, "first"), (second, "second")):
                client.set("shop", file_with(value))
                assert column(quoit.sql.connect(client, "shop")) == [value]
            first.select(2)
            with quoit.sql.connect(first, "shop") as con:
                assert column(con) == ["second"]
                con.execute("insert into t values ('new')")
            assert column(quoit.sql.connect(f"{address}/2", "shop")) == ["new", "second"]


@pytest.mark.parametrize("overlap", [False, True])
def test_a_client_that_reaches_two_stores_does_not_mix_their_pages(url, monkeypatch, overlap):
    """After a symbolic link has changed, a client can have sockets to both of its targets."""
    clients = [quoit.connect(url), quoit.connect(f"{url}-other")]
    for client in clients:
        client.set("shop", file_with("first"))
    lower, higher = sorted(clients, key=lambda one: one.execute_command("SQL.PULL", "shop", 0)[0])
    quoit.sql.connect(lower, "shop").executescript("update t set x = 'foreign'")
    con, other = (quoit.sql.connect(higher, "shop") for _ in range(2))
    remote = remote_of(con)
    assert column(con) == ["first"]

    def read_other_store():
        monkeypatch.setattr(remote, "client", lower)
        column(other)
        monkeypatch.undo()

    def late_pull(since):
        monkeypatch.undo()
        news = remote.pull(since)
        read_other_store()
        return news

    if overlap:
        monkeypatch.setattr(remote, "pull", late_pull)
    else:
        read_other_store()
    column(con)
    con.executescript("insert into t values ('second')")
    stored = higher.get("shop")
    store.forget(f"{url}-other".removeprefix("memory:"))
    assert [word for word in (b"first", b"foreign", b"second") if word in stored] == [
        b"first",
        b"second",
    ]


def test_a_reader_that_others_always_overtake_asks_only_twice(url, process, monkeypatch):
    con, other, writer = quoit.sql.connect(url, "shop"), quoit.sql.connect(url, "shop"), process()
    writer.execute("create table t(x)")
    remote, asked = remote_of(con), []

    def overtaken_pull(since):
        monkeypatch.undo()
        asked.append(since)
        writer.execute("insert into t values (1)")
        column(other)
        writer.execute("insert into t values (2)")
        if len(asked) < 5:
            monkeypatch.setattr(remote, "pull", overtaken_pull)
        return type(remote).pull(remote, since)

    monkeypatch.setattr(remote, "pull", overtaken_pull)
    assert (column(con), len(asked)) == ([1, 1, 2], 2)
