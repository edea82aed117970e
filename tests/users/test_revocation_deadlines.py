"""A client's earlier commands have 4 seconds after a change, because ACL SETUSER answers after 5."""

import pytest


def revoke_during(cluster, *commands):
    """A client of node 1 with this pipeline, and an administrator who has taken SET away 3 seconds ago."""
    cluster.add("shop", "+@all ~*")
    shop, admin = cluster.line(1, "shop"), cluster.line(2)
    shop.send(*commands)
    cluster.run(0.1)
    admin.send("ACL SETUSER shop -set")
    assert admin.take(3) is ...
    return shop, admin


def assert_that_nothing_is_set(cluster, admin):
    assert admin.take() == b"OK"
    admin("RPUSH jobs 1")
    cluster.run(0.5)
    assert admin("GET done") is None


@pytest.mark.slow
@pytest.mark.parametrize("sends_more", [False, True])
def test_a_second_change_gives_a_forbidden_command_no_more_time(cluster, sends_more):
    shop, admin = revoke_during(cluster, "BLPOP jobs 0", "SET done 1")
    if sends_more:
        shop.send("GET other")
    cluster.line(3).send("ACL SETUSER shop -del")
    assert_that_nothing_is_set(cluster, admin)


@pytest.mark.slow
@pytest.mark.parametrize("change", ["ACL SETUSER shop -del", "ACL DELUSER shop"])
def test_a_command_between_two_changes_has_the_time_of_the_second(cluster, change):
    shop, _ = revoke_during(cluster, "BLPOP jobs 3.6", "SET done 1")
    shop.send("BLPOP jobs 2", "GET done")
    cluster.line(3).send(change)
    assert [shop.take() for _ in range(4)][1::2] == [b"OK", b"1"]


@pytest.mark.slow
def test_a_clock_that_is_set_back_gives_a_forbidden_command_no_more_time(cluster):
    _, admin = revoke_during(cluster, "BLPOP jobs 0", "SET done 1")
    cluster.member(1).clock.jump_wall(-60_000)
    assert_that_nothing_is_set(cluster, admin)


@pytest.mark.slow
def test_a_clock_that_is_set_ahead_disconnects_nobody_early(cluster):
    shop, _ = revoke_during(cluster, "BLPOP jobs 3.6", "SET done 1")
    cluster.member(1).clock.jump_wall(60_000)
    assert [shop.take(), shop.take()] == [None, b"OK"]
