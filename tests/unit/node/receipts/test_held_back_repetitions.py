"""A repetition has no age while it travels between nodes."""

import pytest

from quoit.shard import forgetting
from tests.unit.node.blocking.test_delayed_pops import hand_over
from tests.unit.node.blocking.test_held_back_pops import forget
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.receipts.test_late_originals import connection


@pytest.mark.slow
@pytest.mark.xfail(strict=True, reason="a link that trickles can outlast the receipt")
def test_a_repetition_that_a_link_has_held_back_does_not_run(monkeypatch):
    monkeypatch.setattr(forgetting, "FORGET_MS", 300)
    cluster = Cluster()
    hand_over(cluster, 1)
    connection(cluster, 1).ask("INCR", "a")
    cluster.slow = {(3, 1)}
    connection(cluster, 3, again=1).ask("INCR", "a")
    forget(cluster)
    cluster.release()
    cluster.run()
    assert Client(cluster, 1).ask("GET", "a") == b"$1\r\n1\r\n"
