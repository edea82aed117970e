"""Commands on several shards whose lists have large elements."""

import pytest

from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import another_leaders_shard, key_in
from tests.unit.node.test_spanning import settled


@pytest.mark.parametrize("line", ["BLMPOP 0 2 {} {} LEFT COUNT 10", "LMPOP 2 {} {} RIGHT COUNT 10"])
def test_a_pop_does_not_wait_behind_a_push_that_waits_for_its_lock(line):
    """The pages exceed the limit for replies, so the request for the size comes again and joins a batch."""
    cluster = Cluster(shards=3)
    shard = another_leaders_shard(cluster)
    worker, producer = Client(cluster, cluster.leader()), Client(cluster, cluster.leader(shard))
    queue, job = key_in(cluster, shard), b"x" * 150_000
    producer.ask("RPUSH", queue, *[job] * 12)
    cluster.slow = {(producer.number, worker.number)}
    assert worker.ask(*line.format(key_in(cluster, 0), queue).split()) is None
    assert producer.ask("RPUSH", queue, "new") is None
    cluster.release()
    cluster.pass_ms(100)
    assert producer.replies.get(producer.ticket) == b":3\r\n"
    assert worker.replies[worker.ticket].count(job) == 10
    assert settled(cluster)
