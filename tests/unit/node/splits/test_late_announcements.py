"""Announcements of a former leader that arrive after the shard's slots have changed."""

import pytest

from quoit.base import limits
from tests.unit.node.harness import Client, Cluster

OK = b"+OK\r\n"


@pytest.mark.slow
def test_a_late_announcement_sends_no_write_to_a_shard_that_has_given_its_slots_away():
    cluster = Cluster(shards=2)
    former = cluster.leader(1)
    others = cluster.followers(1)
    # A refused merge raises the epoch, which only the leader's announcements tell the routers.
    client = Client(cluster, former)
    assert client.ask("SET", "a", "v" * (limits.BATCH_BYTES_MAX // 2 + 1)) == OK
    cluster.members[former].splitting.give(1, 0, 0)
    assert client.ask("SET", "a", "old") == OK
    cluster.slow = {link for one in others for link in ((former, one), (one, former))}
    cluster.pass_ms(1000)
    giver = cluster.leader(1)
    (taker,) = (one for one in others if one != giver)
    cluster.nodes[cluster.leader(0)].replicas[0].core.transfer(taker, cluster.clock.us)
    cluster.pass_ms(50)

    cluster.members[giver].splitting.give(1, 0, 1)
    for _ in range(50):
        cluster.pass_ms(10)
        if cluster.members[taker].splitting.splits:
            break
    assert cluster.nodes[giver].replicas[1].state.given
    assert not cluster.nodes[taker].replicas[0].state.taken
    cluster.release((former, giver))
    cluster.run()
    client = Client(cluster, giver)
    ticket = client.send("SET", "a", "new")
    cluster.run()
    cluster.release()
    cluster.pass_s(1)
    assert client.replies[ticket] == OK
    assert client.ask("GET", "a") == b"$3\r\nnew\r\n"
