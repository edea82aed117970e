"""A user with rights to `shop:*` learns nothing about other keys, and changes none."""

import random

import pytest

from quoit.base import limits
from quoit.data.commands import keyspace
from quoit.data.keys import physical_key, position_of
from quoit.data.table import COMMANDS
from quoit.node import fanout
from tests.known_limits import beyond
from tests.unit.gateways.harness import encode

SHOP = "+@all -acl -flushall -flushdb ~shop:* &*"
WRITES = (
    "SET {} secret", "RPUSH {} secret", "SADD {} secret", "HSET {} f secret", "ZADD {} 1 secret",
    "XADD {} 1-1 f secret",
)  # fmt: skip
OTHERS = [f"bank:{number}" for number in range(len(WRITES))]
OWN = [f"shop:{number}" for number in range(len(WRITES))]
WORDS = (
    "0 1 2 -1 * f BY GET STORE STREAMS LEFT MIN bank:* WITHSCORES + - MATCH COUNT 1000 AND ALPHA"
)
LIST = "return redis.call('KEYS', ARGV[1])"
ENDS_THE_TEST = {"AUTH", "CLIENT", "HELLO", "QUIT", "RESET", "SELECT", "MULTI", "WAIT", "WAITAOF"}


def fill(cluster):
    admin = cluster.line()
    for write, other, own in zip(WRITES, OTHERS, OWN, strict=True):
        admin(write.format(other))
        admin(write.format(own).replace("secret", "0"))
    admin("SET bank:hidden secret")
    cluster.add("shop", SHOP)
    return admin


def random_commands(rng, count):
    for spec in COMMANDS.values():
        if spec.name in ENDS_THE_TEST or "SUBSCRIBE" in spec.name:
            continue
        for part, arity in (spec.subcommands or {"": spec.arity}).items():
            for _ in range(count):
                args = [spec.name, part] if part else [spec.name]
                size = abs(arity) + (rng.randrange(3) if arity < 0 else 0)
                pools = (OTHERS, OWN, WORDS.split())
                yield args + [rng.choice(rng.choice(pools)) for _ in range(size - len(args))]


@pytest.mark.slow
@pytest.mark.parametrize("count", [1, pytest.param(30, marks=pytest.mark.long)])
def test_no_command_of_the_table_shows_or_changes_other_keys(cluster, count):
    admin = fill(cluster)
    before = [admin("DUMP", key) for key in OTHERS]
    shop = cluster.line(2, "shop")
    replies = []
    for args in random_commands(random.Random(count), count):
        shop.send("MULTI", args, "EXEC", ["EVAL", "return redis.pcall(unpack(ARGV))", 0, *args])
        if COMMANDS[args[0].encode()].waits is None:
            shop.send(args)
        shop.send("ECHO end")
        while (reply := shop.take()) != b"end":
            assert reply is not ..., args
            assert "secret" not in repr(reply) and "hidden" not in repr(reply), (args, reply)
            replies.append(reply)
    assert sum("NOPERM" in repr(reply) for reply in replies) > 100
    assert [admin("DUMP", key) for key in OTHERS] == before


@pytest.mark.slow
def test_listings_have_only_the_users_keys(cluster):
    fill(cluster)
    shop = cluster.line(2, "shop")
    own = [key.encode() for key in OWN]
    assert sorted(shop("KEYS *")) == sorted(shop("SCAN 0 COUNT 1000")[1]) == own
    assert shop("KEYS bank:hidden") == []
    assert {shop("RANDOMKEY") for _ in range(30)} <= {None, *own}
    shop.send("MULTI", "PING", "KEYS *", "EXEC")
    assert sorted([shop.take() for _ in range(4)][3][1]) == own
    assert shop("DBSIZE") == 13


def pages(line, *options, in_multi=False):
    """All replies of one iteration."""
    found = []
    while not found or found[-1][0] != b"0":
        command = ["SCAN", found[-1][0] if found else 0, *options]
        if in_multi:
            line.send("MULTI", command, "EXEC")
            found += [line.take() for _ in range(3)][2]
        else:
            found.append(line(*command))
    return found


@pytest.mark.slow
@pytest.mark.parametrize("in_multi", [False, True])
@pytest.mark.parametrize("db", [0, 3])
def test_pages_and_cursors_of_scan_are_the_same_with_and_without_other_keys(cluster, db, in_multi):
    cluster.add("shop", SHOP)
    admin, shop = cluster.line(), cluster.line(2, "shop")
    admin("SELECT", db)
    shop("SELECT", db)
    own = [b"shop:%d\r\n" % number for number in range(25)]
    shop("MSET", *(word for key in own for word in (key, 1)))
    forms = [("COUNT", 1), ("COUNT", 7), (), ("MATCH", "*1*", "COUNT", 2), ("TYPE", "list")]
    alone = [pages(shop, *form, in_multi=in_multi) for form in forms]
    admin("MSET", *(word for number in range(300) for word in (f"bank:{number}", 1)))
    assert [pages(shop, *form, in_multi=in_multi) for form in forms] == alone
    assert sorted(key for _, page in alone[1] for key in page) == sorted(own)
    assert shop("SCAN x").startswith("ERR invalid cursor")
    assert shop("SCAN 0 COUNT 0").startswith("ERR syntax")


@pytest.mark.slow
@pytest.mark.parametrize("db", [0, 3])
def test_a_scan_among_many_other_keys_ends_early_and_points_at_none(cluster, db, monkeypatch):
    monkeypatch.setattr(fanout, "_OWN_PAGE_KEYS", 10)
    monkeypatch.setattr(fanout, "_OWN_PAGES", (4, 8))
    cluster.add("shop", SHOP)
    admin, shop = cluster.line(), cluster.line(2, "shop")
    admin("SELECT", db)
    shop("SELECT", db)
    others = [b"bank:%d" % number for number in range(1000)]
    admin("MSET", *(word for key in others + OWN for word in (key, 1)))
    found = pages(shop)
    assert len(found) > 5
    assert sorted(key.decode() for _, page in found for key in page) == OWN
    positions = {position_of(physical_key(db, key)) for key in others}
    assert not positions & {int(cursor) for cursor, _ in found}


def among_others(cluster, count):
    """A client of `shop` in a database with this many keys of others, and their positions in order."""
    cluster.add("shop", SHOP)
    admin, shop = cluster.line(), cluster.line(2, "shop")
    admin("SELECT 3")
    shop("SELECT 3")
    others = [b"bank:%d" % number for number in range(count)]
    admin("MSET", *(word for key in others for word in (key, 1)))
    return shop, sorted(position_of(physical_key(3, key)) for key in others)


@pytest.mark.slow
def test_one_more_key_of_others_hardly_changes_how_often_a_scan_ends_early(cluster, monkeypatch):
    monkeypatch.setattr(fanout, "_OWN_PAGE_KEYS", 50)
    monkeypatch.setattr(fanout, "_OWN_PAGES", (1, 3))
    shop, positions = among_others(cluster, 51)
    early = [
        sum(shop("SCAN", cursor, "COUNT", 50)[0] != b"0" for _ in range(60))
        for cursor in positions[:2]
    ]
    assert early[0] - early[1] < 10


def test_a_scan_in_a_transaction_passes_over_a_limited_number_of_keys(cluster, monkeypatch):
    monkeypatch.setattr(keyspace, "_PASSED_KEYS", 100)
    shop, positions = among_others(cluster, 1000)
    shop("MSET", *(word for key in OWN for word in (key, 1)))
    found = pages(shop, "COUNT", 100, in_multi=True)
    assert len(found) > 5
    assert sorted(key.decode() for _, page in found for key in page) == OWN
    assert not set(positions) & {int(cursor) for cursor, _ in found}


@pytest.mark.slow
def test_a_script_has_the_rights_of_its_user_in_every_shard(cluster):
    fill(cluster)
    library = "#!lua name=l\nredis.register_function('f', function(k, a) return redis.call('get', a[1]) end)"
    assert cluster.line()("FUNCTION", "LOAD", library) == b"l"
    for node in (1, 2, 3):
        shop = cluster.line(node, "shop")
        # The other keys of the user are in other shards, so that it becomes a transaction over these.
        script = "for _, k in ipairs(ARGV) do redis.call('type', k) end return redis.call('get', 'bank:0')"
        assert "ACL failure in script" in shop("EVAL", script, 0, *OWN)
        assert "ACL failure in script" in shop("EVAL_RO", script, len(OWN), *OWN)
        assert "ACL failure in script" in shop("FCALL f 0 bank:0")
        assert shop("FCALL f 0 shop:0") == b"0"
        check = (
            "return {redis.acl_check_cmd('get', 'shop:0'), redis.acl_check_cmd('get', 'bank:0')}"
        )
        assert shop("EVAL", check, 0) == [1, None]
    assert cluster.line()("FCALL f 0 bank:0") == b"secret"


@pytest.mark.slow
def test_a_script_can_list_the_keys_below_a_prefix_of_its_user(cluster):
    """dramatiq does so when it returns the jobs of a crashed worker to their queue."""
    fill(cluster)
    for node in (1, 2, 3):
        shop = cluster.line(node, "shop")
        assert sorted(shop("EVAL", LIST, 0, "shop:*")) == [key.encode() for key in OWN]
        assert shop("EVAL_RO", LIST, 1, "shop:0", "shop:[1x]") == [b"shop:1"]


@pytest.mark.parametrize(
    ("rules", "patterns"),
    [
        (SHOP, ["*", "", "shop*", "shop?*", "*shop:*", "bank:*", "bank:0"]),
        (f"{SHOP} -keys", ["shop:*"]),
        ("+@all ~b?nk:0 ~b*:1 ~bank:2", ["b?nk:0*", "b*:*", "bank:*"]),
    ],
)
def test_a_script_cannot_list_what_may_include_other_keys(cluster, rules, patterns):
    cluster.add("shop", rules)
    shop = cluster.line(1, "shop")
    for pattern in patterns:
        assert "ACL failure in script" in shop("EVAL", LIST, 0, pattern)


@pytest.mark.parametrize("sort", ["SORT", "SORT_RO"])
def test_sort_does_not_reach_other_keys(cluster, sort):
    fill(cluster)
    shop = cluster.line(1, "shop")
    assert shop(f"{sort} shop:1 GET bank:*").startswith("ERR GET option of SORT denied")
    assert shop(f"{sort} shop:1 BY bank:*").startswith("ERR BY option of SORT denied")
    assert shop(f"{sort} bank:1 BY bank:*").startswith("NOPERM")
    assert shop(f"{sort} shop:1 BY nosort GET #") == [b"0"]


def test_a_malformed_command_does_not_pass_because_it_shows_no_keys(cluster):
    fill(cluster)
    assert cluster.line(1, "shop")("ZUNIONSTORE bank:4 x bank:4").startswith("NOPERM")


@pytest.mark.slow
def test_notifications_and_caches_name_only_the_users_keys(cluster):
    admin = fill(cluster)
    admin("CONFIG SET notify-keyspace-events KEA")
    cluster.line(3).send("SUBSCRIBE __keyspace@0__:bank:hidden")
    shop = cluster.line(2, "shop")
    shop("HELLO 3")
    shop("CLIENT TRACKING ON BCAST")
    shop("PSUBSCRIBE *")
    cluster.run(2)
    admin("SET bank:hidden 1")
    admin("SET shop:new 1")
    shop.send("PUBSUB CHANNELS")
    heard = list(iter(lambda: shop.take(1), ...))
    assert sum("shop:new" in repr(message) for message in heard) == 3
    assert "hidden" not in repr(heard)


@pytest.mark.parametrize("kind", ["", "SHARD"])
def test_pubsub_lists_and_counts_only_the_users_channels(cluster, kind):
    cluster.add("shop", "+@all ~* &shop")
    cluster.line().send(f"{kind[:1]}SUBSCRIBE shop", f"{kind[:1]}SUBSCRIBE bank", "PSUBSCRIBE b*")
    cluster.run(1)
    shop = cluster.line(2, "shop")
    assert shop(f"PUBSUB {kind}CHANNELS") == [b"shop"]
    assert shop(f"PUBSUB {kind}NUMSUB shop bank") == [b"shop", 1, b"bank", 0]
    assert shop("PUBSUB NUMPAT") == 1


def test_sort_allows_a_get_that_reads_no_other_key(cluster):
    cluster.add("shop", "+@all ~shop")
    cluster.line()("SET bank hidden")
    shop = cluster.line(2, "shop")
    shop("RPUSH shop 1")
    assert shop("SORT shop GET # GET bank") == [b"1", None]


def test_monitor_shows_no_password(cluster):
    monitor = cluster.line()
    monitor("MONITOR")
    cluster.line().connection.data_received(encode("ACL", "SETUSER", "shop", ">sesame"))
    cluster.line()("CONFIG SET timeout 0 RequirePass sesame")
    cluster.line()("GET a")
    assert b'"GET"' in monitor.take()


def test_monitor_shows_no_password_of_another_server(cluster):
    monitor, client = cluster.line(), cluster.line()
    monitor("MONITOR")
    for command in (
        "CONFIG SET MasterAuth sesame", "CONFIG SET tls-key-file-pass sesame",
        "CONFIG SET tls-client-key-file-pass sesame", "MIGRATE h 1 k 0 1 AUTH sesame",
        "MIGRATE h 1 k 0 1 auth2 ada sesame", "SENTINEL SET m auth-pass sesame",
        "SENTINEL CONFIG SET sentinel-pass sesame", "CONFIG SET timeout 0",
    ):  # fmt: skip
        client(command)
    assert b'"timeout"' in monitor.take()


@pytest.mark.parametrize("command", ["KEYS *", "SCAN 0 COUNT 1000", "RANDOMKEY"])
def test_a_receipt_does_not_keep_the_names_of_other_keys(cluster, command):
    admin = cluster.line()
    admin("MSET bank:hidden 1 bank:hidden2 1")
    cluster.add("shop", SHOP)
    shop = cluster.line(2, "shop")
    shop.send("CLIENT ONCE 12345678 1", "MULTI", "DEL shop:a", command, "SET shop:a 1", "EXEC")
    first = [shop.take() for _ in range(6)][-1]
    # Another command with the number of the EXEC is answered from its receipt.
    shop.send("CLIENT ONCE 12345678 5 AGAIN 1 0", "SET shop:a 1")
    assert [shop.take(), shop.take()] == [5, first]
    assert "hidden" not in repr(first)


def test_the_count_of_a_slot_does_not_confirm_a_guessed_name(cluster):
    cluster.add("shop", SHOP)
    cluster.line()("MSET bank:ada 1 shop:a 1")
    shop = cluster.line(2, "shop")
    slots = [shop("CLUSTER", "KEYSLOT", key) for key in ("shop:a", "bank:ada", "bank:bob")]
    assert [shop("CLUSTER", "COUNTKEYSINSLOT", slot) for slot in slots] == [1, 0, 0]


@pytest.mark.parametrize(
    ("bound", "commands"),
    [
        ("KEYS_BYTES_MAX", ["KEYS {}"]),
        beyond(
            "a transaction reads the matching keys of others, and they count for its limit",
            "LENT_BYTES_MAX",
            ["MULTI", "KEYS {}", "EXEC"],
        ),
    ],
)
def test_a_size_limit_does_not_tell_whether_other_keys_match(cluster, monkeypatch, bound, commands):
    """A user can fill the limit with keys of its own, so that any further match exceeds it."""
    cluster.add("shop", SHOP)
    cluster.line()("SET", "bank:ada" + "." * 200, 1)
    monkeypatch.setattr(limits, bound, 100)
    shop = cluster.line(2, "shop")
    right, wrong = ([shop(one.format(guess)) for one in commands] for guess in ("*:a*", "*:b*"))
    assert right == wrong
