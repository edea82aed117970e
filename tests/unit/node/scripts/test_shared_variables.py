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
