"""The shards that a node leads share the variables of a library, but commit their calls separately."""

import pytest

from tests.known_limits import beyond
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.splits.test_merging import lead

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
