"""Writes whose contracts use a key of their own shard that a transaction has locked."""

import pytest

from quoit.node.services.participant import End, Prepare
from tests.contracts.shop import library
from tests.contracts.test_batches import load
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import HeldLetters, another_leaders_shard, key_in
from tests.unit.node.test_spanning import OK, settled


def shop():
    """A cluster, a key that counts the writes to the second key, and a key of another leader."""
    cluster = Cluster(shards=2)
    total, other = key_in(cluster, 1), key_in(cluster, another_leaders_shard(cluster, 1))
    load(Client(cluster, 1), library("*:order", f"redis.call('INCR', '{total}')"))
    return cluster, total, f"{{{total}}}:order", other


def transactions(cluster):
    return sum(node.counters["transactions"] for node in cluster.nodes.values())


@pytest.mark.parametrize("lockers", [1, 3])
@pytest.mark.parametrize("node", [1, 2])
def test_the_write_does_not_become_a_transaction(lockers, node):
    """It would lock the key in turn, so under steady load all later writes would become transactions."""
    cluster, total, order, other = shop()
    before = transactions(cluster)
    held = HeldLetters(cluster, Prepare)
    for _ in range(lockers):
        Client(cluster, 1).send_exec(f"INCR {total}", f"INCR {other}")
    cluster.run()
    client = Client(cluster, node)
    tickets = [client.send("INCR", order), client.send("GET", order), client.send("INCR", order)]
    cluster.run()
    assert not client.replies
    held.release()
    cluster.pass_ms(100)
    assert [client.replies[one] for one in tickets] == [b":1\r\n", b"$1\r\n1\r\n", b":2\r\n"]
    assert client.ask("GET", total) == b"$1\r\n%d\r\n" % (lockers + 2)
    assert transactions(cluster) == before + lockers
    assert settled(cluster)


@pytest.mark.slow
def test_the_write_outlasts_a_long_lock():
    cluster, total, order, other = shop()
    held = HeldLetters(cluster, End)
    Client(cluster, cluster.leader(0)).transact(f"INCR {other}", f"INCR {total}")
    client = Client(cluster, 1)
    ticket = client.send("SET", order, "1")
    cluster.pass_s(4)
    assert not client.replies
    held.release()
    cluster.pass_ms(200)
    assert (client.replies[ticket], client.ask("GET", total)) == (OK, b"$1\r\n2\r\n")


@pytest.mark.slow
def test_new_writes_do_not_hide_an_overdue_command(monkeypatch):
    # A long grant never counts as stuck either.
    monkeypatch.setattr("quoit.shard.locks._STUCK_US", 1 << 40)
    cluster, total, order, other = shop()
    HeldLetters(cluster, End)
    client = Client(cluster, cluster.leader(1))
    Client(cluster, cluster.leader(0)).transact(f"INCR {other}", f"INCR {total}")
    ticket = client.send("INCR", total)
    for number in range(12):
        Client(cluster, cluster.leader(1)).send("SET", f"{number}{order}", "1")
        cluster.pass_ms(300, tick_ms=50)
    assert client.replies[ticket].startswith(b"-BUSY")
