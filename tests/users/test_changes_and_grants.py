"""A user gets further keys while its consumer waits for changes."""

import pytest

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


def test_a_grant_that_is_taken_back_does_not_last_into_the_next_read(waiting):
    _, admin, shop = waiting
    assert admin("ACL SETUSER shop ~new:*") == b"OK"
    admin("MSET old:{a}1 1 new:{a} 2 old:{a}2 3")
    after = shop.take()[0][1][0][0].decode()
    assert admin("ACL SETUSER shop resetkeys ~old:*") == b"OK"
    assert keys_in(shop(f"XREAD STREAMS {STREAM} {after}")) == [b"old:{a}2"]


def test_a_grant_can_be_taken_back_within_the_same_wait(waiting):
    cluster, admin, shop = waiting
    assert admin("ACL SETUSER shop ~new:*") == b"OK"
    admin("SET secret 1")
    cluster.run(0.2)
    assert admin("ACL SETUSER shop resetkeys ~old:*") == b"OK"
    admin("MSET new:{a} 1 old:{a} 2")
    assert b"new:{a}" not in keys_in(shop.take())


def test_the_grant_of_all_rights_counts_only_from_the_next_read(waiting):
    """docs/how-to/react-to-changes.md states this limit."""
    _, admin, shop = waiting
    assert admin("ACL SETUSER shop ~* &*") == b"OK"
    admin("MSET new:{a} 1 old:{a} 2")
    assert keys_in(shop.take()) == [b"old:{a}"]
