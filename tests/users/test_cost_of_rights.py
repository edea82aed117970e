"""A node compares keys and channels with a user's rules in its event loop, where no deadline stops it."""

from itertools import product

import pytest

from quoit.data.glob import Glob
from quoit.data.rights import Rights
from quoit.data.table import COMMANDS
from quoit.data.users import Selector
from quoit.shard.batch import find
from tests.known_limits import beyond
from tests.unit.node.harness import Client, Cluster


def rights_to(*keys):
    return Rights("shop", (Selector(("+@all",), keys),))


@pytest.fixture
def compared(monkeypatch):
    """Collects the subjects that are compared with a pattern."""
    found, matches = [], Glob.matches
    monkeypatch.setattr(Glob, "matches", lambda *args: found.append(args[1]) or matches(*args))
    return found


@pytest.mark.parametrize("rule", ["~tenant{}:*", "~setting{}", "%R~tenant{}:*"])
def test_keys_are_not_compared_with_each_name_and_prefix_in_turn(compared, rule):
    rights = rights_to(*map(rule.format, range(100)), "~own:*")
    keys = [b"own:%d" % number for number in range(100)]
    assert rights.denial(COMMANDS[b"MGET"], [b"MGET", *keys]) is None
    assert not any(rights.sees(b"other:" + key) for key in keys)
    assert len(compared) <= 2 * len(keys)


@pytest.mark.parametrize("rule", ["&room:{}", "&room:{}*"])
def test_a_change_of_rules_does_not_compare_each_subscription_with_each_rule(
    cluster, compared, rule
):
    channels = [f"room:{number}" for number in range(100, 200)]
    cluster.add("chat", " ".join(["+@all", *map(rule.format, range(100, 200))]))
    subscriber, admin = cluster.line(1, "chat"), cluster.line()
    subscriber("SUBSCRIBE", *channels)
    compared.clear()
    assert admin("ACL SETUSER chat &lobby") == b"OK"
    assert len(compared) <= len(channels)
    assert admin("PUBLISH room:199 hello") == 1


def test_each_rule_for_channels_allows_its_matches_and_its_own_pattern():
    patterns = ["", "*", "**", "a", "a*", "a**", "*a", "a?", "[ab]*", r"a\*", r"\a*", "a\\"]
    names = [bytes(one) for size in range(4) for one in product(b"ab*\\", repeat=size)]
    for pattern, name in product(patterns, names):
        rights, glob = Rights("chat", (Selector((), (), (f"&{pattern}",)),)), Glob(pattern.encode())
        assert rights.may_hear(name) == glob.matches(name)
        assert rights.may_hear(name, is_pattern=True) == (glob.everything or name == glob.pattern)


@pytest.mark.parametrize("access", ["", "%R", "%W"])
def test_each_kind_of_rule_allows_what_its_pattern_matches(access):
    patterns = ["", "*", "a", "a*", "a**", "*a", "a?", "a?*", "[ab]*", r"a\*", r"\a*", "a\\", "a*b"]
    keys = [bytes(one) for size in range(4) for one in product(b"ab*\\", repeat=size)]
    for pattern, key in product(patterns, keys):
        rights, matches = rights_to(f"{access}~{pattern}"), Glob(pattern.encode()).matches(key)
        assert rights.sees(key) == matches
        for name, needs in (b"MGET", "%R"), (b"DEL", "%W"), (b"GETDEL", ""):
            is_allowed = rights.denial(COMMANDS[name], [name, key]) is None
            assert is_allowed == (matches and access in ("", needs))


@pytest.mark.parametrize("seconds", [0, beyond("no deadline stops the check of rights", 1)])
def test_the_check_of_rights_ends_with_the_time_of_its_script(monkeypatch, seconds):
    """docs/reference/limits.md states this limit."""
    cluster = Cluster(size=1)
    client, matches, began_us = Client(cluster, 1), Glob.matches, cluster.clock.us

    def slow(*args):
        cluster.clock.us += seconds * 1_000_000
        return matches(*args)

    monkeypatch.setattr(Glob, "matches", slow)
    client.session.rights = rights_to("~*:u[0-9]:*").encoded
    args = [b"EVAL", b"return redis.call('EXISTS', unpack(ARGV))", b"0", *[b"cart:u1:a"] * 30]
    client.node.commands.submit_script(client.session, 1, find(args[0]), args)
    cluster.run()
    assert 1 in client.replies
    assert cluster.clock.us - began_us < 10_000_000
