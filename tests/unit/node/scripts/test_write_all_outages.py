"""Scripts and functions with write-all, while a leader is away."""

import pytest

from tests.known_limits import beyond
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import key_in
from tests.unit.node.splits.test_merging import lead

pytestmark = pytest.mark.only("paxos")

GET = "return redis.call('get', KEYS[1])"
LIBRARY = """#!lua name=reading
redis.register_function{function_name='get', flags={'no-writes'}, callback=function(keys)
  return redis.call('get', keys[1])
end}"""
UNREACHED = "a leader refuses the parts of a command behind that for a shard which it cannot serve"


def reply_within_a_second(cluster, client, *words):
    ticket = client.send(*words)
    cluster.pass_s(1)
    return client.replies[ticket]


def place_leaders(cluster, *leaders):
    for shard, leader in enumerate(leaders):
        if cluster.leader(shard) != leader:
            lead(cluster, shard, leader)


def stop_first_leader(cluster):
    """Stop the leader of shard 0. Returns its successor and the remaining node."""
    cluster.stop(cluster.leader(0))
    cluster.pass_s(2)
    return sorted(cluster.nodes, key=lambda one: not cluster.nodes[one].replicas[0].core.is_leader)


@pytest.mark.slow
def test_scripts_that_only_read_need_the_leader_unless_the_command_is_read_only():
    cluster = Cluster(quorum="all", leader_wait_us=200_000)
    client = Client(cluster, cluster.follower())
    client.ask("SET", "a", "1")
    client.ask("FUNCTION", "LOAD", LIBRARY)
    name = client.ask("SCRIPT", "LOAD", GET).split()[1]
    cluster.pass_ms(500)
    cluster.stop(cluster.leader())
    cluster.pass_s(2)
    for command, code in [
        ("EVAL", "#!lua flags=no-writes\n" + GET),
        ("EVALSHA", name),
        ("FCALL", "get"),
    ]:
        refused = reply_within_a_second(cluster, client, command, code, "1", "a")
        assert refused.startswith(b"-CLUSTERDOWN")
        assert (
            reply_within_a_second(cluster, client, command + "_RO", code, "1", "a")
            == b"$1\r\n1\r\n"
        )
    for words in [("SCRIPT", "LOAD", GET), ("SCRIPT", "EXISTS", name), ("FUNCTION", "LIST")]:
        assert reply_within_a_second(cluster, client, *words).startswith(b"-CLUSTERDOWN")


@pytest.mark.slow
@pytest.mark.parametrize("at_successor", [True, False])
def test_a_script_that_is_loaded_while_a_leader_is_away_runs_in_the_other_shards(at_successor):
    cluster = Cluster(shards=3, quorum="all", leader_wait_us=200_000)
    successor, other = stop_first_leader(cluster)
    client = Client(cluster, successor if at_successor else other)
    name = reply_within_a_second(cluster, client, "SCRIPT", "LOAD", "return 7").split()[1]
    for shard in (1, 2):
        key = key_in(cluster, shard)
        assert reply_within_a_second(cluster, client, "EVALSHA", name, "1", key) == b":7\r\n"


@pytest.mark.slow
@pytest.mark.parametrize("wait_s", [0, 2], ids=["during the election", "after it"])
@pytest.mark.parametrize("away", range(3))
@pytest.mark.parametrize("step", [1, 2])
def test_a_loaded_script_reaches_the_leaders_whichever_is_away(away, step, wait_s):
    cluster = Cluster(shards=3, quorum="all", leader_wait_us=1_500_000)
    place_leaders(cluster, 1, 2, 3)
    cluster.stop(away + 1)
    cluster.pass_s(wait_s)
    client = Client(cluster, (away + step) % 3 + 1)
    ticket = client.send("SCRIPT", "LOAD", "return 7")
    cluster.pass_s(2)
    name = client.replies[ticket].split()[1]
    for shard in {0, 1, 2} - {away}:
        key = key_in(cluster, shard)
        assert client.ask("EVALSHA", name, "1", key) == b":7\r\n"


@pytest.mark.slow
def test_a_successor_takes_the_scripts_that_it_has_heard_of_before_its_election():
    """A leader announces a script only once, so a later load does not send it again."""
    cluster = Cluster(shards=3, quorum="all", leader_wait_us=200_000)
    place_leaders(cluster, 1, 2, 3)
    key = key_in(cluster, 0)
    Client(cluster, 1).transact(f"GET {key}", "SCRIPT LOAD return(7)")
    _, other = stop_first_leader(cluster)
    client = Client(cluster, other)
    name = reply_within_a_second(cluster, client, "SCRIPT", "LOAD", "return(7)").split()[1]
    for shard in (1, 2):
        assert client.ask("EVALSHA", name, "1", key_in(cluster, shard)) == b":7\r\n"


@pytest.mark.slow
@pytest.mark.parametrize("at_successor", [True, beyond(UNREACHED, False)])
def test_a_script_can_be_loaded_if_the_successor_leads_all_other_shards(at_successor):
    cluster = Cluster(shards=2, quorum="all", leader_wait_us=200_000)
    place_leaders(cluster, 1, 2)
    successor, other = stop_first_leader(cluster)
    client = Client(cluster, successor if at_successor else other)
    assert reply_within_a_second(cluster, client, "SCRIPT", "LOAD", "return 7").startswith(b"$40")


@pytest.mark.slow
@pytest.mark.parametrize("at_successor", [True, beyond(UNREACHED, False)])
def test_a_flush_while_a_leader_is_away_reaches_the_other_shards(at_successor):
    cluster = Cluster(shards=3, quorum="all", leader_wait_us=200_000)
    place_leaders(cluster, 1, 2, 3)
    name = Client(cluster, 1).ask("SCRIPT", "LOAD", "return 7").split()[1]
    successor, other = stop_first_leader(cluster)
    client = Client(cluster, successor if at_successor else other)
    assert reply_within_a_second(cluster, client, "SCRIPT", "FLUSH") == b"+OK\r\n"
    for shard in (1, 2):
        assert client.ask("EVALSHA", name, "1", key_in(cluster, shard)).startswith(b"-NOSCRIPT")
