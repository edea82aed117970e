"""The shards that a node leads share the variables of a library, but commit their calls separately."""

import pytest

from tests.known_limits import beyond
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import key_in
from tests.unit.node.splits.test_merging import lead
from tests.unit.node.splits.test_splitting import merge

BLOCKS = """#!lua name=blocks
local given, last = 0, 0
redis.register_function('next', function(keys)
  if given == last then
    last = redis.call('INCRBY', '{a}reserved', 10)
    given = last - 10
  end
  given = given + 1
  redis.call('RPUSH', keys[1], given)
  return given
end)"""


@pytest.mark.slow
@pytest.mark.parametrize(
    "key", ["a", beyond("A call sees variables from a call that another shard then loses.", "b")]
)
def test_a_number_from_a_reserved_block_is_given_out_once(key):
    cluster = Cluster(shards=2)
    lead(cluster, 0, 1)
    lead(cluster, 1, 1)
    client = Client(cluster, 1)
    client.ask("FUNCTION", "LOAD", BLOCKS)
    cluster.slow |= {(1, 2), (1, 3), (2, 1), (3, 1)}
    for one in ("a", key):
        client.ask("FCALL", "next", "1", one)
    # The delay ends when only the shard of the counter has elected another leader.
    for _ in range(500):
        if any(cluster.nodes[number].serving for number in (2, 3)):
            break
        cluster.pass_ms(10)
    assert [shard for number in (2, 3) for shard in cluster.nodes[number].serving] == [1]
    cluster.release()
    cluster.pass_s(3)
    for _ in range(2):
        client.ask("FCALL", "next", "1", "a")
    numbers = [reply for reply in client.replies.values() if reply.startswith(b":")]
    assert len(set(numbers)) == len(numbers) == 4


TOTAL = """#!lua name=total
local total
local function get(keys)
  total = total or tonumber(redis.call('GET', keys[1]))
  return total
end
redis.register_function{function_name='get', flags={'no-writes'}, callback=get}
redis.register_function('add', function(keys)
  total = get(keys) + 1
  redis.call('SET', keys[1], total)
  return total
end)"""


@pytest.mark.slow
@pytest.mark.only("paxos")
@pytest.mark.parametrize("merges", [False, True], ids=["election", "merge"])
def test_a_new_leader_forgets_the_variables_from_its_reads_as_a_write_all_follower(merges):
    cluster = Cluster(shards=2, quorum="all")
    lead(cluster, 0, 1)
    lead(cluster, 1, 2)
    client, key = Client(cluster, 1), key_in(cluster, 1)
    client.ask("FUNCTION", "LOAD", TOTAL)
    client.ask("SET", key, "0")
    cluster.pass_ms(100)
    assert client.ask("FCALL_RO", "get", "1", key) == b":0\r\n"
    assert client.ask("FCALL", "add", "1", key) == b":1\r\n"
    if merges:
        merge(cluster)
    else:
        lead(cluster, 1, 1)
    assert client.ask("FCALL", "add", "1", key) == b":2\r\n"


@pytest.mark.slow
@pytest.mark.parametrize("watches", [False, True], ids=["written", "watched"])
@pytest.mark.parametrize(
    "shard", [1, beyond("A MULTI over several shards can use another node's variables.", 0)]
)
def test_a_call_sees_what_a_call_in_a_multi_with_another_key_has_written(shard, watches):
    cluster = Cluster(shards=2)
    lead(cluster, 0, 1)
    lead(cluster, 1, 2)
    client, key = Client(cluster, 1), key_in(cluster, 1)
    other = f"{{{key_in(cluster, shard)}}}other"
    client.ask("FUNCTION", "LOAD", TOTAL)
    client.ask("SET", key, "0")
    client.ask("FCALL", "add", "1", key)
    if watches:
        client.watch(other.encode())
        client.transact(f"FCALL add 1 {key}")
    else:
        client.transact(f"FCALL add 1 {key}", f"SET {other} 1")
    assert client.ask("FCALL", "add", "1", key) == b":3\r\n"


def begin_split_after_a_call():
    """Node 1 leads the only shard, has the value 1 of the key `a` in a variable, and splits that key off."""
    cluster = Cluster()
    lead(cluster, 0, 1)
    client = Client(cluster, 1)
    client.ask("FUNCTION", "LOAD", TOTAL)
    client.ask("SET", "a", "0")
    assert client.ask("FCALL", "add", "1", "a") == b":1\r\n"
    cluster.members[1].splitting.begin(0, 8192, 1, 0)
    return cluster, client


@pytest.mark.slow
def test_variables_are_set_anew_if_the_first_leader_of_a_new_shard_has_come_and_gone_unseen():
    cluster, client = begin_split_after_a_call()
    cluster.still.add(1)
    cluster.pass_s(8)
    assert client.ask("FCALL", "add", "1", "a") == b":2\r\n"
    cluster.stop(cluster.leader(1))
    cluster.still.clear()
    cluster.pass_s(4)
    lead(cluster, 1, 1)
    assert client.ask("FCALL", "add", "1", "a") == b":3\r\n"


@pytest.mark.slow
def test_variables_are_set_anew_if_the_first_leader_of_a_new_shard_never_serves():
    cluster, client = begin_split_after_a_call()
    replicas = cluster.nodes[1].replicas
    elected = []

    def lose_messages_of_the_new_leader(source, target, frame):
        if source == 1 and 1 in replicas and replicas[1].core.is_leader:
            elected.append(source)
            frame.core = [(shard, one) for shard, one in frame.core if shard != 1]
        return frame

    cluster.edit = lose_messages_of_the_new_leader
    cluster.pass_s(5)
    cluster.edit = None
    assert elected and cluster.leader(0) == 1 != cluster.leader(1)
    assert client.ask("FCALL", "add", "1", "a") == b":2\r\n"
    lead(cluster, 1, 1)
    assert client.ask("FCALL", "add", "1", "a") == b":3\r\n"


def test_a_single_node_keeps_its_variables_in_a_split():
    cluster = Cluster(size=1)
    client = Client(cluster, 1)
    client.ask("FUNCTION", "LOAD", BLOCKS)
    assert client.ask("FCALL", "next", "1", "a") == b":1\r\n"
    cluster.members[1].splitting.begin(0, 8192, 1, 0)
    cluster.pass_s(3)
    assert cluster.leader(1) == 1
    assert client.ask("FCALL", "next", "1", "a") == b":2\r\n"
