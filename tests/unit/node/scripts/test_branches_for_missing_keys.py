"""The search for a script's keys takes unknown ones for missing, so it runs code that the script skips."""

import pytest

from quoit.base import limits
from quoit.shard.borrowed import Borrowed
from tests.unit.node.harness import Client, Cluster

WEEK = (
    "for day = 1, 7 do if not redis.call('GET', ARGV[1] .. day) then "
    "for minute = 1, 1440 do redis.call('GET', ARGV[2] .. day .. ':' .. minute) end end end return 1"
)
"""Reads the minutes of those days that have no total."""
LATEST = (
    "for day = 9000, tonumber(ARGV[2]), -1 do "
    "if redis.call('EXISTS', ARGV[1] .. day) == 1 then return day end end"
)


def client_with_a_week(monkeypatch, totals, minutes):
    """All days have a total, and their minutes are more than a shard lends."""
    client = Client(Cluster(1, shards=2, script_us_max=1_000_000), 1)
    for day in range(1, 8):
        client.ask("SET", f"{totals}{day}", "total")
        keys = [f"{minutes}{day}:{minute}" for minute in range(1, 1441)]
        client.ask("MSET", *[word for key in keys for word in (key, bytes(150))])
    monkeypatch.setattr(limits, "LENT_BYTES_MAX", 1 << 20)
    return client


@pytest.mark.slow
def test_skipped_keys_of_another_shard_do_not_fail_a_script(monkeypatch):
    """If the search reads them in several short rounds, they add up to more than the limit."""
    client = client_with_a_week(monkeypatch, "{a}", "{b}")
    assert client.ask("EVAL", WEEK, "0", "{a}", "{b}") == b":1\r\n"


@pytest.mark.slow
def test_skipped_keys_can_count_toward_the_limit_unless_the_tested_keys_are_named(monkeypatch):
    """This limit is in docs/reference/limits.md."""
    client = client_with_a_week(monkeypatch, "{a}", "{a}")
    assert client.ask("EVAL", WEEK, "0", "{a}", "{a}").startswith(b"-ERR too much is needed")
    totals = [f"{{a}}{day}" for day in range(1, 8)]
    assert client.ask("EVAL", WEEK, "8", "{b}", *totals, "{a}", "{a}") == b":1\r\n"


@pytest.mark.parametrize(
    ("name", "bound", "stalls"), [("a", "-1e9", True), ("a", "8900", False), ("{a}", "-1e9", False)]
)
def test_a_loop_until_a_key_exists_needs_a_bound_or_a_tag(monkeypatch, name, bound, stalls):
    """This limit is in docs/reference/limits.md."""
    missing, search = [0], Borrowed.search

    def counted(borrowed, *args):
        keys = search(borrowed, *args)
        missing.append(len(borrowed.missing))
        return keys

    monkeypatch.setattr(Borrowed, "search", counted)
    # While the clock stands still, this time is enough for about 10,000 commands.
    client = Client(Cluster(1, shards=2, script_us_max=10_000), 1)
    client.ask("SET", f"{name}8990", "rate")
    assert client.ask("EVAL", LATEST, "1", name, name, bound) == b":8990\r\n"
    assert (max(missing) > 5000) == stalls
