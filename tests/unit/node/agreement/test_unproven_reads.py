"""Commands that change nothing on a leader without a lease: they need a proof, and they keep their order."""

import pytest

from tests.unit.node.harness import Client, Cluster

OK = b"+OK\r\n"


def links_to(cluster, number):
    return {(other, number) for other in cluster.nodes if other != number}


def replace_frozen(cluster, old):
    """The others elect a leader while node `old` does nothing. Returns the new leader."""
    frozen = cluster.nodes.pop(old)
    cluster.settle()
    new = cluster.leader()
    cluster.nodes[old] = frozen
    return new


@pytest.mark.parametrize("lease", [True, False])
def test_a_batch_in_flight_proves_nothing_about_later_commands(lease):
    cluster = Cluster(pipelined_commands_min=4, lease_enabled=lease)
    old = cluster.leader()
    cluster.cut = links_to(cluster, old)
    Client(cluster, old).ask("SET", "other", "1")
    new = replace_frozen(cluster, old)
    assert Client(cluster, new).ask("MSET", *"a1b1c1d1") == OK
    client = Client(cluster, old)
    tickets = [client.send("DEL", key) for key in "abcd"]
    cluster.run()
    cluster.cut = set()
    cluster.pass_ms(300)
    assert [client.replies[ticket] for ticket in tickets] == [b":1\r\n"] * 4
    assert client.ask("EXISTS", *"abcd") == b":0\r\n"
    assert cluster.idle()


@pytest.mark.parametrize("lease", [True, False])
def test_a_proven_command_still_waits_for_the_batch_that_it_has_seen(lease):
    cluster = Cluster(lease_enabled=lease)
    cluster.held = set(cluster.nodes)
    Client(cluster, cluster.leader()).ask("SET", "a", "1")
    client = Client(cluster, cluster.leader())
    assert client.ask("SETNX", "a", "2") is None
    cluster.held = set()
    cluster.run()
    assert client.replies == {1: b":0\r\n"}
    assert cluster.idle()


def test_a_read_under_a_renewed_lease_does_not_overtake_one_that_waits_for_its_proof():
    cluster = Cluster()
    old = cluster.leader()
    client = Client(cluster, old)
    client.ask("SET", "a", "1")
    cluster.slow = links_to(cluster, old)
    cluster.pass_ms(400)
    cluster.cut = {(to, source) for source, to in cluster.slow}
    first = client.send("GET", "a")
    cluster.run()
    cluster.release()
    cluster.run()
    second = client.send("GET", "a")
    cluster.run()
    cluster.cut = links_to(cluster, old)
    assert Client(cluster, replace_frozen(cluster, old)).ask("SET", "a", "2") == OK
    cluster.cut = set()
    cluster.pass_ms(300)
    assert client.replies[first] <= client.replies[second]
    assert cluster.idle()


@pytest.mark.parametrize("is_replaced", [False, True])
def test_messages_of_scripts_keep_their_order_without_a_lease(is_replaced, monkeypatch):
    cluster = Cluster(lease_enabled=False)
    old = cluster.leader()
    published = []
    monkeypatch.setattr(cluster.nodes[old].commands, "publish", published.extend)
    client = Client(cluster, old)
    cluster.slow = links_to(cluster, old)
    for message, command in zip("1234", ("GET", "GET", "INCR", "GET"), strict=True):
        script = f"redis.call('{command}', KEYS[1]) redis.call('PUBLISH', 'news', '{message}')"
        client.ask("EVAL", script, "1", "a")
    if is_replaced:
        cluster.waiting = []
        replace_frozen(cluster, old)
    cluster.release()
    cluster.pass_ms(300)
    assert [message for _, message in published][:3] == [b"1", b"2", b"3"]
    assert cluster.idle()
