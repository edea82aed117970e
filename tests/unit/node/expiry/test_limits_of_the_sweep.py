"""RocksDB keeps a mark for each deleted entry of the expiry index, and a scan passes over these marks."""

import pytest

from quoit.storage.buffered import BufferedEngine
from quoit.storage.memory import MemoryEngine
from tests.known_limits import beyond
from tests.unit.node.harness import Client, Cluster

RENEWALS = 200


class Marking(MemoryEngine):
    """marks  the deleted entries of the index
    passed  how many of them all scans have passed over, each in `mark_us` of the clock
    """

    def __init__(self, clock):
        super().__init__(crashable=True)
        self.clock = clock
        self.mark_us = 0
        self.marks = []
        self.passed = 0

    def write(self, groups):
        for _, items in groups:
            self.marks += [key for key, value in items.items() if value is None and key[:1] == b"x"]
        super().write(groups)

    def scan(self, low, high, *, reverse=False):
        for key, value in super().scan(low, high, reverse=reverse):
            self.pass_over(low, key)
            low = key
            yield key, value
        self.pass_over(low, high)

    def pass_over(self, low, high):
        count = sum(low <= mark < high for mark in self.marks)
        self.passed += count
        self.clock.us += count * self.mark_us


def renewed(other_s):
    cluster = Cluster(size=1)
    engine = Marking(cluster.clock)
    cluster.stop(1)
    cluster.engines[1] = BufferedEngine(engine, 1 << 20, 1 << 20)
    cluster.start(1)
    cluster.engines[1] = engine
    cluster.settle()
    client = Client(cluster, 1)
    client.ask("SET", "other", "v", "EX", str(other_s))
    client.ask("SET", "session", "v", "EX", "86400")
    for _ in range(RENEWALS):
        cluster.pass_ms(10)
        client.ask("EXPIRE", "session", "86400")
    cluster.pass_s(6)
    assert len(engine.marks) == RENEWALS
    engine.passed = 0
    return cluster, engine


@pytest.mark.parametrize(
    "other_s",
    [100_000, beyond("each sweep passes over all marks behind the first living entry", 3_600)],
)
def test_an_idle_node_passes_over_the_old_expiry_times_of_a_key_only_once(other_s):
    """docs/explanation/storage-and-damage.md states this limit."""
    cluster, engine = renewed(other_s)
    cluster.pass_s(11)
    assert engine.passed == 0


def test_a_slow_sweep_is_repeated_only_after_a_long_rest():
    cluster, engine = renewed(3_600)
    engine.mark_us = 50
    cluster.pass_s(29)
    assert engine.passed == RENEWALS
    cluster.pass_s(7)
    assert engine.passed == 2 * RENEWALS
