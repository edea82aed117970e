"""ACL, AUTH and what they store."""

import hashlib

import msgspec
import pytest

import quoit
from quoit.cluster.changes import ChangeUser, NotYet, SetAllChannels
from quoit.cluster.rules import change_cluster
from quoit.cluster.state import ClusterState, NodeRecord, encode_cluster
from quoit.data.users import User
from quoit.gateways.logins import Logins
from quoit.gateways.passwords import RIGHT, TOO_MANY, WRONG, Passwords, at_once, hashed_modifiers


@pytest.mark.slow
def test_a_user_exists_on_every_node_when_setuser_has_answered_and_after_restarts(cluster):
    assert cluster.line(1)("ACL SETUSER shop on >sesame ~shop:* +@all -@admin") == b"OK"
    for node in (2, 3):
        line = cluster.line(node)
        assert line("AUTH shop wrong").startswith("WRONGPASS")
        assert line("AUTH shop sesame") == b"OK"
        assert line("ACL WHOAMI") == b"shop"
        assert line("SET shop:a 1") == b"OK"
        assert line("GET bank:a") == "NOPERM No permissions to access a key"
        assert (
            line("ACL LIST") == "NOPERM User shop has no permissions to run the 'acl|list' command"
        )
    for action in (cluster.kill, cluster.restart):
        for node in (1, 2, 3):
            action(node)
    cluster.run(3)
    assert cluster.line(3)("AUTH shop sesame") == b"OK"


def test_the_record_has_neither_the_password_nor_its_sha256(cluster):
    cluster.line()("ACL SETUSER shop on >sesame")
    record = encode_cluster(cluster.member(2).cluster.state)
    assert b"$argon2id$" in record
    assert b"sesame" not in record and hashlib.sha256(b"sesame").hexdigest().encode() not in record


@pytest.mark.slow
def test_a_removed_password_stops_working_at_once(cluster):
    admin = cluster.line()
    admin("ACL SETUSER shop on >old >new >old")
    assert len(admin("ACL GETUSER shop")[3]) == 2
    assert cluster.line(2)("AUTH shop old") == b"OK"
    assert admin("ACL SETUSER shop <old") == b"OK"
    assert cluster.line(2)("AUTH shop old").startswith("WRONGPASS")
    assert cluster.line(2)("AUTH shop new") == b"OK"
    refused = admin("ACL SETUSER shop <old")
    assert "does not exist" in refused and "old" not in refused
    admin("ACL SETUSER shop off")
    assert cluster.line(2)("AUTH shop new").startswith("WRONGPASS")


@pytest.mark.slow
def test_a_line_of_acl_list_makes_the_same_user_again(cluster):
    admin = cluster.line()
    sha256 = hashlib.sha256(b"sesame").hexdigest()
    admin(f"ACL SETUSER a on #{sha256} %R~p:* &news +@read -keys (+set ~b:*)")
    line = admin("ACL LIST")[0].split(b" ")
    assert admin("ACL", "SETUSER", "b", *line[2:]) == b"OK"
    assert admin("ACL GETUSER b") == admin("ACL GETUSER a")
    assert cluster.line()("AUTH b sesame") == b"OK"


def test_a_wrong_rule_changes_nothing(cluster):
    admin = cluster.line()
    assert "modifier '+nothing'" in admin("ACL SETUSER shop on +get +nothing")
    assert "Unmatched parenthesis" in admin("ACL SETUSER shop (+get")
    assert admin("ACL USERS") == [b"default"]


@pytest.mark.slow
def test_a_password_for_default_closes_all_nodes(cluster):
    admin = cluster.line(1)
    assert admin("ACL SETUSER default >sesame") == b"OK"
    assert admin("SET a 1") == b"OK"
    line = cluster.line(2)
    assert line("GET a").startswith("NOAUTH")
    assert line("HELLO 3 AUTH default sesame")[b"proto"] == 3
    assert line("GET a") == b"1"
    assert line("RESET") == b"RESET"
    assert line("GET a").startswith("NOAUTH")


@pytest.mark.slow
def test_commands_after_a_slow_log_in_wait_for_it(cluster):
    cluster.line()("ACL SETUSER default >sesame")
    checks = []
    logins = cluster.served[2].gateway.access.logins
    logins._passwords.offload = lambda work, done: checks.append(lambda: done(work()))
    line = cluster.line(2)
    line.send("AUTH wrong", "GET a", "AUTH sesame", ["SET", "a", "x" * 20_000], "STRLEN a")
    for _ in range(2):
        cluster.run(0.1)
        checks.pop()()
    replies = [line.take() for _ in range(5)]
    assert [reply[:6] for reply in replies[:2]] == ["WRONGP", "NOAUTH"]
    assert replies[2:] == [b"OK", b"OK", 20_000]


def test_denials_are_listed_and_equal_ones_counted(cluster):
    cluster.add("shop", "+@all -incr ~shop:*")
    shop, admin = cluster.line(1, "shop"), cluster.line(1)
    for command in (
        "GET a",
        "GET a",
        ["EVAL", "return redis.call('incr', 'shop:a')", 0],
        "AUTH x y",
    ):
        shop(command)
    entries = [dict(zip(one[::2], one[1::2], strict=True)) for one in admin("ACL LOG")]
    assert [
        (one[b"reason"], one[b"context"], one[b"object"], one[b"count"]) for one in entries
    ] == [
        (b"auth", b"toplevel", b"AUTH", 1),
        (b"command", b"lua", b"incr", 1),
        (b"key", b"toplevel", b"a", 2),
    ]


def test_quoits_client_works_for_a_user_with_one_command(cluster):
    cluster.add("counter", "+incrby ~n")
    db = cluster.client(username="counter", password="any")
    assert db.incr("n") == 1
    cluster.after(0.0005, cluster.kill, cluster.leader("n"))
    assert [db.incr("n") for _ in range(3)] == [2, 3, 4]


def test_users_wait_for_the_level_because_older_leaders_would_drop_them():
    state = ClusterState(nodes=(NodeRecord(id=1, name="n1"),), level=7)
    with pytest.raises(NotYet, match="finish the upgrade"):
        change_cluster(state, ChangeUser("shop", ("on",), User()), 0)


def test_a_store_in_memory_says_that_it_has_no_users(quoit_memory):
    with pytest.raises(Exception, match="has no users"):
        quoit.connect(quoit_memory.url).acl_setuser("shop")


def test_a_simulated_cluster_says_that_users_need_real_nodes(quoit_cluster):
    with pytest.raises(Exception, match=r"has no users.*simulated.*real nodes"):
        quoit_cluster.client().acl_setuser("shop")


@pytest.mark.slow
def test_guessing_is_limited_but_locks_nobody_out():
    now = [0.0]
    passwords = Passwords(at_once, lambda: now[0])
    hashes = (hashed_modifiers([">right"], ())[0][1:],)

    def check(password, address, known=hashes):
        results = []
        passwords.check("shop", password, known, address, results.append)
        return results[0]

    assert check(b"right", "neighbour") == RIGHT
    for address in ("neighbour", "guesser"):
        assert {check(b"typo", address) for _ in range(30)} == {WRONG}
        assert [check(b"%d" % number, address, ()) for number in range(20)] == [WRONG] * 19 + [
            TOO_MANY
        ]
    assert check(b"right", "neighbour") == RIGHT
    assert check(b"right", "guesser") == TOO_MANY
    assert check(b"right", "elsewhere") == RIGHT
    now[0] += 3
    assert check(b"right", "guesser") == RIGHT


@pytest.mark.parametrize(
    ("password", "expected"), [(b"right", [RIGHT] * 50), (b"wrong", [WRONG] * 20 + [TOO_MANY] * 30)]
)
def test_only_wrong_passwords_count_if_many_users_log_in_from_one_address(
    monkeypatch, password, expected
):
    monkeypatch.setattr(
        "quoit.gateways.passwords._matching", lambda _, hashes: ["right"] * ("right" in hashes)
    )
    checks, results = [], []
    passwords = Passwords(lambda work, done: checks.append(lambda: done(work())), lambda: 0.0)
    for user in range(50):
        passwords.check(f"user{user}", password, (password.decode(),), "proxy", results.append)
    while checks:
        checks.pop(0)()
    assert results == expected


def test_rules_may_name_subcommands_that_only_redis_has(cluster):
    cluster.add("shop", "+@all -memory|doctor -cluster|failover +script|debug ~*")
    assert cluster.line(1, "shop")("MEMORY USAGE a") is None
    assert "Unknown command" in cluster.line()("ACL SETUSER shop -memory|nothing")


def test_a_probe_for_a_subcommand_is_no_denial(cluster):
    cluster.add("shop", "+get")
    assert cluster.line(1, "shop")("CLIENT MAINT_NOTIFICATIONS ON").startswith("ERR")
    assert cluster.line()("ACL LOG") == []


def test_guests_come_in_when_default_needs_no_password_any_more(cluster):
    admin = cluster.line()
    admin("ACL SETUSER default off")
    guest = cluster.line(2)
    assert guest("PING").startswith("NOAUTH")
    admin("ACL SETUSER default on")
    assert guest("PING") == b"PONG"


def test_a_selector_that_is_sent_again_is_added_once(cluster):
    for _ in range(2):
        cluster.add("shop", "(+get ~a)")
    assert cluster.line()("ACL LIST")[1].count(b"(") == 1


@pytest.mark.slow
def test_requirepass_is_the_password_of_the_default_user_on_all_nodes(cluster):
    admin = cluster.line()
    assert admin("CONFIG SET requirepass sesame") == b"OK"
    other = cluster.line(2)
    assert other("GET a").startswith("NOAUTH")
    assert other("AUTH sesame") == b"OK"
    assert other("CONFIG", "SET", *other("CONFIG GET requirepass")) == b"OK"
    assert cluster.line(3)("AUTH sesame") == b"OK"
    assert other("CONFIG", "SET", "requirepass", "") == b"OK"
    assert cluster.line(3)("GET a") is None


def test_the_right_to_config_is_not_enough_for_requirepass(cluster):
    cluster.add("tuner", "+config")
    assert cluster.line(2, "tuner")("CONFIG SET requirepass mine").startswith("NOPERM")
    assert cluster.line(3)("GET a") is None


def test_the_log_of_denials_has_the_length_that_is_set(cluster):
    cluster.add("reader", "+get ~a")
    admin, reader = cluster.line(), cluster.line(1, "reader")
    for key in "bcd":
        reader("GET", key)
    assert admin("CONFIG SET acllog-max-len 2") == b"OK"
    assert len(admin("ACL LOG")) == 3, "the right to CONFIG does not erase the log"
    reader("GET e")
    assert [entry[entry.index(b"object") + 1] for entry in admin("ACL LOG")] == [b"e", b"d"]


def test_the_stars_that_hide_a_password_do_not_become_one(cluster):
    assert "nothing was changed" in cluster.line()("CONFIG SET requirepass ********")
    assert cluster.line(2)("GET a") is None


@pytest.mark.slow
def test_new_users_begin_with_all_channels_on_all_nodes_if_that_is_the_default(cluster):
    def publishes(user):
        return cluster.line(3, user)("PUBLISH news 1") == 0

    cluster.add("before", "+publish")
    assert cluster.line()("CONFIG SET acl-pubsub-default allchannels") == b"OK"
    assert cluster.line(2)("CONFIG GET acl-pubsub-default")[1] == b"allchannels"
    cluster.add("before", "+get", node=2)
    assert not publishes("before")
    for rules, expected in (
        ("+publish", True),
        ("resetchannels", False),
        ("reset on nopass +publish", True),
        ("-publish (resetchannels &other +publish)", False),
        ("(+publish)", True),
    ):
        cluster.add("after", rules, node=2)
        assert publishes("after") == expected, rules
    assert cluster.line(2)("CONFIG SET acl-pubsub-default resetchannels") == b"OK"
    cluster.add("last", "+publish")
    assert publishes("after") and not publishes("last")


def test_the_default_for_channels_needs_a_valid_value_the_right_to_users_and_its_level(cluster):
    cluster.add("tuner", "+config")
    tuner = cluster.line(2, "tuner")
    assert tuner("CONFIG SET acl-pubsub-default allchannels").startswith("NOPERM")
    assert "must be one of" in tuner("CONFIG SET acl-pubsub-default some")
    assert tuner("CONFIG SET acl-pubsub-default resetchannels") == b"OK"
    older = msgspec.structs.replace(cluster.member(1).cluster.state, level=8)
    with pytest.raises(NotYet, match="finish the upgrade"):
        change_cluster(older, SetAllChannels(True), 0)


def test_a_denied_command_is_named_in_the_log_and_counted_as_rejected(cluster):
    cluster.add("reader", "+get +blpop ~a")
    admin, reader = cluster.line(), cluster.line(1, "reader")
    reader("GET a")
    reader("GET b")
    (entry,) = admin("ACL LOG")
    assert b" cmd=get " in entry[entry.index(b"client-info") + 1]
    reader.send("BLPOP a 0")
    assert reader.take(0.5) is ...
    admin("ACL SETUSER reader resetkeys")
    rows = dict(row.split(":") for row in admin("INFO commandstats").decode().split()[2:])
    assert rows["cmdstat_get"].startswith("calls=1,") and "rejected_calls=1," in rows["cmdstat_get"]
    assert rows["cmdstat_blpop"].startswith("calls=0,")
    assert "rejected_calls=1," in rows["cmdstat_blpop"]


def test_the_count_of_writes_does_not_fall_when_a_waiting_pop_loses_its_right(cluster):
    """Prometheus would take that for a restart, and report the whole total as new commands."""
    cluster.add("worker", "+blpop ~a")
    admin, worker = cluster.line(), cluster.line(1, "worker")
    worker.send("BLPOP a 0")
    assert worker.take(0.5) is ...
    assert cluster.served[1].gateway.traffic().writes == 1
    admin("ACL SETUSER worker resetkeys")
    assert worker.take(0.5).startswith("NOPERM")
    assert cluster.served[1].gateway.traffic().writes == 1


def test_a_subscriber_that_gives_up_its_channel_gets_the_reply_and_is_disconnected(cluster):
    cluster.add("listener", "+@all &news")
    line = cluster.line(2, "listener")
    line("HELLO 3")
    line("SUBSCRIBE news")
    assert line("ACL SETUSER listener resetchannels") == b"OK"
    assert line.take() is ... and line.pipe.closed


def test_a_rule_for_keys_without_a_pattern_has_the_empty_one(cluster):
    cluster.add("odd", "%R +get")
    listed = b"user odd on nopass sanitize-payload %R~ resetchannels -@all +get"
    assert cluster.line()("ACL LIST")[1] == listed
    assert cluster.line()("ACL SETUSER odd %").endswith("Syntax error")


@pytest.mark.slow
def test_the_default_for_channels_is_not_sent_to_a_leader_that_may_be_older(cluster, monkeypatch):
    monkeypatch.setattr("quoit.cluster.users.ALL_CHANNELS_LEVEL", 1000)
    assert cluster.line()("CONFIG SET acl-pubsub-default allchannels").startswith("TRYAGAIN")
    assert not cluster.member(1).cluster.state.settings.all_channels


def test_guessing_the_password_of_the_settings_is_limited_too(monkeypatch):
    monkeypatch.setattr("quoit.gateways.passwords._REFILL_S", 1e9)
    logins = Logins(b"right", lambda *_: pytest.fail("this password needs no hashing"))

    def check(password, address, name="default"):
        results = []
        logins.check(name, password, address, results.append)
        return results[0]

    assert {check(b"right", "neighbour") for _ in range(30)} == {RIGHT}
    for address in ("neighbour", "guesser"):
        assert [check(b"%d" % number, address) for number in range(21)] == [WRONG] * 20 + [TOO_MANY]
    assert check(b"right", "guesser") == TOO_MANY
    assert check(b"right", "neighbour") == check(b"right", "elsewhere") == RIGHT
    assert check(b"right", "elsewhere", "shop") == WRONG
