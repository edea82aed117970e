"""A user gets further keys while its consumer waits for changes."""

import pytest

from quoit.node.services.feed_reader import FeedReader
from tests.users.test_changes import STREAM, keys_in


@pytest.fixture
def waiting(new_cluster):
    """The cluster, an administrator, and a consumer that may read `old:*`."""
    cluster = new_cluster()
    cluster.client(2).xread({STREAM: "+"})
    cluster.add("shop", "~old:* +@all")
    shop = cluster.line(2, "shop")
    shop.send(f"XREAD COUNT 1 BLOCK 0 STREAMS {STREAM} $")
    cluster.run(0.2)
    return cluster, cluster.line(), shop


def test_a_waiting_consumer_gets_a_key_that_is_written_after_its_grant(waiting):
    _, admin, shop = waiting
    assert admin("ACL SETUSER shop ~new:*") == b"OK"
    admin("MSET secret:{a} 1 new:{a} 2 old:{a} 3")
    assert keys_in(shop.take()) == [b"new:{a}"]


@pytest.mark.slow
def test_a_grant_that_is_taken_back_does_not_last_into_the_next_read(waiting):
    _, admin, shop = waiting
    assert admin("ACL SETUSER shop ~new:*") == b"OK"
    admin("MSET old:{a}1 1 new:{a} 2 old:{a}2 3")
    after = shop.take()[0][1][0][0].decode()
    assert admin("ACL SETUSER shop resetkeys ~old:*") == b"OK"
    assert keys_in(shop(f"XREAD STREAMS {STREAM} {after}")) == [b"old:{a}2"]


@pytest.mark.slow
def test_a_grant_can_be_taken_back_within_the_same_wait(waiting):
    cluster, admin, shop = waiting
    assert admin("ACL SETUSER shop ~new:*") == b"OK"
    admin("SET secret 1")
    cluster.run(0.2)
    assert admin("ACL SETUSER shop resetkeys ~old:*") == b"OK"
    admin("MSET new:{a} 1 old:{a} 2")
    assert b"new:{a}" not in keys_in(shop.take())


def test_a_waiting_consumer_gets_any_key_after_the_grant_of_all_rights(waiting):
    _, admin, shop = waiting
    assert admin("ACL SETUSER shop ~* &*") == b"OK"
    admin("MSET new:{a} 1 old:{a} 2")
    assert keys_in(shop.take()) == [b"new:{a}"]


@pytest.mark.slow
def test_a_grant_of_all_rights_can_be_taken_back_within_the_same_wait(waiting):
    cluster, admin, shop = waiting
    assert admin("ACL SETUSER shop ~* &*") == b"OK"
    cluster.run(1.2)
    assert admin("ACL SETUSER shop resetkeys ~old:*") == b"OK"
    admin("MSET new:{a} 1 old:{a} 2")
    assert keys_in(shop.take()) == [b"old:{a}"]


@pytest.mark.slow
def test_a_grant_that_is_taken_back_does_not_reveal_when_its_keys_change(waiting):
    cluster, admin, shop = waiting
    assert admin("ACL SETUSER shop ~new:*") == b"OK"
    cluster.run(1.2)
    assert admin("ACL SETUSER shop resetkeys ~old:*") == b"OK"
    admin("SET new:a 1")
    assert shop.take(1.2) is ...


@pytest.mark.slow
@pytest.mark.parametrize("block", ["", "BLOCK 0"])
@pytest.mark.parametrize(("selected", "is_shown"), [(0, False), (3, True)])
def test_a_grant_does_not_count_for_a_database_that_it_forbids(waiting, block, selected, is_shown):
    """As in Redis, a client keeps the database that it has selected."""
    cluster, admin, _ = waiting
    admin("SELECT 3")
    for _ in range(8):  # The consumer is still behind when its rights change.
        admin("SET", "filler", "x" * 300_000)
    after = admin("XREAD STREAMS __keyspace@3__:* 0")[0][1][0][0].decode()
    admin("SET new:a private")
    shop = cluster.line(2, "shop")
    shop(f"SELECT {selected}")
    shop.send(f"XREAD {block} STREAMS __keyspace@3__:* {after}")
    assert admin("ACL SETUSER shop ~new:* -select") == b"OK"
    assert ("private" in str(shop.take())) == is_shown


def test_a_change_that_was_collected_under_a_grant_is_dropped_with_it(waiting, monkeypatch):
    cluster, admin, shop = waiting
    assert admin("ACL SETUSER shop ~new:*") == b"OK"
    with monkeypatch.context() as patch:
        patch.setattr(FeedReader, "_ready", lambda _: 0)  # As if another shard lagged.
        admin("SET new:a 1")
        cluster.run(0.2)
        assert admin("ACL SETUSER shop resetkeys ~old:*") == b"OK"
    assert shop.take()[0][1][0][1] == [b"progress", b"1"]
