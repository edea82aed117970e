"""A client hears nothing of keys that it may not see, so a change of its rights has to empty its cache."""

import pytest

FORGET_ALL = [b"invalidate", None]


def news(line):
    return list(iter(lambda: line.take(0.5), ...))


def reader(cluster, options=""):
    """A connection of the user `shop` that has the key `price` in its cache."""
    cluster.add("shop", "+@all ~price &*")
    cluster.line()("SET price 1")
    line = cluster.line(2, "shop")
    line("HELLO 3")
    assert line(f"CLIENT TRACKING ON {options}") == b"OK"
    news(line)
    assert line("GET price") == b"1"
    return line


@pytest.mark.slow
def test_a_cache_has_no_old_value_when_a_right_returns(cluster):
    config = pytest.importorskip("redis.cache").CacheConfig()
    cluster.add("shop", "+@all ~price")
    admin = cluster.line()
    admin("SET price 1")
    db = cluster.client(2, username="shop", password="any", protocol=3, cache_config=config)
    db.ping()
    cluster.run(1)
    assert db.get("price") == b"1"
    for command in ("ACL SETUSER shop resetkeys", "SET price 2", "ACL SETUSER shop ~price"):
        assert admin(command) == b"OK"
        cluster.run(0.5)
    assert db.get("price") == b"2"


@pytest.mark.slow
@pytest.mark.parametrize("options", ["", "BCAST"])
def test_a_lost_right_empties_the_cache_and_later_changes_stay_hidden(cluster, options):
    line = reader(cluster, options)
    cluster.add("shop", "resetkeys")
    assert news(line) == [FORGET_ALL]
    cluster.line()("SET price 2")
    assert news(line) == []


def test_a_log_in_with_other_rights_empties_the_cache(cluster):
    line = reader(cluster)
    cluster.add("bank", "+@all ~account")
    assert line("AUTH bank any") == b"OK"
    assert news(line) == [FORGET_ALL]


def test_the_cache_stays_while_the_rights_do(cluster):
    line = reader(cluster)
    assert line("AUTH shop any") == b"OK"
    cluster.add("shop", "off")
    cluster.add("bank", "+@all ~account")
    assert news(line) == []


@pytest.mark.slow
@pytest.mark.parametrize(("rule", "heard"), [("~price", [[b"price"]]), ("~other", [])])
def test_the_target_of_a_redirection_needs_the_right_to_the_keys(cluster, rule, heard):
    cluster.add("listener", f"+@all &* {rule}")
    target = cluster.line(2, "listener")
    number = target("CLIENT ID")
    target("SUBSCRIBE __redis__:invalidate")
    reader(cluster, f"REDIRECT {number}")
    news(target)
    cluster.line()("SET price 2")
    assert [keys for *_, keys in news(target)] == heard


@pytest.mark.slow
@pytest.mark.parametrize("options", ["", "BCAST"])
def test_a_redirected_cache_forgets_a_reply_that_comes_after_the_right_was_lost(cluster, options):
    cluster.add("shop", "+@all ~price")
    cluster.add("bank", "+@all ~account")
    cluster.line()("SET price 1")
    leader, node = cluster.leader("price"), cluster.follower("price")
    line, target = cluster.line(node, "shop"), cluster.line(node, "shop")
    target("HELLO 3")
    assert line(f"CLIENT TRACKING ON REDIRECT {target('CLIENT ID')} {options}") == b"OK"
    news(target)
    cluster.pause(leader)
    line.send("GET price", "AUTH bank any")
    assert target("AUTH bank any") == b"OK"
    assert target.take() == FORGET_ALL
    cluster.resume(leader)
    assert line.take() == b"1"
    assert news(target) == [FORGET_ALL]
    cluster.line()("SET price 2")
    assert news(target) == []


@pytest.mark.slow
def test_caches_are_emptied_when_tracking_begins_but_not_by_a_flush_without_effect(cluster):
    line, other = cluster.line(2), cluster.line()
    line("HELLO 3")
    assert line("CLIENT TRACKING ON") == b"OK"
    assert FORGET_ALL in news(line)
    assert other("FLUSHDB") == b"OK"
    assert news(line) == []
    other("SET price 1")
    other("FLUSHDB")
    assert FORGET_ALL in news(line)
