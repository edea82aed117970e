"""Commands whose work lies in computing and not in reading keys are bounded, too."""

import pytest

from quoit.data.commands import hyperloglog, keyspace
from quoit.data.glob import Glob
from tests.known_limits import beyond
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.load.test_deadlines import OVERDUE
from tests.unit.node.load.test_long_commands import slow

VISITORS = [f"visitor:{number}" for number in range(100)]


@pytest.fixture
def client():
    return Client(Cluster(size=1), 1)


def expire_together(client, count):
    """Write keys, and let their time pass without a tick, so that the node still has all of them."""
    for number in range(count):
        client.send("SET", f"old:{number}", "v", "PX", "10")
    client.cluster.run()
    client.cluster.clock.us += 20_000


def test_known_elements_do_not_search_a_sparse_counter(client, monkeypatch):
    client.ask("PFADD", "counter", *VISITORS)
    searches = []
    search = hyperloglog._raise_sparse
    monkeypatch.setattr(
        hyperloglog, "_raise_sparse", lambda *args: searches.append(args) or search(*args)
    )
    assert client.ask("PFADD", "counter", *VISITORS * 10, *["new"] * 10) == b":1\r\n"
    assert len(searches) == 1


def test_many_elements_give_the_same_counter_as_single_ones(client):
    for visitor in VISITORS:
        client.send("PFADD", "singly", visitor)
    client.ask("PFADD", "together", *VISITORS * 2)
    assert client.ask("GET", "together") == client.ask("GET", "singly")


@pytest.mark.parametrize(
    "command",
    [
        ["PFADD", "to", *VISITORS * 25],
        ["PFCOUNT", *VISITORS],
        ["PFMERGE", "to", *VISITORS],
        ["SORT", "list", "ALPHA", "STORE", "to", *["GET", "#"] * 100],
        ["SORT", "list", "ALPHA", "STORE", "to", *["GET", "nothing"] * 100],
    ],
    ids=lambda command: f"{command[0]} {command[-1]}",
)
def test_a_computation_that_takes_too_long_changes_nothing(client, command):
    for visitor in VISITORS:
        client.send("PFADD", visitor, "page")
    client.ask("RPUSH", "list", *VISITORS)
    slow(client.cluster, 2_000_000)
    assert client.ask(*command).startswith(OVERDUE)
    assert client.ask("EXISTS", "to") == b":0\r\n"


def test_expired_keys_count_among_those_that_a_scan_looks_at(client, monkeypatch):
    monkeypatch.setattr(keyspace, "_SCAN_COUNT_MAX", 20)
    client.ask("MSET", "a", "1", "b", "2", "c", "3")
    expire_together(client, 200)
    cursor, found, size = b"0", [], 203
    while True:
        lines = client.ask("SCAN", cursor).split(b"\r\n")
        cursor = lines[2]
        found += lines[5::2]
        before, size = size, int(client.ask("DBSIZE")[1:])
        assert before - size <= 21
        if cursor == b"0":
            break
    assert sorted(found) == [b"a", b"b", b"c"]
    assert size == 3


def test_randomkey_has_a_deadline_among_expired_keys(client):
    expire_together(client, 2_000)
    slow(client.cluster, 2_000_000)
    assert client.ask("RANDOMKEY").startswith(OVERDUE)


def time_comparisons(cluster, monkeypatch, each_us):
    """Let each comparison with a pattern take this long. Returns the names that have been compared."""
    names = []
    matches = Glob.matches
    monkeypatch.setattr(
        Glob, "matches", lambda glob, name: names.append(name) or matches(glob, name)
    )
    cluster.nodes[1].commands.scripts.now_us = lambda: len(names) * each_us
    return names


def test_a_scan_soon_notices_its_deadline_among_long_names(client, monkeypatch):
    client.ask("MSET", *[word for number in range(40) for word in (f"{number:060000}", "v")])
    names = time_comparisons(client.cluster, monkeypatch, 1_000_000)
    assert client.ask("SCAN", "0", "MATCH", "*[yz]*", "COUNT", "100").startswith(OVERDUE)
    assert len(names) < 20


def with_keys(shards, count, name="k{}"):
    """The client of a single node that has so many shards and keys."""
    client = Client(Cluster(size=1, shards=shards), 1)
    client.ask("MSET", *[word for number in range(count) for word in (name.format(number), "v")])
    return client


def outcome(client, *commands):
    """The reply to a transaction, once the node has nothing left to do."""
    ticket = client.send_exec(*commands)
    client.cluster.run()
    for _ in range(20):
        client.cluster.pass_ms(10)
    assert client.cluster.idle()
    return client.replies[ticket]


@pytest.mark.parametrize("shards", [1, 2])
def test_the_deadline_ends_a_transaction_that_looks_through_all_keys(monkeypatch, shards):
    client = with_keys(shards, 1_500)
    names = time_comparisons(client.cluster, monkeypatch, 20_000)
    assert b"ran for too long" in outcome(client, "DEL k1", "KEYS none*")
    assert len(names) <= shards * 512
    assert client.ask("DEL", "k1") == b":1\r\n"


@pytest.mark.slow
@pytest.mark.parametrize("shards", [1, beyond("each shard has the whole time of a command", 4)])
def test_a_transaction_that_looks_through_all_keys_costs_the_time_of_one_command(
    monkeypatch, shards
):
    """The clock is read after 512 names, which take longer than a command may."""
    client = with_keys(shards, 3_000)
    names = time_comparisons(client.cluster, monkeypatch, 20_000)
    if b"ran for too long" not in outcome(client, "DEL k1", "KEYS none*"):
        pytest.fail("the transaction has met its deadline")
    assert len(names) <= 512


@pytest.mark.slow
def test_a_search_in_several_shards_soon_notices_its_deadline_among_long_names(monkeypatch):
    client = with_keys(2, 80, "{:060000}")
    names = time_comparisons(client.cluster, monkeypatch, 1_000_000)
    assert outcome(client, "KEYS *[yz]*").startswith(OVERDUE)
    assert len(names) < 40


def test_a_node_answers_others_between_the_shards_that_a_transaction_looks_through(monkeypatch):
    client = with_keys(4, 100)
    names = time_comparisons(client.cluster, monkeypatch, 10_000)
    ticket = client.send_exec("DEL k1", "KEYS k2*0")
    client.cluster.run()
    assert len(names) < 100
    assert Client(client.cluster, 1).ask("GET", "k1") == b"$1\r\nv\r\n"
    for _ in range(20):
        client.cluster.pass_ms(10)
    assert client.replies[ticket] == b"*2\r\n:1\r\n*1\r\n$3\r\nk20\r\n"


@pytest.mark.slow
def test_a_second_pattern_soon_notices_its_deadline_among_the_long_names_that_the_first_has_read(
    monkeypatch,
):
    client = with_keys(2, 80, "{:060000}")
    names = time_comparisons(client.cluster, monkeypatch, 0)
    client.cluster.nodes[1].commands.scripts.now_us = lambda: max(len(names) - 80, 0) * 1_000_000
    assert b"ran for too long" in outcome(client, "KEYS *", "KEYS *[yz]*")
    assert len(names) < 80 + 40
