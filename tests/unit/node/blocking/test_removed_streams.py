"""A blocked XREADGROUP ends with an error as soon as its stream or its group is gone."""

import pytest

from tests.unit.node.blocking.test_waiting import pair, total
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import key_in
from tests.unit.node.receipts.test_receipts import count


def consumers(cluster, keys, nodes):
    """Clients that wait for the group g of these streams."""
    for key in keys:
        Client(cluster, 1).ask("XGROUP", "CREATE", key, "g", "$", "MKSTREAM")
    clients = [Client(cluster, number) for number in nodes]
    count(clients[0], 1)
    for client in clients:
        ids = ">" * len(keys)
        client.ask("XREADGROUP", "GROUP", "g", "c", "BLOCK", "0", "STREAMS", *keys, *ids)
        cluster.pass_ms(20)
    assert not any(client.replies for client in clients)
    return clients


def codes(clients):
    return [client.replies.get(1, b"").partition(b" ")[0] for client in clients]


@pytest.mark.slow
@pytest.mark.parametrize("shards", [1, 2])
@pytest.mark.parametrize(
    ("removal", "code"),
    [
        ("DEL {}", b"-NOGROUP"),
        ("FLUSHALL", b"-NOGROUP"),
        ("FLUSHDB", b"-NOGROUP"),
        ("RENAME {} other", b"-NOGROUP"),
        ("MOVE {} 1", b"-NOGROUP"),
        ("PEXPIRE {} 20", b"-NOGROUP"),
        ("XGROUP DESTROY {} g", b"-NOGROUP"),
        ("SET {} text", b"-WRONGTYPE"),
    ],
)
def test_all_consumers_learn_that_their_group_is_gone(shards, removal, code):
    cluster = Cluster(shards=shards)
    keys = [key_in(cluster, shard) for shard in range(shards)]
    clients = consumers(cluster, keys, (1, 1, 2, 3))
    Client(cluster, 1).ask(*removal.format(keys[-1]).split())
    cluster.pass_ms(400)
    assert codes(clients) == [code] * 4
    assert cluster.idle()


@pytest.mark.parametrize("removal", ["DEL s", "SET s text"])
def test_a_whole_line_learns_of_a_removal_that_it_missed_without_a_connection(removal):
    cluster = Cluster()
    leader, follower = cluster.leader(), cluster.follower()
    clients = consumers(cluster, ["s"], [follower] * 4)
    cluster.disconnect(leader, follower)
    Client(cluster, leader).ask(*removal.split())
    cluster.connect(leader, follower)
    cluster.pass_ms(400)
    assert all(codes(clients))


def test_a_flush_ends_no_other_wait_and_wakes_nobody_in_other_databases():
    cluster = Cluster()
    popper, reader, other = (Client(cluster, cluster.follower()) for _ in range(3))
    other.ask("XADD", "s", "1-1", "k", "v")
    popper.ask("BLPOP", "q", "0")
    reader.ask("XREAD", "BLOCK", "0", "STREAMS", "s", "$")
    other.session.db = 1
    other.ask("SET", "k", "v")
    before = total(cluster, "batch_commands")
    other.ask("FLUSHDB")
    assert total(cluster, "batch_commands") == before + 1
    other.session.db = 0
    other.ask("FLUSHALL")
    assert not (popper.replies or reader.replies)
    other.ask("RPUSH", "q", "a")
    other.ask("XADD", "s", "2-1", "k", "v")
    assert popper.replies == {1: pair("q", "a")}
    assert b"2-1" in reader.replies[1]


def test_a_deletion_does_not_let_a_later_pop_pass_an_earlier_one():
    cluster = Cluster()
    other, first, second = (Client(cluster, cluster.follower()) for _ in range(3))
    first.ask("BLPOP", "a", "0")
    second.ask("BLPOP", "a", "b", "0")
    other.transact("RPUSH b 1", "DEL b", "RPUSH a x")
    assert (list(first.replies.values()), second.replies) == ([b"*2\r\n$1\r\na\r\n$1\r\nx\r\n"], {})
