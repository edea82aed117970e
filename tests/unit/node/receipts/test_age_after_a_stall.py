"""A leader that has waited long for a commit counts the age of receipts anew."""

import pytest

from quoit.shard import forgetting
from tests.unit.node.harness import Client, Cluster

pytestmark = pytest.mark.slow


def test_a_leader_goes_on_writing_after_the_disks_have_stalled(monkeypatch):
    """It adds a mark every two seconds. It drops them all shortly after a batch has added one."""
    monkeypatch.setattr(forgetting, "FORGET_MS", 16_000)
    cluster = Cluster()
    client = Client(cluster, cluster.leader())
    cluster.held = set(cluster.followers())
    Client(cluster, client.number).ask("INCR", "n")
    cluster.pass_ms(2_100, tick_ms=50)
    Client(cluster, client.number).ask("INCR", "n")
    cluster.held = set()
    cluster.pass_s(1)
    assert client.ask("INCR", "n") == b":3\r\n"
