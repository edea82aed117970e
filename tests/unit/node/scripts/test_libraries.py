"""All shards have the same function libraries, whatever happens while these change."""

import tracemalloc

import pytest

from tests.unit.node.disk.test_full_disk import fill
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.receipts.test_receipts import count, lose_replies
from tests.unit.node.transactions.test_spanning import OK, settled

KEYS = [f"key{number}" for number in range(40)]
"""Every shard has some of them."""


def library(version):
    return f"#!lua name=shop\nredis.register_function('version', function() return '{version}' end)"


def versions(client):
    """What the function returns on the shards."""
    return {client.ask("FCALL", "version", "1", key) for key in KEYS}


@pytest.mark.slow
@pytest.mark.parametrize("delay", range(0, 12, 2))
def test_of_two_versions_that_are_loaded_at_once_all_shards_keep_the_same(delay):
    cluster = Cluster(shards=4)
    one, two = (Client(cluster, number) for number in (1, 2))
    first = one.send("FUNCTION", "LOAD", "REPLACE", library("a"))
    for _ in range(delay):
        cluster.step()
    second = two.send("FUNCTION", "LOAD", "REPLACE", library("b"))
    cluster.pass_ms(100)
    assert one.replies[first] == two.replies[second] == b"$4\r\nshop\r\n"
    assert versions(one) in ({b"$1\r\na\r\n"}, {b"$1\r\nb\r\n"})
    assert settled(cluster)


@pytest.mark.slow
@pytest.mark.parametrize("change", [["FLUSH"], ["DELETE", "shop"], ["RESTORE"]])
def test_other_changes_reach_all_shards_together(change):
    cluster = Cluster(shards=4)
    one, two = (Client(cluster, number) for number in (1, 2))
    one.ask("FUNCTION", "LOAD", library("a"))
    if change == ["RESTORE"]:
        dump = one.ask("FUNCTION", "DUMP").partition(b"\r\n")[2][:-2]
        change = ["RESTORE", dump, "REPLACE"]
    one.send("FUNCTION", *change)
    two.send("FUNCTION", "LOAD", "REPLACE", library("b"))
    cluster.pass_ms(100)
    assert len(versions(one)) == 1
    assert settled(cluster)


@pytest.mark.slow
@pytest.mark.parametrize("turns", range(2, 40, 6))
def test_a_change_is_whole_although_its_coordinator_dies(turns):
    cluster = Cluster(shards=4)
    client = Client(cluster, cluster.follower())
    assert client.ask("FUNCTION", "LOAD", library("a")) == b"$4\r\nshop\r\n"
    dying = cluster.leader()
    Client(cluster, dying).send("FUNCTION", "LOAD", "REPLACE", library("b"))
    for _ in range(turns):
        cluster.step()
    cluster.power_off(dying)
    cluster.pass_ms(3_000)
    assert versions(client) in ({b"$1\r\na\r\n"}, {b"$1\r\nb\r\n"})


@pytest.mark.parametrize("options", [[], ["REPLACE"]])
def test_nothing_is_locked_to_load_a_library_that_is_loaded(options):
    cluster = Cluster(shards=4)
    client = Client(cluster, cluster.follower())
    assert client.ask("FUNCTION", "LOAD", library("a")) == b"$4\r\nshop\r\n"
    before = sum(node.counters["transactions"] for node in cluster.nodes.values())
    client.send("FUNCTION", "LOAD", *options, library("a"))
    last = client.send("FCALL", "version", "1", "key")
    cluster.pass_ms(20)
    assert client.replies[last - 1] == b"$4\r\nshop\r\n"
    assert client.replies[last] == b"$1\r\na\r\n"
    assert sum(node.counters["transactions"] for node in cluster.nodes.values()) == before
    client.send("FUNCTION", "LOAD", "REPLACE", library("b"))
    last = client.send("FCALL", "version", "1", "key")
    cluster.pass_ms(50)
    assert client.replies[last] == b"$1\r\nb\r\n"


@pytest.mark.slow
@pytest.mark.parametrize("leader_wait_us", [100_000, 5_000_000])
def test_a_library_is_loaded_nowhere_while_a_shard_is_away(leader_wait_us):
    cluster = Cluster(shards=4, replication_factor=1, leader_wait_us=leader_wait_us)
    away = cluster.leader(0)
    client = Client(cluster, next(number for number in cluster.nodes if number != away))
    cluster.power_off(away)
    ticket = client.send("FUNCTION", "LOAD", library("a"))
    cluster.pass_ms(1_500 + 2 * leader_wait_us // 1000)
    assert b"nothing was changed" in client.replies[ticket]
    cluster.start(away)
    cluster.settle()
    for _ in range(2):
        ticket = client.send("FUNCTION", "LOAD", library("a"))
        cluster.pass_ms(300)
        assert client.replies[ticket] == b"$4\r\nshop\r\n"
    assert versions(client) == {b"$1\r\na\r\n"}
    assert client.ask("FUNCTION", "FLUSH") == OK


def without_a_shard(source):
    """A cluster that has this library and then loses a node, that node, and a client whose node forwards."""
    cluster = Cluster(shards=2, replication_factor=1)
    client = Client(cluster, next(one for one, node in cluster.nodes.items() if not node.serving))
    assert client.ask("FUNCTION", "LOAD", source) == b"$4\r\nshop\r\n"
    away = cluster.leader(1)
    for other in cluster.nodes.keys() - {away}:
        cluster.disconnect(away, other)
    return cluster, away, client


def test_the_attempts_of_a_load_leave_no_copies_behind_while_a_shard_is_away():
    """Copies count as waiting commands, so the clients of the other shards would get BUSY."""
    source = library("a" * 10_000)
    cluster, _, client = without_a_shard(source)
    client.send("FUNCTION", "LOAD", source)
    cluster.pass_s(2)
    assert cluster.nodes[cluster.leader(0)].commands.pending_bytes < 2 * len(source)


def test_nothing_is_locked_to_load_a_loaded_library_if_a_shard_returns_soon():
    cluster, away, client = without_a_shard(library("a"))
    counters = cluster.nodes[cluster.leader(0)].counters
    before = counters["transactions"]
    ticket = client.send("FUNCTION", "LOAD", library("a"))
    cluster.pass_ms(100)
    for other in cluster.nodes.keys() - {away}:
        cluster.connect(away, other)
    cluster.pass_ms(100)
    assert client.replies[ticket] == b"$4\r\nshop\r\n"
    assert counters["transactions"] == before


@pytest.mark.slow
def test_a_load_that_arrives_after_its_repetition_does_not_replace_a_newer_version():
    """The repetition finds that all shards have the library, so it changes nothing."""
    cluster = Cluster(shards=4)
    first, second, other = (Client(cluster, number) for number in cluster.nodes)
    other.ask("FUNCTION", "LOAD", library("a"))
    count(first, 1)
    count(second, 1, again=1)
    assert second.ask("FUNCTION", "LOAD", "REPLACE", library("a")) == b"$4\r\nshop\r\n"
    other.send("FUNCTION", "LOAD", "REPLACE", library("b"))
    cluster.pass_ms(50)
    first.send("FUNCTION", "LOAD", "REPLACE", library("a"))
    cluster.pass_ms(50)
    assert versions(other) == {b"$1\r\nb\r\n"}


def test_a_pipeline_that_loads_a_loaded_library_gets_the_same_replies_again():
    cluster = Cluster(shards=4)
    first, second = (Client(cluster, number) for number in (1, 2))
    first.ask("FUNCTION", "LOAD", library("a"))
    pipeline = [("FUNCTION", "LOAD", library("a")), ("FUNCTION", "DELETE", "shop")]
    count(first, 1, depth=2)
    count(second, 1, depth=2, again=2)
    for client in (first, second):
        assert [client.ask(*command) for command in pipeline] == [b"$4\r\nshop\r\n", OK]


@pytest.mark.parametrize("shards", [1, 4])
@pytest.mark.parametrize("name", ["LIST", "DUMP", "STATS"])
def test_libraries_can_be_read_on_a_full_disk(shards, name):
    cluster = Cluster(shards=shards)
    client = Client(cluster, 1)
    client.ask("FUNCTION", "LOAD", library(1))
    before = client.ask("FUNCTION", name)
    fill(cluster)
    assert client.ask("FUNCTION", name) == before


@pytest.mark.slow
def test_a_list_of_libraries_is_never_said_to_be_maybe_applied():
    cluster = Cluster()
    client = Client(cluster, cluster.follower())
    lose_replies(cluster, client.number)
    ticket = client.send("FUNCTION", "LIST")
    cluster.pass_s(9)
    assert client.replies[ticket].startswith(b"-CLUSTERDOWN")


def test_an_unknown_option_is_refused_even_if_the_library_is_loaded():
    client = Client(Cluster(1, shards=2), 1)
    client.ask("FUNCTION", "LOAD", library("a"))
    reply = client.ask("FUNCTION", "LOAD", "BOGUS", library("a"))
    assert reply == b"-ERR Unknown option given: BOGUS\r\n"


@pytest.mark.parametrize("words", [("DUMP",), ("LIST", "WITHCODE")])
def test_a_node_does_not_collect_a_copy_of_the_sources_from_each_shard(words):
    client = Client(Cluster(size=1, shards=24), 1)
    source = library("x" * 100_000).encode()
    client.ask("FUNCTION", "LOAD", source)
    tracemalloc.start()
    try:
        reply = client.ask("FUNCTION", *words)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert source in reply
    assert peak < 12 * len(source)
