"""A user is deleted and added again before a node has ended what its clients have under way."""

import pytest

from quoit.cluster.record import RecordMessage
from quoit.cluster.state import encode_cluster
from quoit.node.links import _encode


def replace_shop_at_node_3(cluster, before_records=lambda: None):
    """Let node 3 get both records in a row, without skipping one."""
    cluster.partition(3)
    cluster.run(3)
    admin = cluster.line()
    assert admin("ACL DELUSER nobody") == 0  # This brings node 1 up to date.
    records = [cluster.member(1).cluster.state]
    for command in ("ACL DELUSER shop", "ACL SETUSER shop on >new +@all ~* &*"):
        assert admin(command) in (1, b"OK")
        records.append(cluster.member(1).cluster.state)
    assert records[-1].version == records[0].version + 2
    before_records()
    record = cluster.member(3).cluster
    for state in records:
        record.received(1, _encode(RecordMessage(encode_cluster(state), False)), 0)
    cluster.heal()
    cluster.run(3)


@pytest.mark.slow
def test_an_idle_client_of_the_deleted_user_is_disconnected(cluster):
    cluster.add("shop", "+@all ~*")
    cluster.add("other", "+@all ~*")
    shop, other, default = cluster.line(3, "shop"), cluster.line(3, "other"), cluster.line(3)
    replace_shop_at_node_3(cluster)
    assert shop.pipe.closed
    assert other("PING") == default("PING") == b"PONG"
    assert cluster.line(3)("AUTH shop new") == b"OK"


@pytest.mark.slow
def test_a_blocked_client_of_the_deleted_user_takes_no_element_of_the_new_one(cluster):
    cluster.add("shop", "+@all ~*")
    shop = cluster.line(3, "shop")
    shop.send("BLPOP jobs 0")
    cluster.run(0.1)
    replace_shop_at_node_3(cluster)
    admin = cluster.line()
    admin("RPUSH jobs secret")
    cluster.run(1)
    assert admin("LLEN jobs") == 1 and shop.pipe.closed


@pytest.mark.slow
def test_a_blocked_client_that_is_changing_a_user_takes_no_element_either(cluster):
    cluster.add("shop", "+@all ~*")
    shop = cluster.line(3, "shop")
    shop.send("BLPOP jobs 0")
    cluster.run(0.1)
    replace_shop_at_node_3(cluster, lambda: shop.send("ACL SETUSER other on"))
    admin = cluster.line()
    admin("RPUSH jobs secret")
    cluster.run(1)
    assert admin("LLEN jobs") == 1 and shop.pipe.closed


@pytest.mark.slow
def test_a_client_that_only_waits_for_its_change_still_gets_the_reply(cluster):
    cluster.add("shop", "+@all ~*")
    shop = cluster.line(3, "shop")
    replace_shop_at_node_3(cluster, lambda: shop.send("ACL SETUSER other on"))
    assert shop.take() is not ... and shop.pipe.closed


def hold_a_change_of_ada(cluster, step):
    """Let ada's change wait for a thread of node 2. Returns her client, and a function that ends the wait."""
    cluster.add("ada", "+@all ~*")
    ada, waiting = cluster.line(2, "ada"), []
    logins = ada.connection.gateway.access.logins
    usual = getattr(logins, step)
    setattr(logins, step, lambda *job: waiting.append(job))
    ada.send("ACL SETUSER ada >old")
    cluster.run(0.1)
    setattr(logins, step, usual)

    def go_on():
        usual(*waiting.pop())
        cluster.run(1)

    return ada, go_on


@pytest.mark.slow
@pytest.mark.parametrize("step", ["offload", "offload_audit"])
@pytest.mark.parametrize("hangs_up", [False, True])
def test_a_waiting_change_of_the_deleted_user_does_not_get_the_rights_of_the_new_one(
    cluster, step, hangs_up
):
    ada, go_on = hold_a_change_of_ada(cluster, step)
    if hangs_up:
        ada.connection.connection_lost(None)
    admin = cluster.line()
    assert admin("ACL DELUSER ada") == 1
    assert admin("ACL SETUSER ada on >new +@all ~*") == b"OK"
    go_on()
    assert "WRONGPASS" in str(cluster.line()("AUTH ada old"))
    assert hangs_up or ada.take().startswith("NOPERM")


@pytest.mark.slow
def test_a_waiting_change_goes_on_if_another_user_is_added_again(cluster):
    cluster.add("shop", "+@all ~*")
    ada, go_on = hold_a_change_of_ada(cluster, "offload_audit")
    assert cluster.line()("ACL DELUSER shop") == 1
    cluster.add("shop", "+@all ~*")
    go_on()
    assert ada.take() == b"OK"


WAITING = {
    "transaction": ["MULTI", "GET secret"],
    "subscription": ["SUBSCRIBE news"],
    "tracking": ["HELLO 3", "CLIENT TRACKING on BCAST"],
    "changes": ["XREAD BLOCK 0 STREAMS __keyspace@0__:* $"],
    "script": ["BLPOP jobs 0", ["EVAL", "return redis.call('GET', 'secret')", "0"]],
}


@pytest.mark.slow
@pytest.mark.parametrize("kind", WAITING)
def test_nothing_that_the_deleted_user_has_begun_shows_later_data(cluster, kind):
    cluster.client(3).xread({"__keyspace@0__:*": "+"})  # This waits until the cluster has moments.
    cluster.add("shop", "+@all ~* &*")
    shop = cluster.line(3, "shop")
    shop.send(*WAITING[kind])
    cluster.run(0.2)
    replace_shop_at_node_3(cluster)
    admin = cluster.line()
    for command in ("MSET secret hush hush 1", "RPUSH jobs 1", "PUBLISH news hush"):
        assert not isinstance(admin(command), str)
    if kind == "transaction" and not shop.pipe.closed:
        shop.send("EXEC")
    cluster.run(1)
    assert b"hush" not in b"".join(shop.pipe.replies)
    assert shop.pipe.closed


@pytest.mark.slow
@pytest.mark.parametrize("cut_s", [6, 0])
def test_a_change_from_a_node_that_was_cut_off_gives_the_new_user_no_old_password(cluster, cut_s):
    """`cut_s` is how long the cut goes on after the new user was added."""
    _, go_on = hold_a_change_of_ada(cluster, "offload_audit")
    cluster.partition(2)
    cluster.run(3.5)  # Now changes no longer wait for node 2.
    go_on()
    admin = cluster.line()
    assert admin("ACL DELUSER ada") == 1
    assert admin("ACL SETUSER ada on >new +@all ~*") == b"OK"
    cluster.run(cut_s)
    cluster.heal()
    cluster.run(5)
    assert "WRONGPASS" in str(cluster.line()("AUTH ada old"))


@pytest.mark.slow
def test_a_change_that_was_checked_does_not_wait_for_the_end_of_a_cut(cluster, monkeypatch):
    ada, go_on = hold_a_change_of_ada(cluster, "offload_audit")
    caught_up = []
    with monkeypatch.context() as patch:
        patch.setattr(cluster.member(2).users, "_caught_up", lambda *args: caught_up.append(args))
        go_on()
    cluster.partition(2)
    cluster.run(3.2)
    cluster.member(2).users._caught_up(*caught_up.pop())
    admin = cluster.line()
    assert admin("ACL DELUSER ada") == 1
    assert admin("ACL SETUSER ada on >new +@all ~*") == b"OK"
    cluster.heal()
    cluster.run(5)
    assert "WRONGPASS" in str(cluster.line()("AUTH ada old"))
    assert ada.take().startswith("NOPERM")
