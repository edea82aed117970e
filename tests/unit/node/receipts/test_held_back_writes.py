"""The first attempt of a write has no age, so a node cannot tell for how long it was on its way."""

import pytest

from quoit.shard import forgetting
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.receipts.test_receipts import count

LIMIT = pytest.mark.xfail(strict=True, reason="a write that arrives after two minutes runs again")


@pytest.mark.parametrize("held_ms", [100, pytest.param(1000, marks=LIMIT)])
def test_a_write_that_a_proxy_has_held_back_counts_once(monkeypatch, held_ms):
    monkeypatch.setattr(forgetting, "FORGET_MS", 300)
    cluster = Cluster(1)
    original, repetition, other = (Client(cluster, 1) for _ in range(3))
    count(original, 1)
    count(repetition, 1, again=1)
    repetition.ask("INCR", "n")
    for _ in range(2):
        cluster.pass_ms(held_ms, tick_ms=50)
        other.ask("INCR", "busy")
    original.ask("INCR", "n")
    assert other.ask("GET", "n") == b"$1\r\n1\r\n"
