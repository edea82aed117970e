"""Contracts on three nodes with three shards, as clients see them."""

import random

import pytest

from quoit.cli.main import dispatch
from tests.contracts.shop import DISCARDED, OUT, STOCK, library

GOODS, PIECES = 4, 10


def multi(line, *commands):
    line.send("MULTI", *commands, "EXEC")
    return [line.take(30) for _ in range(len(commands) + 2)][-1]


@pytest.mark.slow
@pytest.mark.parametrize(
    "cluster", [1, *[pytest.param(n, marks=pytest.mark.long) for n in range(2, 21)]], indirect=True
)
def test_stock_is_never_below_zero_while_leaders_are_killed(cluster):
    chance = random.Random(cluster.seed)
    db = cluster.client()
    db.function_load(STOCK)
    stock, sold = ([f"{name}:{n}" for n in range(GOODS)] for name in ("stock", "sold"))
    db.mset(dict.fromkeys(stock, PIECES) | dict.fromkeys(sold, 0))
    for kills in range(100):
        lines = [cluster.line(node) for node in (1, 2, 3) for _ in range(2)]
        for line in lines:
            for n in chance.choices(range(GOODS), k=3):
                line.send("MULTI", f"INCR sold:{n}", f"DECR stock:{n}", "EXEC")
        victim = cluster.leader(chance.choice(stock))
        cluster.run(chance.uniform(0, 0.03))
        cluster.kill(victim)
        cluster.run(0.5)
        cluster.restart(victim)
        cluster.run(0.5)
        found = [int(one) for one in db.mget(stock + sold)]
        assert min(found) >= 0
        assert [found[n] + found[GOODS + n] for n in range(GOODS)] == [PIECES] * GOODS
        if kills >= 3 and not any(found[:GOODS]):
            break
    assert found == [0] * GOODS + [PIECES] * GOODS
    assert sum(node.member.node.counters["transactions"] for node in cluster.served.values())


@pytest.mark.slow
def test_commands_on_several_shards_are_refused_as_a_whole(cluster):
    line = cluster.line()
    line("FUNCTION", "LOAD", STOCK)
    others = [f"other:{n}" for n in range(8)]
    assert line("MSET", *[word for key in [*others, "stock:1"] for word in (key, "-1")]) == OUT
    assert multi(line, *[f"INCR {key}" for key in others], "DECR stock:1") == DISCARDED
    script = "for n = 0, 7 do redis.call('DECR', 'other:' .. n) end redis.call('DECR', 'stock:1')"
    assert line("EVAL", script, "0") == OUT
    assert line("DBSIZE") == 0
    for key in others:
        line("SET", key, "-1")
        assert line("RENAME", key, "stock:1") == line("COPY", key, "stock:1") == OUT
    assert line("DBSIZE") == len(others)
    assert sum(row[4] for row in line("CONTRACTS")) >= 3 + 2 * len(others)


@pytest.mark.slow
def test_what_a_contract_writes_in_other_shards_belongs_to_the_write(cluster):
    line, waiting = cluster.line(1), cluster.line(2)
    rule = "redis.call('INCR', 'count') if redis.call('LLEN', key) > 1 then return {err='REFUSED full'} end"
    line("FUNCTION", "LOAD", library("queue:*", rule))
    for n in range(6):
        waiting.send(f"BLPOP queue:{n} 0")
        cluster.run(0.01)
        assert line(f"RPUSH queue:{n} a b") == "REFUSED full"
        assert line(f"RPUSH queue:{n} c") == 1
        assert waiting.take() == [b"queue:%d" % n, b"c"]
    line.send(*[f"RPUSH queue:{n % 6} d" for n in range(12)])
    assert [line.take() for _ in range(12)] == [1] * 6 + ["REFUSED full"] * 6
    assert line("GET count") == b"18"


@pytest.mark.slow
def test_nothing_of_a_refused_write_is_published(cluster):
    line, listener = cluster.line(1), cluster.line(2)
    line("FUNCTION", "LOAD", STOCK)
    line("FUNCTION", "LOAD", library("stock:*", "redis.call('PUBLISH', 'news', key)", "early"))
    line("CONFIG SET notify-keyspace-events KA")
    listener("PSUBSCRIBE *")
    cluster.run(1)
    script = "redis.call('PUBLISH', 'news', 'script') redis.call('DECR', KEYS[1])"
    assert line("DECR stock:1") == line("EVAL", script, "1", "stock:1") == OUT
    assert multi(line, "INCR {stock:1}sold", "PUBLISH news multi", "DECR stock:1") == DISCARDED
    assert multi(line, *[f"INCR sold:{n}" for n in range(8)], "DECR stock:1") == DISCARDED
    line("INCR stock:2")
    heard = [listener.take()[2:] for _ in range(2)]
    assert heard == [[b"__keyspace@0__:stock:2", b"incrby"], [b"news", b"stock:2"]]
    assert listener.take(1) is ...


@pytest.mark.slow
def test_a_contract_has_all_rights_and_shows_only_its_error(cluster):
    admin = cluster.line()
    rule = """local secret = redis.call('GET', 'secret') redis.call('INCR', 'log')
        if new == 'bad' then return redis.error_reply('REFUSED no') end return secret"""
    admin("FUNCTION", "LOAD", library("own:*", rule))
    admin("SET secret hidden")
    cluster.add("ada", "~own:* +set +eval +multi +exec")
    ada = cluster.line(2, "ada")
    write = ["EVAL", "return redis.call('SET', KEYS[1], ARGV[1])", "1", "own:1"]
    assert ada("SET own:1 a") == ada(*write, "a") == b"OK"
    assert ada("SET own:1 bad") == ada(*write, "bad") == "REFUSED no"
    found = multi(ada, [*write, "a"], ["EVAL", "return redis.call('GET', 'secret')", "0"])
    assert found[0] == b"OK"
    assert "ACL failure" in found[1]
    assert admin("GET log") == b"3"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("db", "rules"), [(0, "+@all -select"), (1, "+@all"), (1, "+@all -select +select|1")]
)
def test_the_command_sums_all_shards_and_selects_no_database(
    cluster, db, rules, monkeypatch, capsys
):
    admin = cluster.line()
    admin("FUNCTION", "LOAD", STOCK)
    for number in range(12):
        admin(f"SET stock:{number} 1")
    cluster.add("ada", rules)
    client = cluster.client(username="ada", password="any", db=db)
    monkeypatch.setattr("quoit.cli.server.connect_url", lambda url: client)
    assert dispatch(["contract", "ls"]) == 0
    assert capsys.readouterr().out.splitlines()[1].split()[2:5] == ["stock:*", "12", "0"]


@pytest.mark.parametrize("rules", ["resetkeys ~other %W~stock:1", "~* -dump (~other +@all)"])
def test_the_command_fails_at_a_listed_key_that_its_user_may_not_dump(
    cluster, rules, tmp_path, monkeypatch, capsys
):
    """The error does not tell these two cases apart, and in the second one no key would be checked."""
    cluster.line()("SET stock:1 -1")
    cluster.add("ada", f"+@all {rules}")
    client = cluster.client(username="ada", password="any")
    monkeypatch.setattr("quoit.cli.server.connect_url", lambda url: client)
    (tmp_path / "shop.lua").write_text(STOCK)
    assert dispatch(["contract", "test", str(tmp_path / "shop.lua")]) == 7
    assert "stock:1" in capsys.readouterr().err
