"""What fetching the pages of excerpts costs if round trips are slow or keys are busy."""

import pytest

from quoit.base import limits
from tests.unit.node.harness import Client
from tests.unit.node.held_letters import another_leaders_shard
from tests.unit.node.test_spanning_far import far_cluster, forwarding_client, pass_slowly

JOBS = [b"job%03d" % number + b"x" * 400 for number in range(100)]


def far_list():
    """A cluster, a client of the first shard's leader, a key there, and a list of 40 KB on another node."""
    cluster, keys = far_cluster(3)
    client, far = Client(cluster, cluster.leader()), keys[another_leaders_shard(cluster)]
    client.ask("RPUSH", far, *JOBS)
    return cluster, client, keys[0], far


def scattered(key):
    """Commands that each need another page."""
    return [f"LINDEX {key} {rank}" for rank in range(10, 90, 10)]


@pytest.mark.parametrize("rounds", [2, 32])
def test_a_repetition_that_lacks_pages_is_not_committed_long_after_its_reply(monkeypatch, rounds):
    """The client waits a second after UNKNOWN, finds that nothing has changed, and sends it again."""
    monkeypatch.setattr(limits, "FETCH_ROUNDS_MAX", rounds)
    cluster, _, near, far = far_list()
    client = forwarding_client(cluster)
    cluster.slow = {(client.number, cluster.leader())}
    ticket = client.send_exec(f"INCR {near}", *scattered(far))
    cluster.run()
    cluster.waiting.clear()  # The original is lost, and the repetition arrives just before the reply.
    cluster.pass_ms(4_800, tick_ms=50)
    pass_slowly(cluster, 100, 1_000, lambda: ticket in client.replies)
    assert client.replies[ticket].startswith(b"-UNKNOWN")
    pass_slowly(cluster, 100, 1_000)
    cluster.release()
    seen = Client(cluster, cluster.leader())
    seen.send("GET", near)
    cluster.pass_ms(1_000, tick_ms=50)
    assert seen.ask("GET", near) == seen.replies[1]
