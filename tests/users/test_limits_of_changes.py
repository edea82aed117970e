"""Limits that docs/how-to/react-to-changes.md states."""

import pytest

import quoit
from tests.known_limits import beyond
from tests.users.test_changes import STREAM, cluster, keys_in

__all__ = ["cluster"]

pytestmark = pytest.mark.slow


def test_a_transaction_gives_one_change_for_a_key_and_expire_repeats_the_value(cluster):
    db = cluster.client()
    db.pipeline().set("k", 1).set("k", 2).execute()
    db.expire("k", 100)
    assert [change.value for change in quoit.changes(db, block=False)] == [b"2", b"2"]


def test_a_consumer_does_not_go_back_for_a_key_that_its_user_gets_later(cluster):
    cluster.add("shop", "~shop:* +@all")
    admin, shop = cluster.line(), cluster.line(2, "shop")
    admin("SET more:old 1")
    admin("SET shop:1 1")
    ((_, [(after, _)]),) = shop(f"XREAD STREAMS {STREAM} 0")
    assert admin("ACL SETUSER shop ~more:*") == b"OK"
    admin("SET more:new 1")
    assert keys_in(shop("XREAD", "STREAMS", STREAM, after)) == [b"more:new"]
    assert b"more:old" in keys_in(shop(f"XREAD STREAMS {STREAM} 0"))


@pytest.mark.parametrize("behind", ["PING", beyond("AUTH takes effect at once", "AUTH shop any")])
def test_a_waiting_read_keeps_the_rights_with_which_it_was_sent(cluster, behind):
    cluster.add("shop", "~shop:* +@all")
    admin, reader = cluster.line(), cluster.line(2)
    reader.send(f"XREAD BLOCK 0 STREAMS {STREAM} $", behind)
    cluster.run(0.2)
    admin("MSET secret:{a} 1 shop:{a} 2")
    assert sorted(keys_in(reader.take())) == [b"secret:{a}", b"shop:{a}"]


def test_changes_come_from_the_first_database_of_their_client_even_after_select(cluster):
    db = cluster.client()
    db.set("in 0", 1)
    db.select(1)
    db.set("in 1", 1)
    assert [change.key for change in quoit.changes(db, block=False)] == [b"in 0"]
    assert [change.key for change in quoit.changes(cluster.client(db=1), block=False)] == [b"in 1"]
