"""A node that was down or cut off learns of the scripts that clients have loaded or flushed."""

import pytest

from tests.known_limits import beyond
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.scripts.test_restarted_workers import KEYS, loaded
from tests.unit.node.splits.test_merging import lead

pytestmark = pytest.mark.slow

FLUSHED = "a leader that knows of a SCRIPT FLUSH cannot tell whether a peer's scripts are older"
KEPT = "SCRIPT FLUSH clears only the caches of leaders, and only the spares of connected nodes"
UNTOLD = "only a node that serves a shard sends its scripts to a restarted one"


@pytest.mark.only("paxos")
def test_a_restarted_write_all_leader_has_the_scripts_when_it_leads_again():
    """Its successor cannot serve the shard before they are connected."""
    cluster = Cluster(quorum="all")
    first = cluster.leader()
    client = Client(cluster, cluster.follower())
    name = client.ask("SCRIPT", "LOAD", "return 7").split()[1]
    cluster.stop(first)
    cluster.pass_s(2)
    cluster.start(first)
    cluster.pass_s(1)
    assert cluster.leader() != first
    lead(cluster, 0, first)
    assert client.ask("EVALSHA", name, "0") == b":7\r\n"


def test_a_flush_at_a_restarted_leader_holds_at_the_next_one():
    cluster = Cluster()
    first, second = cluster.leader(), cluster.follower()
    client = Client(cluster, second)
    name = client.ask("SCRIPT", "LOAD", "return 7").split()[1]
    cluster.stop(first)
    cluster.start(first)
    cluster.settle()
    assert cluster.leader() == first
    assert client.ask("SCRIPT", "FLUSH") == b"+OK\r\n"
    lead(cluster, 0, second)
    assert client.ask("EVALSHA", name, "0").startswith(b"-NOSCRIPT")


@pytest.mark.parametrize("was_flushed", [False, beyond(FLUSHED, True)])
def test_a_leader_gets_the_scripts_that_were_loaded_while_it_was_cut_off(was_flushed):
    cluster, client, _ = loaded()
    if was_flushed:
        client.ask("SCRIPT", "FLUSH")
    cluster.disconnect(1, 2)
    ticket = client.send("SCRIPT", "LOAD", "return 7")
    cluster.pass_s(6)
    name = client.replies[ticket].split()[1]
    cluster.connect(1, 2)
    cluster.pass_ms(500)
    assert [client.ask("EVALSHA", name, "1", key) for key in KEYS] == [b":7\r\n"] * 2


@pytest.mark.parametrize("past", ["followed", beyond(KEPT, "led"), beyond(KEPT, "was cut off")])
def test_a_flushed_script_does_not_run_at_the_next_leader(past):
    cluster = Cluster()
    first, (second, third) = cluster.leader(), cluster.followers()
    client = Client(cluster, second)
    name = client.ask("SCRIPT", "LOAD", "return 7").split()[1]
    lead(cluster, 0, second)
    if past == "was cut off":
        cluster.disconnect(second, third)
    assert client.ask("SCRIPT", "FLUSH") == b"+OK\r\n"
    if past == "was cut off":
        cluster.connect(second, third)
    cluster.pass_s(1)
    lead(cluster, 0, first if past == "led" else third)
    assert client.ask("EVALSHA", name, "0").startswith(b"-NOSCRIPT")


@pytest.mark.only("paxos")
@pytest.mark.parametrize("wait_s", [1, beyond(UNTOLD, 0)])
def test_a_restarted_write_all_leader_runs_a_loaded_script_that_only_reads(wait_s):
    cluster = Cluster(quorum="all")
    first = cluster.leader()
    name = Client(cluster, first).ask("SCRIPT", "LOAD", "return 7").split()[1]
    cluster.stop(first)
    cluster.pass_s(2)
    cluster.start(first)
    cluster.pass_s(wait_s)
    client = Client(cluster, first)
    ticket = client.send("EVALSHA_RO", name, "1", "a")
    cluster.pass_s(1)
    assert client.replies[ticket] == b":7\r\n"
