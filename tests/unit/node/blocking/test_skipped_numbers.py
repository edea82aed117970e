"""A client keeps the receipt of an abandoned pop for as long as its node tries to put the element back."""

import pytest

from quoit.client import numbers as client_numbers
from quoit.node.node import Node
from tests.unit.node.blocking.test_late_returns import abandon, cut_off, length, wait
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.receipts.test_receipts import count

pytestmark = pytest.mark.slow


def begin_pop(numbers):
    """The number that the client gives to its next blocking command."""
    numbers.begin(1, 1, watched=False)
    numbers.waits = True
    return numbers.claim()[3] - 1


@pytest.mark.parametrize("seconds", [65, 72])
def test_a_job_goes_back_although_its_worker_goes_on_at_another_node(seconds, monkeypatch):
    monkeypatch.setattr(Node, "check", lambda node: None)
    cluster = Cluster()
    monkeypatch.setattr(client_numbers, "real_s", lambda: cluster.clock.us / 1e6)
    node, numbers = cluster.follower(), client_numbers.Numbers()
    numbers.heard(1)
    begin_pop(numbers)
    abandon(cluster, node, counts=True)
    numbers.leave()
    with cut_off(cluster, node):
        wait(cluster, seconds)
        Client(cluster, cluster.leader()).ask("RPUSH", "q", *["next"] * 8)
        worker = Client(cluster, cluster.leader())
        for _ in range(8):
            count(worker, begin_pop(numbers))
            assert b"next" in worker.ask("BLPOP", "q", "0")
    wait(cluster, 7)
    assert length(cluster) == 1 and cluster.idle()
