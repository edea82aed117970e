"""What contracts see, refuse and change, in a store in memory."""

import json
import sqlite3
import time
from contextlib import closing
from uuid import uuid4

import pytest
import redis

import quoit
from quoit.base import limits
from quoit.cli import contract
from quoit.cli.main import dispatch
from quoit.data.deadline import Overdue
from quoit.data.table import COMMANDS
from tests.contracts.shop import OUT, STOCK, library

SEEN = library(
    "k*", "redis.call('RPUSH', 'seen', key .. ' ' .. tostring(old) .. ' ' .. tostring(new))"
)


@pytest.fixture
def url(monkeypatch):
    monkeypatch.setattr("quoit.cli.server.connect_url", quoit.connect)
    return f"memory:{uuid4().hex}"


@pytest.fixture
def db(url):
    with quoit.connect(url) as client:
        yield client


def seen(db):
    return [one.decode() for one in db.lpop("seen", 100) or []]


@pytest.mark.parametrize(
    "write",
    [
        lambda db: db.set("stock:1", -1),
        lambda db: db.decrby("stock:1", 6),
        lambda db: db.setrange("stock:1", 0, "-1"),
        lambda db: db.mset({"other": 1, "stock:2": 2, "stock:1": -1}),
        lambda db: db.rename("bad", "stock:1"),
        lambda db: db.copy("bad", "stock:1", replace=True),
        lambda db: db.restore("stock:1", 0, db.dump("bad"), replace=True),
        lambda db: db.move("stock:old", 1),
        lambda db: db.sort("list", store="stock:1"),
        lambda db: db.blmove("list", "stock:2", 1),
        lambda db: db.blpop("stock:list", 1),
        lambda db: db.eval("redis.call('SET', 'other', 1) redis.pcall('SET', 'stock:1', -1)", 0),
        lambda db: db.eval("redis.call('SELECT', 1) redis.call('SET', 'stock:1', -1)", 0),
        lambda db: db.eval("redis.call('FLUSHALL') redis.call('SET', 'stock:1', -1)", 0),
        lambda db: db.pipeline().incr("other").decrby("stock:1", 6).incr("later").execute(),
        lambda db: db.pipeline().flushall().set("stock:1", -1).execute(),
    ],
)
def test_no_write_avoids_a_contract_and_a_refused_one_changes_nothing(db, write):
    db.mset({"stock:1": 5, "bad": -7, "stock:old": -1})
    db.rpush("list", 1, 2)
    db.rpush("stock:list", 1, 2)
    db.function_load(STOCK)
    before = {key: db.dump(key) for key in db.scan_iter()}
    with pytest.raises(redis.ResponseError, match=OUT):
        write(db)
    assert {key: db.dump(key) for key in db.scan_iter()} == before
    assert list(db.info("keyspace")) == ["db0"]
    assert db.decrby("stock:1", 5) == 0


def test_only_flushes_write_keys_without_naming_any():
    """Runner asks no contract for commands without keys."""
    keyless = {
        one.name for one in COMMANDS.values() if one.handler and one.write and not one.first_key
    }
    assert keyless <= {"FLUSHALL", "FLUSHDB", "FUNCTION", "SCRIPT"}


def test_a_contract_sees_each_key_once_before_and_after_the_command(db):
    db.function_load(SEEN)
    db.set("k1", "a")
    db.set("k1", "b", nx=True)
    db.eval("redis.call('SET', 'k1', 'b') redis.call('APPEND', 'k1', 'c')", 0)
    db.eval("redis.call('SET', 'k9', 'b') redis.call('DEL', 'k9')", 0)
    assert seen(db) == ["k1 false a", "k1 a bc"]
    db.rename("k1", "k2")
    assert sorted(seen(db)) == ["k1 bc false", "k2 false bc"]
    db.pipeline().expire("k2", 100).delete("k2").sadd("k2", 1).set("k2", "x").execute()
    assert seen(db) == ["k2 bc bc", "k2 bc false", "k2 false true", "k2 true x"]


def test_it_sees_long_strings_as_they_were(db):
    db.function_load(SEEN)
    long = "a" * 100_000
    db.pipeline().setrange("k", 0, long).setrange("k", 0, "b").append("k", "c").execute()
    db.setrange("k", 1, "d")
    values = ["false", long, f"b{long[1:]}", f"b{long[1:]}c", f"bd{long[2:]}c"]
    assert seen(db) == [f"k {values[at]} {values[at + 1]}" for at in range(4)]


def test_expiry_and_flushes_ask_no_contract_and_keep_it(db):
    db.set("k1", "a", px=1)
    db.set("k2", "a", px=1)
    db.function_load(SEEN)
    time.sleep(0.01)
    assert db.eval("return redis.call('GET', 'k1')", 0) is None
    db.append("k2", "b")
    assert seen(db) == ["k2 false b"]
    db.eval("redis.call('SET', 'k3', 'a') redis.call('FLUSHALL')", 0)
    assert db.keys() == []
    db.set("k2", "c")
    assert seen(db) == ["k2 false c"]


def test_a_contract_checks_what_an_earlier_one_wrote_only_if_the_command_wrote_its_key(db):
    db.function_load(library("a", "redis.call('SET', 'b', -1)", "copy"))
    db.function_load(library("b", "return redis.error_reply('REFUSED ' .. new)", "check"))
    with pytest.raises(redis.ResponseError, match="REFUSED -1"):
        db.mset({"a": 1, "b": 5})
    db.set("a", 1)
    assert db.get("b") == b"-1"


def test_a_contract_changes_the_write_and_is_not_asked_again(db):
    db.function_load(library("name:*", "redis.call('SET', key, new .. '!')"))
    db.set("name:1", "Ada")
    assert db.get("name:1") == b"Ada!"


@pytest.mark.parametrize(
    ("body", "error"),
    [
        ("return redis.error_reply('TRYAGAIN soon')", "TRYAGAIN soon"),
        ("error('broken')", "broken"),
        ("redis.call('LPUSH', key, 1)", "WRONGTYPE"),
    ],
)
def test_a_broken_contract_refuses_its_own_keys_only(db, body, error):
    db.function_load(library("k*", f"redis.call('SET', 'derived', 1) {body}"))
    with pytest.raises(redis.ResponseError, match=f"^REFUSED by the contract rule: .*{error}"):
        db.set("k", 1)
    db.set("other", 1)
    assert db.keys() == [b"other"]
    db.function_delete("rule")
    assert db.set("k", 1)


def test_the_contracts_are_those_of_the_libraries_at_each_command(db):
    load, delete = ("FUNCTION", "LOAD", STOCK), ("FUNCTION", "DELETE", "stock")
    with pytest.raises(redis.ResponseError, match=OUT):
        db.pipeline().set("a", 1).execute_command(*load).set("stock:1", -1).execute()
    assert db.set("stock:1", -1)
    db.function_load(STOCK)
    payload = db.function_dump()
    db.pipeline().execute_command(*delete).flushall().set("stock:1", -2).execute()
    db.function_restore(payload)
    with pytest.raises(redis.ResponseError, match=OUT):
        db.set("stock:1", -1)
    db.function_load(library("other:*", "", "stock"), replace=True)
    assert db.set("stock:1", -1)


@pytest.mark.parametrize(
    ("call", "error"),
    [
        ("redis.register_contract('a')", "takes one table"),
        ("redis.register_contract{name='a', callback=f}", "keys argument"),
        ("redis.register_contract{name='a', keys='*', callback=f, flags={}}", "unknown argument"),
        ("redis.register_contract{name='a b', keys='*', callback=f}", "Contract names"),
        ("redis.register_contract{name='a', keys=('*'):rep(1e6), callback=f}", "too long"),
        ("redis.register_contract{name='stock', keys='*', callback=f}", "stock already exists"),
        ("for n = 1, 2 do redis.register_contract{name='a', keys='*', callback=f} end", "exists"),
        ("for n = 1, 256 do redis.register_contract{name='a'..n, keys='*', callback=f} end", "many"),
    ],
)  # fmt: skip
def test_a_library_with_a_wrong_contract_is_not_loaded(db, call, error):
    db.function_load(STOCK)
    with pytest.raises(redis.ResponseError, match=error):
        db.function_load(f"#!lua name=wrong\nlocal function f() end {call}")
    assert [row[0] for row in db.execute_command("CONTRACTS")] == [b"stock"]


def test_a_client_cannot_call_a_contract(db):
    db.function_load(STOCK)
    for name in ("stock", "contract stock"):
        with pytest.raises(redis.ResponseError, match="Function not found"):
            db.fcall(name, 0)


def test_the_command_lists_calls_and_refusals(db, url, capsys):
    db.function_load(STOCK)
    db.pipeline(False).set("stock:1", 1).decr("stock:1").decr("stock:1").execute(False)
    assert dispatch(["contract", "ls", "--url", url]) == 0
    assert capsys.readouterr().out.splitlines()[1].split()[:5] == [
        "stock",
        "stock",
        "stock:*",
        "3",
        "1",
    ]


def test_the_command_tries_a_library_on_a_copy(db, url, tmp_path, capsys):
    db.mset({"stock:1": 3, "stock:2": 9, "limit": 5})
    body = "redis.call('SET', 'derived', 1) assert(tonumber(new) <= tonumber(redis.call('GET', 'limit')))"
    file = tmp_path / "shop.lua"
    file.write_text(library("stock:*", body))
    assert dispatch(["contract", "test", str(file), url, "--json"]) == 1
    found = json.loads(capsys.readouterr().out)["data"]
    assert (found["checked"], [one["key"] for one in found["refused"]]) == (2, ["stock:2"])
    assert (db.dbsize(), db.function_list()) == (3, [])
    assert dispatch(["contract", "test", str(file), url, "--keys", "limit"]) == 0
    assert dispatch(["contract", "test", str(tmp_path / "missing.lua"), url]) == 4


@pytest.mark.parametrize("number", [0, 1])
def test_the_command_tries_a_library_in_the_database_of_its_address(number, db, url, tmp_path):
    url += f"?db={number}"
    with quoit.connect(url) as client:
        client.mset({"stock:1": 3, "limit": 5})
    body = f"redis.call('SELECT', {number}) assert(redis.call('GET', 'limit'))"
    (tmp_path / "shop.lua").write_text(library("stock:*", body))
    assert dispatch(["contract", "test", str(tmp_path / "shop.lua"), url]) == 0


@pytest.mark.slow
@pytest.mark.parametrize(("name", "code"), [("shop", 0), ("stock:shop", 6)])
def test_the_command_names_and_skips_a_database_that_is_too_large_to_copy(
    name, code, db, url, tmp_path, capsys
):
    with closing(sqlite3.connect(tmp_path / "db", isolation_level=None)) as source:
        source.execute("create table t as select zeroblob(17 << 20)")
    assert dispatch(["sql", "import", name, str(tmp_path / "db"), "--url", url]) == 0
    db.set("stock:1", 3)
    (tmp_path / "shop.lua").write_text(STOCK)
    assert dispatch(["contract", "test", str(tmp_path / "shop.lua"), url]) == code
    said = capsys.readouterr()
    assert "0 of 1 key " in said.out and f"{name!r} is too large" in said.err


@pytest.mark.slow
@pytest.mark.parametrize(("name", "code"), [("jobs", 0), ("stock:jobs", 6)])
def test_the_command_names_and_skips_a_collection_that_is_too_large_to_copy(
    name, code, db, url, tmp_path, capsys
):
    for field in range(17):
        db.hset(name, field, bytes(1 << 20))
    db.set("stock:1", 3)
    (tmp_path / "shop.lua").write_text(STOCK)
    assert dispatch(["contract", "test", str(tmp_path / "shop.lua"), url]) == code
    said = capsys.readouterr()
    assert "0 of 1 key " in said.out and f"{name!r} is too large" in said.err


@pytest.mark.parametrize("slow", ["DUMP", "RESTORE"])
def test_the_command_skips_a_key_that_takes_too_long_to_copy(
    slow, db, url, tmp_path, capsys, monkeypatch
):
    call = contract.call

    def overdue(client, *words):
        if words[:2] == (slow, b"scores"):
            raise redis.ResponseError(str(Overdue(5_000_000)).removeprefix("ERR "))
        return call(client, *words)

    monkeypatch.setattr(contract, "call", overdue)
    db.mset({"scores": 1, "stock:1": 3})
    (tmp_path / "shop.lua").write_text(STOCK)
    assert dispatch(["contract", "test", str(tmp_path / "shop.lua"), url]) == 0
    said = capsys.readouterr()
    assert "0 of 1 key " in said.out and "'scores' is too large" in said.err


def test_the_command_skips_a_key_that_takes_too_long_to_write_again(
    db, url, tmp_path, capsys, monkeypatch
):
    """The contracts of earlier keys can enlarge a collection after it was copied in time."""
    call = contract.call

    def overdue(client, *words):
        if words[:2] == ("RESTORE", b"stock:2") and "ABSTTL" in words:
            raise redis.ResponseError(str(Overdue(5_000_000)).removeprefix("ERR "))
        return call(client, *words)

    monkeypatch.setattr(contract, "call", overdue)
    db.mset({"stock:1": 3, "stock:2": 3})
    (tmp_path / "shop.lua").write_text(STOCK)
    assert dispatch(["contract", "test", str(tmp_path / "shop.lua"), url]) == 6
    said = capsys.readouterr()
    assert "0 of 1 key " in said.out and "'stock:2' is too large" in said.err


def test_the_command_checks_more_keys_than_one_reply_can_list(
    db, url, tmp_path, capsys, monkeypatch
):
    monkeypatch.setattr(limits, "KEYS_BYTES_MAX", 100)
    db.mset({f"stock:{number}": number - 1 for number in range(30)})
    (tmp_path / "shop.lua").write_text(STOCK)
    assert dispatch(["contract", "test", str(tmp_path / "shop.lua"), url]) == 1
    assert "1 of 30 keys " in capsys.readouterr().out


def test_the_command_does_not_count_a_key_that_expires_before_its_turn(db, url, tmp_path, capsys):
    db.mset({"stock:1": 1, "stock:2": -1})
    body = "assert(tonumber(new) >= 0) redis.call('PEXPIREAT', 'stock:2', 1)"
    (tmp_path / "shop.lua").write_text(library("stock:*", body))
    assert dispatch(["contract", "test", str(tmp_path / "shop.lua"), url]) == 0
    assert "0 of 1 key " in capsys.readouterr().out


@pytest.mark.slow
@pytest.mark.parametrize("last", ["DUMP", "PEXPIRETIME"])
def test_the_command_does_not_count_a_key_that_expires_during_its_turn(
    last, db, url, tmp_path, capsys, monkeypatch
):
    call = contract.call

    def delayed(client, *words):
        reply = call(client, *words)
        if words == (last, b"session:2"):
            time.sleep(0.15)
        return reply

    monkeypatch.setattr(contract, "call", delayed)
    for key in ("session:1", "session:2"):
        db.set(key, 1, ex=1000)
    body = "assert(redis.call('PTTL', key) ~= -1) redis.call('PEXPIRE', 'session:2', 100)"
    (tmp_path / "shop.lua").write_text(library("session:*", body))
    assert dispatch(["contract", "test", str(tmp_path / "shop.lua"), url]) == 0
    assert "0 of 1 key " in capsys.readouterr().out


@pytest.mark.slow
def test_the_command_skips_a_key_that_the_contracts_have_made_too_large(db, url, tmp_path, capsys):
    db.mset({f"shop:{number}": 1 for number in range(17)})
    db.rpush("shop:log", "first")
    body = "redis.call('RPUSH', 'shop:log', string.rep('x', 2 ^ 20))"
    (tmp_path / "shop.lua").write_text(library("shop:*", body))
    assert dispatch(["contract", "test", str(tmp_path / "shop.lua"), url]) == 6
    said = capsys.readouterr()
    assert "0 of 17 keys " in said.out and "'shop:log' is too large" in said.err


@pytest.mark.parametrize(
    "poll", ["XREADGROUP GROUP g c STREAMS k >", "XCLAIM k g c 0 1", "XAUTOCLAIM k g c 0 0"]
)
def test_a_consumer_that_finds_nothing_runs_the_contract_of_its_stream(db, poll):
    """The manual states this."""
    db.xgroup_create("k", "g", mkstream=True)
    db.xgroup_createconsumer("k", "g", "c")
    db.function_load(SEEN)
    db.execute_command(*poll.split())
    assert seen(db) == ["k true true"]
