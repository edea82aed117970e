"""A node stands still for longer than a receipt lives, while it waits for the reply to a forwarded write."""

import pytest

from quoit.shard import forgetting
from tests.known_limits import beyond
from tests.unit.node.blocking.test_delayed_pops import hand_over
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.receipts.test_late_originals import connection
from tests.unit.node.receipts.test_receipts import lose_replies


@pytest.mark.slow
@pytest.mark.parametrize(
    "sees_gap", [True, beyond("a node whose clock hides a pause repeats too late", False)]
)
def test_a_node_does_not_repeat_a_write_after_a_long_pause(monkeypatch, sees_gap):
    monkeypatch.setattr(forgetting, "FORGET_MS", 3000)
    cluster = Cluster(absent=[3], leader_wait_us=2_000_000, outcome_wait_us=1_000_000)
    clock, hidden_us = cluster.clock, 0

    class Guest:
        def now_us(self):
            return clock.now_us() - hidden_us

        def wall_ms(self):
            return clock.wall_ms() - hidden_us // 1000

    with monkeypatch.context() as patch:
        patch.setattr(cluster, "clock", Guest())
        cluster.start(3)
    cluster.pass_ms(500)
    hand_over(cluster, 1)
    lose_replies(cluster, 3)
    connection(cluster, 3).ask("INCR", "a")
    cluster.edit = None

    paused, paused_us = cluster.nodes.pop(3), clock.now_us()
    assert connection(cluster, 2, again=1).ask("INCR", "a") == b":1\r\n"
    for _ in range(6):
        cluster.pass_s(1)
        Client(cluster, 1).ask("INCR", "busy")
    hidden_us = 0 if sees_gap else clock.now_us() - paused_us
    cluster.nodes[3] = paused
    for other in (1, 2):
        cluster.disconnect(3, other)
        cluster.connect(3, other)
    cluster.pass_s(1)
    assert Client(cluster, 1).ask("GET", "a") == b"$1\r\n1\r\n"
