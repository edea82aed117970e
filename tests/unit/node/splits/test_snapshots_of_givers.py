"""Snapshots of a shard that has given its slots away. They name these slots, although the shard has none."""

import pytest

from quoit.node.services.snapshot_sending import SnapshotChunk
from quoit.node.services.splitting import Splitting
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.letters import letters
from tests.unit.node.splits.test_merging import SMALL_LOG, give, lead

OK = b"+OK\r\n"


def write_often(cluster):
    """Write so much to shard 1 that its log is shortened."""
    client = Client(cluster, 1)
    for _ in range(40):
        assert client.ask("SET", "a", "old" * 20) == OK
    cluster.pass_ms(100)


@pytest.mark.slow
def test_two_snapshots_in_one_turn_send_no_write_to_a_shard_that_has_given_its_slots_away(
    monkeypatch,
):
    """Node 3 installs a snapshot from before the merge, and that of the next leader begins in the same turn.
    Then node 3 leads the giver, while an earlier offer is on its way to the taker."""
    cluster = Cluster(shards=2, **SMALL_LOG)
    lead(cluster, 0, 1)
    lead(cluster, 1, 1)
    cluster.stop(3)
    write_often(cluster)
    cluster.still = {3}
    cluster.start(3)
    cluster.pass_ms(600)
    assert cluster.members[3].incoming.incoming[1].whole
    write_often(cluster)
    offers = []
    monkeypatch.setattr(Splitting, "_take", lambda self, offer: offers.append(offer))
    give(cluster, 1, 0)
    cluster.pass_ms(200)

    def end_flush_before_chunk(source, target, frame):
        has_chunk = any(isinstance(one, SnapshotChunk) for one in letters(frame))
        if source == 2 and has_chunk and cluster.still:
            cluster.still = set()
            cluster.flush(3)
        return frame

    cluster.edit = end_flush_before_chunk
    lead(cluster, 1, 2)
    cluster.pass_ms(500)
    assert cluster.nodes[3].counters["snapshots_installed"] == 2
    lead(cluster, 1, 3)
    client = Client(cluster, 3)
    ticket = client.send("SET", "a", "new")
    cluster.run()
    monkeypatch.undo()
    cluster.members[1].splitting._take(offers[0])
    cluster.pass_s(1)
    assert client.replies[ticket] == OK
    assert client.ask("GET", "a") == b"$3\r\nnew\r\n"
