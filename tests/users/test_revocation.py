"""When ACL SETUSER has answered, nothing that it forbids takes effect any more."""

import random

import pytest

from quoit.cluster.record import Proposal, RecordMessage
from quoit.cluster.state import encode_cluster
from quoit.gateways.resp import access
from quoit.node.links import _encode


@pytest.mark.slow
@pytest.mark.parametrize(
    "seed", [1, 2, 3, *(pytest.param(n, marks=pytest.mark.long) for n in range(4, 60))]
)
def test_no_write_takes_effect_after_its_right_is_gone(new_cluster, seed):
    rng = random.Random(seed)
    cluster = new_cluster(seed=seed)
    cluster.add("shop", "+@all ~*")
    keys = [f"shop:{number}" for number in range(6)]
    lines = [cluster.line(node, "shop") for node in (1, 2, 3)]
    # The commands for the shards of this node wait for its successor.
    meta = cluster.member(1).status().record.leader
    victim = rng.choice([cluster.leader(key) for key in keys if cluster.leader(key) != meta])
    cluster.kill(victim)
    del lines[victim - 1]
    script = "return redis.call('incr', ARGV[1])"
    for line in lines:
        line.send(*(rng.choice((f"INCR {key}", ["EVAL", script, 0, key])) for key in keys * 3))
    admin = cluster.line(rng.choice(lines).node)
    assert admin("ACL SETUSER shop resetkeys") == b"OK"

    # A read would wait for the new leader, too, so count what the user has been told.
    told = [list(iter(lambda line=line: line.take(0), ...)) for line in lines]
    assert [len(replies) for replies in told] == [18, 18]
    for line in lines:
        assert line(f"INCR {keys[0]}").startswith("NOPERM")
    counted = sum(isinstance(reply, int) for replies in told for reply in replies)
    assert sum(map(int, admin("MGET", *keys))) == counted


def test_exec_checks_again(cluster):
    cluster.add("shop", "+@all ~shop:*")
    shop = cluster.line(2, "shop")
    shop("MULTI")
    assert shop("SET shop:a 1") == b"QUEUED"
    cluster.add("shop", "-set")
    assert shop("EXEC").startswith("NOPERM")
    assert shop("EXISTS shop:a") == 0


def test_a_blocked_command_ends_only_if_it_is_forbidden(cluster):
    cluster.add("shop", "+@all ~a ~b")
    first, second = cluster.line(2, "shop"), cluster.line(3, "shop")
    first.send("BLPOP a 0")
    second.send("BLPOP b 0")
    cluster.run(0.1)
    began = cluster.now
    cluster.add("shop", "resetkeys ~b")
    assert cluster.now - began < 1
    cluster.line().send("RPUSH a 1", "RPUSH b 2")
    assert first.take().startswith("NOPERM")
    assert second.take() == [b"b", b"2"]


@pytest.mark.slow
def test_a_command_behind_a_blocked_one_does_not_run_later(cluster):
    cluster.add("shop", "+@all ~a ~b")
    shop = cluster.line(2, "shop")
    shop.send("BLPOP b 0", "SET a 1")
    cluster.run(0.1)
    cluster.add("shop", "resetkeys ~b")
    admin = cluster.line()
    admin("RPUSH b 1")
    cluster.run(1)
    assert admin("EXISTS a") == 0 and shop.pipe.closed


@pytest.mark.slow
def test_even_an_added_right_ends_a_pipeline_that_stays_blocked(cluster):
    cluster.add("shop", "+@all ~a ~b")
    alone, followed = cluster.line(2, "shop"), cluster.line(2, "shop")
    alone.send("BLPOP a 0")
    followed.send("BLPOP b 0", "GET a")
    cluster.run(0.1)
    cluster.add("shop", "~c")
    assert followed.pipe.closed and not alone.pipe.closed
    admin = cluster.line()
    admin("RPUSH b 1")
    cluster.run(1)
    assert admin("LLEN b") == 1


def test_subscribers_and_monitors_lose_their_connection_with_their_right(cluster):
    cluster.add("shop", "+@all ~* &news &sport")
    news, sport, monitor = (cluster.line(2, "shop") for _ in range(3))
    news("SUBSCRIBE news")
    sport("SUBSCRIBE sport")
    monitor("MONITOR")
    cluster.add("shop", "resetchannels &sport -monitor")
    assert [line.pipe.closed for line in (news, sport, monitor)] == [True, False, True]


@pytest.mark.slow
def test_a_deleted_user_is_disconnected_everywhere_after_its_own_reply(cluster):
    cluster.add("shop", "+@all ~* &*")
    own, other = cluster.line(1, "shop"), cluster.line(3, "shop")
    own.send("ACL DELUSER shop nobody", "SET a 1")
    began = cluster.now
    assert own.take() == 1 and cluster.now - began < 1
    assert own.take() is ... and own.pipe.closed and other.pipe.closed
    assert cluster.line()("EXISTS a") == 0


def test_an_older_record_does_not_bring_a_right_back(cluster):
    cluster.add("shop", "+@all ~*")
    record = cluster.member(2).cluster
    old = encode_cluster(record.state)
    cluster.add("shop", "-get")
    for from_file in (False, True):
        record.received(1, _encode(RecordMessage(old, from_file)), 0)
        assert cluster.line(2, "shop")("GET a").startswith("NOPERM")


@pytest.mark.slow
def test_a_node_that_was_cut_off_gets_the_rules_before_it_forwards_again(cluster):
    cluster.add("shop", "+@all ~*")
    shop = cluster.line(3, "shop")
    cluster.partition(3)
    cluster.run(3)
    cluster.add("shop", "-set")
    cluster.heal()
    cluster.run(2)
    assert shop("SET a 1").startswith("NOPERM")


@pytest.mark.parametrize("change", ["AUTH other any", "HELLO 2 AUTH other any", "RESET"])
def test_waiting_commands_do_not_outlive_their_user_by_a_change_of_user(cluster, change):
    cluster.add("shop", "+@all ~a ~b")
    cluster.add("other", "+@all ~b")
    shop = cluster.line(2, "shop")
    shop.send("BLPOP b 0", "SET a 1", change)
    cluster.run(0.1)
    admin = cluster.line()
    assert admin("ACL DELUSER shop") == 1
    admin("RPUSH b 1")
    cluster.run(1)
    assert admin("EXISTS a") == 0 and admin("LLEN b") == 1


@pytest.mark.parametrize("listen", ["SUBSCRIBE news", "MONITOR"])
def test_a_listener_does_not_take_its_right_along_to_another_user(cluster, listen):
    cluster.add("shop", "+@all ~* &news")
    cluster.add("same", "+@all ~* &news")
    cluster.add("other", "+ping")
    shop = cluster.line(2, "shop")
    shop("HELLO 3")
    shop(listen)
    assert shop("AUTH same any") == b"OK" and not shop.pipe.closed
    assert shop("AUTH other any") == b"OK"
    cluster.line(2)("PUBLISH news secret")
    assert shop.take(1) is ... and shop.pipe.closed


def test_a_forbidden_exec_ends_the_transaction(cluster):
    cluster.add("shop", "+@all ~a")
    shop = cluster.line(2, "shop")
    shop("MULTI")
    shop("SET a 1")
    cluster.add("shop", "-exec")
    assert shop("EXEC").startswith("EXECABORT")
    assert shop("EXISTS a") == 0


def behind_the_back_of_node_3(cluster, *commands):
    cluster.partition(3)
    cluster.run(3)
    admin = cluster.line()
    for command in commands:
        assert admin(command) in (1, b"OK")
    cluster.heal()
    cluster.run(3)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("old", "new"), [(">old", "on >new"), ("nopass", "on >new"), ("nopass", "off nopass")]
)
def test_a_client_of_a_deleted_user_does_not_become_the_new_user_of_that_name(cluster, old, new):
    assert cluster.line()(f"ACL SETUSER shop on {old} +@all ~shop:*") == b"OK"
    shop = cluster.line(3)
    assert shop("AUTH shop old") == b"OK"
    behind_the_back_of_node_3(cluster, "ACL DELUSER shop", f"ACL SETUSER shop {new} +@all ~bank:*")
    assert shop.pipe.closed


@pytest.mark.slow
def test_clients_stay_if_their_user_cannot_have_been_replaced(cluster):
    admin, default, shop = cluster.line(), cluster.line(3), cluster.line(3)
    admin("ACL SETUSER shop on >first +@all ~shop:*")
    assert shop("AUTH shop first") == b"OK"
    assert admin("ACL SETUSER shop resetpass >second") == b"OK"
    behind_the_back_of_node_3(
        cluster, "ACL SETUSER shop >third", "ACL SETUSER shop -set", "ACL SETUSER default >root"
    )
    assert shop("SET shop:a 1").startswith("NOPERM")
    assert default("PING") == b"PONG"


@pytest.mark.slow
@pytest.mark.parametrize("revocation", ["ACL DELUSER ada", "ACL SETUSER ada -acl"])
@pytest.mark.parametrize("hangs_up", [False, True])
def test_a_change_of_users_that_waits_for_its_hashes_ends_with_its_right(
    cluster, revocation, hangs_up
):
    cluster.add("ada", "+@all ~* &*")
    admin, ada, waiting = cluster.line(), cluster.line(2, "ada"), []
    ada.connection.gateway.access.logins.offload = lambda *job: waiting.append(job)
    ada.send("ACL SETUSER eve on >sesame +@all ~*")
    cluster.run(0.1)
    if hangs_up:
        ada.connection.connection_lost(None)
    assert admin(revocation) in (1, b"OK")
    ((work, done),) = waiting
    done(work())
    cluster.run(1)
    assert b"eve" not in admin("ACL USERS")
    assert hangs_up or ada.take().startswith("NOPERM")


def write_that_waits_for_a_leader(cluster, command="SET {} 1"):
    """A client of `shop` whose write waits because its shard's leader has died, and the key."""
    cluster.add("shop", "+@all ~*")
    meta = cluster.member(1).status().record.leader
    key = next(key for key in "abcdefgh" if cluster.leader(key) != meta)
    shop = cluster.line(cluster.follower(key), "shop")
    cluster.kill(cluster.leader(key))
    shop.send(command.format(key))
    cluster.run(0.01)
    return shop, key


@pytest.mark.parametrize("command", ["SET {} 1", "MSET {} 1 x 1 y 1 z 1"])
@pytest.mark.parametrize("revocation", ["ACL DELUSER shop", "ACL SETUSER shop resetkeys"])
@pytest.mark.parametrize("hangs_up_first", [True, False])
def test_a_change_waits_for_the_writes_of_a_client_that_has_gone(
    cluster, command, revocation, hangs_up_first
):
    shop, key = write_that_waits_for_a_leader(cluster, command)
    admin = cluster.line(shop.node)
    if not hangs_up_first:
        admin.send(revocation)
        assert admin.take(0.2) is ...
    shop.connection.connection_lost(None)
    if hangs_up_first:
        admin.send(revocation)
    assert admin.take() in (1, b"OK")
    assert not shop.connection.session.under_way and not shop.connection.session.waiting
    assert admin("GET", key) == b"1"


def test_the_write_of_a_client_that_has_gone_is_given_up_if_it_takes_too_long(cluster, monkeypatch):
    monkeypatch.setattr(access, "_DRAIN_MS", 0)
    shop, key = write_that_waits_for_a_leader(cluster)
    shop.connection.connection_lost(None)
    admin = cluster.line(shop.node)
    assert admin("ACL DELUSER shop") == 1
    cluster.run(3)
    assert admin("GET", key) is None


@pytest.mark.slow
def test_a_change_leaves_the_writes_of_other_users_clients_alone(cluster, monkeypatch):
    monkeypatch.setattr(access, "_DRAIN_MS", 0)
    shop, key = write_that_waits_for_a_leader(cluster)
    shop.connection.connection_lost(None)
    cluster.add("other", "+get", node=shop.node)
    cluster.run(3)
    assert cluster.line(shop.node)("GET", key) == b"1"


@pytest.mark.slow
def test_a_log_out_does_not_give_a_waiting_command_its_lost_right_back(cluster):
    cluster.add("shop", "+@all ~a ~b")
    admin, shop = cluster.line(), cluster.line(2, "shop")
    assert admin("ACL SETUSER default >root") == b"OK"
    shop.send("BLPOP a 1", "BLPOP b 0")
    cluster.run(0.1)
    admin.send("ACL SETUSER shop resetkeys ~a")
    cluster.run(0.3)
    shop.send("RESET")
    assert admin.take() == b"OK"
    admin("RPUSH b secret")
    assert shop.take() is None and shop.take()[:6] == "NOPERM"
    assert shop.take() == b"RESET" and shop("GET a").startswith("NOAUTH")
    assert admin("LLEN b") == 1


def locked_key(cluster):
    """A key that a prepared transaction locks until its home has a new leader."""
    meta = cluster.member(1).status().record.leader
    home = next(key for key in "abcdefgh" if cluster.leader(key) != meta)
    key = next(key for key in "abcdefgh" if cluster.leader(key) != cluster.leader(home))
    node = cluster.member(cluster.leader(key)).node
    locks = node.serving[node.commands.router.shard(0, key.encode())].locks
    cluster.line(cluster.leader(home)).send(f"MSET {home} 0 {key} 0")
    while not locks.intents:
        assert cluster.step(cluster.end_us(1))
    cluster.kill(cluster.leader(home))
    return key


@pytest.mark.parametrize("revocation", ["ACL DELUSER shop", "ACL SETUSER shop reset"])
@pytest.mark.parametrize("reason", ["SUBSCRIBE news", "AUTH other any"])
def test_a_change_waits_for_the_writes_of_a_client_that_it_disconnects(cluster, reason, revocation):
    cluster.add("shop", "+@all ~* &news")
    cluster.add("other", "+ping")
    key = locked_key(cluster)
    node = next(one for one in cluster.served if one != cluster.leader(key))
    shop, admin = cluster.line(node, "shop"), cluster.line(node)
    shop.send("HELLO 3", f"SET {key} 1", reason)
    cluster.run(0.01)
    assert admin(revocation) in (1, b"OK") and shop.pipe.closed
    assert not shop.connection.session.under_way
    assert admin("GET", key) == b"1"


@pytest.mark.slow
def test_a_change_waits_for_the_writes_of_a_client_that_came_before_the_first_record(cluster):
    cluster.add("other", "+ping")  # This waits until users can be changed.
    key = locked_key(cluster)
    node = next(one for one in cluster.served if one != cluster.leader(key))
    early, admin = cluster.line(node), cluster.line(cluster.leader(key))
    # The next record counts as the node's first one.
    early.connection.gateway.access._has_record = False
    early.send(f"SET {key} 1")
    cluster.run(0.01)
    assert admin("ACL SETUSER default -set") == b"OK" and early.pipe.closed
    assert not early.connection.session.under_way


@pytest.mark.parametrize("revocation", ["ACL DELUSER ops", "ACL SETUSER ops -acl"])
@pytest.mark.parametrize("node", [1, 2])
def test_a_change_waits_for_a_change_of_users_that_is_tried_again(
    cluster, monkeypatch, node, revocation
):
    cluster.add("ops", "+@all ~* &*")
    admin, record = cluster.line(node), cluster.member(2).cluster
    with monkeypatch.context() as patch:
        patch.setattr(cluster.member(2).users, "catch_up", lambda done: done(""))
        patch.setattr(record, "propose", lambda change, done: Proposal(record, done))
        cluster.line(2, "ops").send("ACL SETUSER late on nopass +@all")
        cluster.run(0.1)
    (late,) = cluster.member(2).users.changes
    admin.send(revocation)
    assert admin.take(1) is ...
    late.proposal.end("there is no leader")
    assert admin.take(1) in (1, b"OK")
    assert b"late" not in admin("ACL USERS")


def test_a_repeated_transaction_does_not_run_piece_by_piece_without_the_right_to_multi(cluster):
    cluster.add("shop", "+@all ~*")
    commands = ["MULTI", *(f"INCR {key}" for key in "abcd"), "EXEC"]
    first = cluster.line(1, "shop")
    first.send("CLIENT ONCE 12345678 1", *commands)
    assert [first.take() for _ in range(7)][-1] == [1, 1, 1, 1]
    cluster.add("shop", "-multi")
    second = cluster.line(1, "shop")
    second.send("CLIENT ONCE 12345678 1 AGAIN 6 0", *commands)
    assert [second.take(), second.take()][-1].startswith("NOPERM")
    cluster.run(1)
    assert cluster.line()("MGET a b c d") == [b"1"] * 4


@pytest.mark.parametrize("has_reply", [False, True])
def test_new_rights_disconnect_a_client_that_has_left_the_user_before_a_reply(cluster, has_reply):
    cluster.add("shop", "+@all ~a")
    cluster.add("other", "+@all ~a")
    shop = cluster.line(2, "shop")
    shop.send("BLPOP a 0.1" if has_reply else "BLPOP a 0", "AUTH other any")
    cluster.run(0.5)
    cluster.add("shop", "~b")
    cluster.run(0.1)
    assert shop.pipe.closed != has_reply
