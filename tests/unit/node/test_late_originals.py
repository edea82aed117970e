"""A client is told that its repetition has changed nothing. The original must not run when it arrives."""

import pytest

from quoit.shard.receipts import OVERTAKEN
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import another_leaders_shard, key_in
from tests.unit.node.test_receipts import count

UNCHANGED = b"-TRYAGAIN this command changed nothing"


def connection(cluster, number, **more):
    """A connection of the client whose next command has the number 1."""
    client = Client(cluster, number)
    count(client, 1, **more)
    return client


def overtake(cluster, key, number):
    """Run only the last command of a pipeline, as if the node had refused the others."""
    client = connection(cluster, 1, depth=number, again=number)
    client.ticket += number - 1
    assert client.ask("INCR", key) == b":1\r\n"


@pytest.mark.parametrize("spans", [False, True])
def test_an_original_does_not_run_after_its_repetition_was_overtaken(spans):
    cluster = Cluster(shards=4)
    key, far = key_in(cluster, 0), key_in(cluster, another_leaders_shard(cluster))
    words = ("MSET", key, "1", far, "1") if spans else ("INCR", key)
    overtake(cluster, key_in(cluster, 0, "later"), 2)
    assert connection(cluster, 2, depth=2, again=2).ask(*words).startswith(UNCHANGED)
    assert connection(cluster, 1, depth=2).ask(*words) == OVERTAKEN
    assert connection(cluster, 3, depth=2, again=2).ask(*words).startswith(UNCHANGED)
    assert Client(cluster, 1).ask("EXISTS", key, far) == b":0\r\n"
    assert cluster.idle()


def test_the_overtaken_commands_of_a_batch_share_one_entry():
    cluster = Cluster()
    overtake(cluster, "later", 51)
    replica = cluster.nodes[cluster.leader()].replicas[0]
    before = replica.state.applied_index
    client = connection(cluster, cluster.leader(), depth=51, again=51)
    tickets = [client.send("INCR", "n") for _ in range(50)]
    cluster.run()
    assert all(client.replies[ticket].startswith(UNCHANGED) for ticket in tickets)
    assert replica.state.applied_index == before + 1
