"""Each command has a bound in time, and a command that passes it changes nothing."""

from operator import itemgetter
from zlib import crc32

import pytest

from quoit.data.commands import keyspace
from quoit.data.deadline import Overdue, sorted_in_runs
from quoit.data.glob import Glob
from quoit.data.view import View
from tests.unit.node.agreement.test_batches import key_of
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.load.test_long_commands import grant_shortly, slow
from tests.unit.node.transactions.test_spanning import settled

OVERDUE = b"-ERR the command ran for too long (at most 5000 ms), nothing was changed"
MEMBERS = [f"member:{number}" for number in range(300)]
DELETE = "for _, key in ipairs(redis.call('KEYS', 'c:*')) do redis.call('DEL', key) end return 1"


@pytest.fixture
def client():
    """On its node, each look at the clock takes two seconds."""
    cluster = Cluster(size=1)
    client = Client(cluster, 1)
    client.ask("SADD", "set", *MEMBERS)
    client.ask("ZADD", "sorted", *[word for one in MEMBERS for word in ("1", one)])
    client.ask("MSET", "text", "x" * 100_000, "to", "old")
    slow(cluster, 2_000_000)
    return client


@pytest.mark.parametrize(
    ("command", "repeated"),
    [
        ("ZUNIONSTORE to 100", "sorted"),
        ("ZINTERCARD 100", "sorted"),
        ("ZDIFFSTORE to 101 sorted", "missing"),
        ("SUNIONSTORE to", "set"),
        ("SINTERCARD 100", "set"),
        ("SDIFFSTORE to set", "missing"),
        ("BITOP XOR to", "text"),
        ("MGET", "text"),
        ("SORT set ALPHA STORE to", "GET k*"),
    ],
)
def test_a_command_that_takes_too_long_changes_nothing(client, command, repeated):
    assert client.ask(*command.split(), *repeated.split() * 100).startswith(OVERDUE)
    assert client.ask("GET", "to") == b"$3\r\nold\r\n"
    assert client.ask("SINTERCARD", "1", "set") == b":300\r\n"


def test_a_removal_of_ranks_that_cannot_work_in_parts_has_the_same_bound():
    cluster = Cluster(size=1)
    client = Client(cluster, 1)
    client.ask("ZADD", "z", *[str(number // 2) for number in range(4000)])
    slow(cluster, 6_000_000)
    assert client.ask("ZREMRANGEBYRANK", "z", "0", "899").startswith(OVERDUE)
    assert client.ask("ZREMRANGEBYRANK", "z", "0", "-1101") == b":900\r\n"


def test_a_transaction_ends_within_its_long_command(client):
    reply = client.transact("SET to new", "SUNIONSTORE union" + " set" * 100)
    assert reply.startswith(b"-EXECABORT the commands of this transaction ran for too long")
    assert client.node.commands.scripts.now_us() < 10 * 2_000_000
    assert client.ask("GET", "to") == b"$3\r\nold\r\n"


def test_a_script_ends_within_its_long_command_and_cannot_catch_that(client):
    slow(client.cluster, 500_000)
    source = "redis.call('SET', 'to', 'new') redis.pcall('SUNION', unpack(ARGV)) return 1"
    assert client.ask("EVAL", source, "0", *["set"] * 300).startswith(OVERDUE)
    assert client.ask("GET", "to") == b"$3\r\nold\r\n"


@pytest.mark.parametrize("command", ["SUNIONSTORE", "SUNION"])
def test_a_command_on_several_shards_has_the_same_bound(command):
    cluster = Cluster(size=1, shards=2)
    client = Client(cluster, 1)
    target, source = (key_of(cluster, shard) for shard in (0, 1))
    client.ask("SADD", source, *MEMBERS)
    slow(cluster, 2_000_000)
    assert client.ask(command, target, *[source] * 100).startswith(OVERDUE)
    assert client.ask("EXISTS", target) == b":0\r\n"
    assert settled(cluster)


@pytest.mark.parametrize(
    ("keys", "older", "expected"),
    [
        (30, False, b":1"),
        (60, False, b"-ERR the script ran for too long (at most 5000 ms"),
        (30, True, b"-ERR the script ran for too long (at most 500 ms"),
    ],
)
def test_a_script_that_deletes_by_pattern_has_the_time_of_other_scripts(
    keys, older, expected, monkeypatch
):
    if older:
        grant_shortly(monkeypatch)
    cluster = Cluster(size=1, shards=4)
    client = Client(cluster, 1)
    client.ask("MSET", *[word for number in range(keys) for word in (f"c:{number}", "v")])
    scripts = client.node.commands.scripts
    scripts.now_us = cluster.clock.now_us
    delete = View.delete

    def delete_slowly(view, db, key):
        cluster.clock.us += 100_000
        cluster.held = {1}
        return delete(view, db, key)

    monkeypatch.setattr(View, "delete", delete_slowly)
    began_us = cluster.clock.us
    ticket = client.send("EVAL", DELETE, "0")
    cluster.run()
    cluster.members[1].long_work.was_away(cluster.clock.us - began_us, cluster.clock.us)
    cluster.pass_ms(20)
    cluster.held = set()
    cluster.pass_ms(100)
    assert client.replies[ticket].startswith(expected)
    assert client.ask("DBSIZE") == b":%d\r\n" % (0 if expected == b":1" else keys)
    assert settled(cluster)


MANY = [f"m{number}" for number in range(6_000)]
PAIRS = [word for one in MANY for word in ("1", one)]
IDS = [f"{number}-1" for number in range(1, 1_201)]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("before", "command"),
    [
        (["DEL", "key"], ["ZADD", "key", *PAIRS, *(word + "0000" for word in PAIRS)]),
        (["ZADD", "key", *PAIRS[:400]], ["ZADD", "key", *PAIRS]),
        (["ZADD", "key", *PAIRS[:2_400]], ["ZREM", "key", *MANY[:1_200]]),
        (["DEL", "key"], ["GEOADD", "key", *["1", "1", "same"] * 1_200]),
        (["DEL", "key"], ["SADD", "key", *MANY, *(one + "x" for one in MANY)]),
        (["HSET", "key", "a", "b" * 2_000], ["HSET", "key", *PAIRS[::-1]]),
    ],
    ids=lambda words: words[0],
)
def test_a_write_of_very_many_members_has_a_deadline(before, command):
    client = Client(Cluster(size=1), 1)
    client.ask(*before)
    stored = client.ask("DUMP", "key")
    slow(client.cluster, 6_000_000)
    assert client.ask(*command).startswith(OVERDUE)
    slow(client.cluster, 1)
    assert client.ask("DUMP", "key") == stored


@pytest.mark.slow
@pytest.mark.parametrize(
    "command",
    [["XACK", "key", "group", *IDS], ["XGROUP", "DELCONSUMER", "key", "group", "me"]],
    ids=lambda words: words[0],
)
def test_the_removal_of_very_many_pending_entries_has_a_deadline(command):
    client = Client(Cluster(size=1), 1)
    client.transact(*[f"XADD key {one} a b" for one in IDS], "XGROUP CREATE key group 0")
    client.ask("XREADGROUP", "GROUP", "group", "me", "STREAMS", "key", ">")
    slow(client.cluster, 6_000_000)
    assert client.ask(*command).startswith(OVERDUE)
    assert client.ask("XPENDING", "key", "group").startswith(b"*4\r\n:1200\r\n")


def test_a_command_that_is_overdue_in_an_open_collection_does_not_run_again(monkeypatch):
    client = Client(Cluster(size=1), 1)
    client.ask("ZADD", "key", *PAIRS[:400])
    slow(client.cluster, 10)
    client.node.replicas[0].runner.transaction_us = -1_000_000
    overdue = []
    begin = Overdue.__init__
    monkeypatch.setattr(Overdue, "__init__", lambda *args: overdue.append(begin(*args)))
    commands = (["1", "before"], PAIRS, ["1", "after"])
    tickets = [client.send("ZADD", "key", *pairs) for pairs in commands]
    client.cluster.run()
    before, long, after = (client.replies[ticket] for ticket in tickets)
    assert before == after == b":1\r\n"
    assert long.startswith(b"-ERR the command ran for too long")
    assert len(overdue) == 1
    assert client.ask("ZCARD", "key") == b":202\r\n"


def test_the_size_of_a_page_counts_for_the_deadline():
    """Each lookup decodes the page again, and names with equal CRC32s share one, however many they are."""
    client = Client(Cluster(size=1), 1)
    stems = [b"%0100d" % number for number in range(1_000)]
    names = [stem + crc32(stem).to_bytes(4, "little") for stem in stems]
    client.ask("SADD", "set", *names)
    slow(client.cluster, 6_000_000)
    assert client.ask("SMISMEMBER", "set", *names[:20]).startswith(OVERDUE)


@pytest.mark.parametrize(
    ("value", "consumer"), [("v" * 100_000, "me"), ("v", "c" * 100_000)], ids=["entry", "consumer"]
)
def test_the_size_of_a_streams_only_entry_counts_for_the_deadline(value, consumer):
    """It is in no page, and XCLAIM decodes it again for each ID, even if it claims nothing."""
    client = Client(Cluster(size=1), 1)
    client.transact(f"XADD key 1 field {value}", "XGROUP CREATE key group 0")
    client.ask("XREADGROUP", "GROUP", "group", consumer, "STREAMS", "key", ">")
    slow(client.cluster, 6_000_000)
    assert client.ask("XCLAIM", "key", "group", consumer, "1000", "1").startswith(b"*0")
    assert client.ask("XCLAIM", "key", "group", consumer, "1000", *["1"] * 20).startswith(OVERDUE)


@pytest.mark.parametrize("command", ["SCAN", "SSCAN set", "ZSCAN sorted"])
def test_a_scan_compiles_only_its_last_pattern(client, command, monkeypatch):
    """One with many classes takes milliseconds, and a command has room for thousands."""
    compiled = []
    monkeypatch.setattr(keyspace, "Glob", lambda text: compiled.append(text) or Glob(text))
    reply = client.ask(*command.split(), "0", "MATCH", "*", "MATCH", "[a-z]*", "MATCH", "none")
    assert reply.endswith(b"*0\r\n")
    assert compiled == [b"none"]


@pytest.mark.parametrize("shards", [1, 2])
@pytest.mark.parametrize("option", ["BY", "GET"])
def test_the_length_of_a_pattern_of_sort_counts_for_the_deadline(option, shards):
    """SORT copies the name of the field for each element."""
    client = Client(Cluster(size=1, shards=shards), 1)
    client.ask("RPUSH", "list", *MANY[:20])
    slow(client.cluster, 6_000_000)
    assert client.ask("SORT", "list", "ALPHA", option, "{list}*->" + "f" * 100_000).startswith(
        OVERDUE
    )


@pytest.mark.parametrize("command", ["GEOPOS", "GEOHASH"])
def test_decoding_very_many_positions_has_a_deadline(command):
    client = Client(Cluster(size=1), 1)
    client.ask("GEOADD", "key", "13", "38", "here")
    slow(client.cluster, 6_000_000)
    assert client.ask(command, "key", *["here"] * 600).startswith(OVERDUE)


@pytest.mark.parametrize("command", ["SORT list", "SORT list ALPHA", "ZUNION 1 set"])
def test_sorting_very_many_elements_has_a_deadline(command):
    """Reading them takes only a small part of the time."""
    client = Client(Cluster(size=1), 1)
    numbers = [str(number) for number in range(1_000)]
    client.ask("RPUSH", "list", *numbers)
    client.ask("SADD", "set", *numbers)
    slow(client.cluster, 6_000_000)
    limit = ["LIMIT", "0", "1"] if command.startswith("SORT") else []
    assert client.ask(*command.split(), *limit).startswith(OVERDUE)


@pytest.mark.parametrize("reverse", [False, True])
def test_sorting_in_runs_is_stable(reverse):
    pairs = [(number * 7 % 10, number) for number in range(40_000)]
    found = sorted_in_runs(pairs, lambda work: None, itemgetter(0), reverse=reverse)
    assert found == sorted(pairs, key=itemgetter(0), reverse=reverse)


@pytest.mark.parametrize("command", ["ZUNION", "ZINTER", "ZDIFF"])
def test_a_command_that_repeats_a_key_very_often_ends_before_it_has_prepared_all(client, command):
    """The syntax error comes after that."""
    assert client.ask(command, "5000", *["sorted"] * 5000, "nonsense").startswith(OVERDUE)
