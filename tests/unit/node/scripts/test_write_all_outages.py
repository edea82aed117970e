"""Scripts and functions with write-all, while a leader is away."""

import pytest

from tests.known_limits import beyond
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import key_in

pytestmark = pytest.mark.only("paxos")

GET = "return redis.call('get', KEYS[1])"
LIBRARY = """#!lua name=reading
redis.register_function{function_name='get', flags={'no-writes'}, callback=function(keys)
  return redis.call('get', keys[1])
end}"""
UNREACHED = "a leader refuses its part of SCRIPT LOAD behind that for a shard which it cannot serve"


def reply_within_a_second(cluster, client, *words):
    ticket = client.send(*words)
    cluster.pass_s(1)
    return client.replies[ticket]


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
@pytest.mark.parametrize("at_successor", [True, beyond(UNREACHED, False)])
def test_a_script_that_is_loaded_while_a_leader_is_away_runs_in_the_other_shards(at_successor):
    cluster = Cluster(shards=3, quorum="all", leader_wait_us=200_000)
    cluster.stop(cluster.leader(0))
    cluster.pass_s(2)
    (successor,) = (
        number for number, node in cluster.nodes.items() if node.replicas[0].core.is_leader
    )
    (other,) = cluster.nodes.keys() - {successor}
    client = Client(cluster, successor if at_successor else other)
    name = reply_within_a_second(cluster, client, "SCRIPT", "LOAD", "return 7").split()[1]
    for shard in (1, 2):
        key = key_in(cluster, shard)
        assert reply_within_a_second(cluster, client, "EVALSHA", name, "1", key) == b":7\r\n"
