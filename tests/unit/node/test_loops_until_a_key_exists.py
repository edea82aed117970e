"""The search for a script's keys takes unknown ones for missing, so some loops would never end in it."""

import pytest

from quoit.data.scripts.cache import digest
from quoit.shard.borrowed import Borrowed
from tests.unit.node.harness import Client, Cluster

LATEST = (
    "local day for _, name in ipairs(ARGV) do day = 9000 "
    "while redis.call('EXISTS', name .. day) == 0 do day = day - 1 end end return day"
)


@pytest.fixture
def client():
    # While the clock stands still, this time is enough for about 10,000 commands.
    return Client(Cluster(1, shards=2, script_us_max=10_000), 1)


@pytest.fixture
def rounds(monkeypatch):
    """How many keys were missing in each round of the search."""
    counts, search = [], Borrowed.search

    def counted(borrowed, *args):
        keys = search(borrowed, *args)
        counts.append(len(borrowed.missing))
        return keys

    monkeypatch.setattr(Borrowed, "search", counted)
    return counts


@pytest.mark.parametrize(("names", "day"), [("a", 8990), ("a", 8100)])
def test_a_short_loop_does_not_use_up_the_time_of_a_script(client, rounds, names, day):
    for name in names:
        client.ask("SET", f"{name}{day}", "rate")
    assert client.ask("EVAL", LATEST, "0", *names) == b":%d\r\n" % day
    assert max(rounds) < 1500


def test_each_further_loop_gets_a_longer_round(client, rounds):
    """This limit is in docs/reference/limits.md."""
    client.ask("MSET", "a8990", "rate", "b8990", "rate", "c8990", "rate")
    assert client.ask("EVAL", LATEST, "0", *"abc") == b":8990\r\n"
    assert rounds[0] < 1500 < rounds[1] < 3000 < rounds[2] < 5000


def test_the_later_scripts_of_a_transaction_end_soon_too(client, rounds):
    client.ask("MSET", "a8990", "rate", "b8990", "rate")
    name = client.ask("SCRIPT", "LOAD", LATEST).split()[1].decode()
    reply = client.transact(f"EVALSHA {name} 0 a", f"EVALSHA {name} 0 b")
    assert reply == b"*2\r\n:8990\r\n:8990\r\n"
    assert max(rounds) < 3000


def test_a_script_that_really_uses_many_keys_needs_few_rounds(client, rounds):
    source = "for i = 1, 6000 do redis.call('GET', redis.sha1hex(i)) end return 1"
    assert client.ask("EVAL", source, "0") == b":1\r\n"
    assert len(rounds) <= 3


@pytest.mark.parametrize("before", ["", "redis.call('GET', 'a')"])
def test_keys_that_only_seem_to_be_needed_cost_no_further_rounds(client, rounds, before):
    keys = [digest(b"%d" % number) for number in range(1, 3001)]
    client.ask("MSET", *[word for key in keys for word in (key, "cached")])
    source = (
        " for i = 1, 3000 do "
        "local _ = redis.call('GET', redis.sha1hex(i)) or redis.call('GET', redis.sha1hex(-i)) end return 1"
    )
    assert client.ask("EVAL", before + source, "0") == b":1\r\n"
    assert len(rounds) <= 3


def test_a_long_loop_runs_until_the_time_of_the_script_is_over(client, rounds):
    """This limit is in docs/reference/limits.md."""
    client.ask("SET", "a7000", "rate")
    assert client.ask("EVAL", LATEST, "0", "a") == b":7000\r\n"
    assert max(rounds) > 5000


def test_long_branches_that_are_not_taken_do_not_cost_a_round_each(rounds):
    client = Client(Cluster(1, shards=2, script_us_max=1_000_000), 1)
    client.ask("MSET", *[word for day in range(1, 13) for word in (f"day:{day}", "cached")])
    source = (
        "for day = 1, 12 do if not redis.call('GET', 'day:' .. day) then "
        "for minute = 1, 1440 do redis.call('GET', day .. ':' .. minute) end end end return 1"
    )
    assert client.ask("EVAL", source, "0") == b":1\r\n"
    assert len(rounds) <= 6


def test_a_round_that_is_cut_short_guesses_no_further_keys(client, monkeypatch):
    calls = []
    monkeypatch.setattr(Borrowed, "_relatives", lambda *args: calls.append(args) or {})
    client.ask("SET", "a8990", "rate")
    assert client.ask("EVAL", LATEST, "0", "a") == b":8990\r\n"
    assert not calls
