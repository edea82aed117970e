"""Blocking commands on several shards that are sent again while many others wait for the same locks."""

import pytest

from quoit.node.dispatcher import UNKNOWN
from quoit.node.numbering import Claim, Counted
from tests.unit.node.harness import Client, Cluster

NULL = b"*-1\r\n"
READ = "XREADGROUP GROUP g c BLOCK 500 STREAMS a b > >"


def send(cluster, node, command, *, again):
    client = Client(cluster, node)
    client.session.numbering = Counted(Claim(b"a secret", 1, again=again), 1)
    client.send(*command.split())
    return client


def with_groups():
    cluster = Cluster(3, shards=2)
    for key in "ab":
        Client(cluster, 1).ask("XGROUP", "CREATE", key, "g", "$", "MKSTREAM")
    return cluster


def repeat_without_locks(cluster, node, command):
    """The reply to a repetition that never gets its turn to lock `b`."""
    replica = cluster.nodes[cluster.leader(0)].replicas[0]
    assert replica.runner.view.owns(0, b"b")
    replica.locks._granted[0, b"b"] = (0, 0, 0)
    client = send(cluster, node, command, again=1)
    cluster.pass_ms(100)
    Client(cluster, node).ask("SET", "{a}:other", "The home goes on committing.")
    for _ in range(80):
        if not client.replies:
            cluster.pass_ms(100, tick_ms=50)
    del replica.locks._granted[0, b"b"]
    return client.replies[1]


@pytest.mark.parametrize("block_ms", ["0", "500"])
def test_entries_are_pending_after_a_read_whose_outcome_is_unknown(block_ms):
    cluster, command = with_groups(), READ.replace("500", block_ms)
    client = Client(cluster, 1)
    client.ask("XADD", "b", "*", "a", "job")
    original = send(cluster, 1, command, again=0)
    cluster.pass_ms(50)
    assert repeat_without_locks(cluster, 1, command) == UNKNOWN
    words = ("XREADGROUP", "GROUP", "g", "c", "STREAMS", "b")
    assert client.ask(*words, ">") == NULL
    assert client.ask(*words, "0") == original.replies[1]
