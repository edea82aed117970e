"""What a node does in the background reads few bytes in each tick, however large the values are."""

import pytest

from quoit.node.services import counting, digests, expiry
from quoit.storage.memory import MemoryEngine
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.splits.test_splitting import HALF

VALUE = b"v" * 10_000
KEYS = 60
MOST = 3 * len(VALUE)


class Reads:
    """Counts the large records that the engines return."""

    def __init__(self, cluster, monkeypatch):
        self.cluster = cluster
        self.count = 0
        scan = MemoryEngine.scan
        monkeypatch.setattr(
            MemoryEngine,
            "scan",
            lambda *args, **more: ((key, self.note(raw)) for key, raw in scan(*args, **more)),
        )
        engine = cluster.engines[1]
        get = engine.get
        monkeypatch.setattr(engine, "get", lambda key: self.note(get(key)))

    def note(self, raw):
        self.count += raw is not None and len(raw) >= len(VALUE)
        return raw

    def in_ticks(self, ticks):
        counts = []
        for _ in range(ticks):
            self.count = 0
            self.cluster.pass_ms(10)
            counts.append(self.count)
        return counts


@pytest.fixture(autouse=True)
def small_steps(monkeypatch):
    monkeypatch.setattr(digests, "_BYTES_PER_TICK", MOST)
    monkeypatch.setattr(counting, "_BYTES_PER_TICK", MOST)
    monkeypatch.setattr(expiry, "_SWEEP_BYTES", MOST)
    monkeypatch.setattr(expiry, "_STEP_BYTES", MOST)


def filled(*options, **settings):
    client = Client(Cluster(size=1, **settings), 1)
    for number in range(KEYS):
        client.send("SET", f"k{number}", VALUE, *options)
    client.cluster.run()
    return client


def test_a_digest_reads_few_large_values_in_each_tick(monkeypatch):
    client = filled(digest_interval_us=500_000)
    counts = Reads(client.cluster, monkeypatch).in_ticks(90)
    assert (max(counts), sum(counts)) == (3, KEYS)
    assert client.node.counters["digests_compared"] == 1


@pytest.mark.parametrize("unit, most", [("BYTES", 2 * len(VALUE)), ("RECORDS", 2)])
def test_the_digests_of_many_shards_share_a_tick(monkeypatch, unit, most):
    monkeypatch.setattr(digests, "_RECORDS_PER_TICK", 1)
    monkeypatch.setattr(digests, f"_ALL_{unit}_PER_TICK", most)
    client = filled(shards=8, digest_interval_us=5_000_000)
    client.cluster.pass_ms(
        4900, tick_ms=50
    )  # The leaders sample their records for the first reports.
    counts = Reads(client.cluster, monkeypatch).in_ticks(150)
    assert (max(counts), sum(counts)) == (2, KEYS)
    assert client.node.counters["digests_compared"] == 8


def test_few_digests_stand_at_large_values_at_a_time(monkeypatch):
    monkeypatch.setattr(digests, "_BYTES_PER_TICK", len(VALUE))
    step, standing, counts = digests._Running.step, {}, []

    def noted_step(running):
        count, size = step(running)
        standing[id(running)] = size >= len(VALUE)
        counts.append(sum(standing.values()))
        return count, size

    monkeypatch.setattr(digests._Running, "step", noted_step)
    client = filled(shards=24, digest_interval_us=2_000_000)
    client.cluster.pass_ms(3500)
    assert max(counts) == 8
    assert client.node.counters["digests_compared"] == 24


def test_a_split_counts_few_large_values_in_each_tick(monkeypatch):
    client = filled()
    reads = Reads(client.cluster, monkeypatch)
    client.cluster.members[1].splitting.begin(0, HALF, 1, 0)
    counts = reads.in_ticks(60)
    assert (max(counts), sum(counts)) == (3, KEYS)
    assert set(client.node.replicas) == {0, 1}
    assert client.ask("DBSIZE") == b":%d\r\n" % KEYS


def test_the_sweep_reads_few_large_values_in_each_tick(monkeypatch):
    client = filled("EX", "1000")
    client.cluster.pass_s(2)  # The leader samples its records for the first report.
    sweep = client.cluster.members[1].expiry
    sweep.swept, sweep.sweep_us = b"x", 0
    counts = Reads(client.cluster, monkeypatch).in_ticks(250)
    assert (max(counts), sum(counts)) == (3, KEYS)


@pytest.mark.parametrize("seconds", ["1000", "3"], ids=["by the sweep", "when they are due"])
def test_the_old_index_entries_of_a_refilled_database_are_checked_a_few_at_a_time(
    monkeypatch, seconds
):
    client = filled("EX", seconds)
    cluster = client.cluster
    sweep = cluster.members[1].expiry
    sweep.swept, sweep.sweep_us = b"x", 1 << 62
    client.ask("FLUSHDB")
    for number in range(KEYS):
        client.ask("SET", f"k{number}", VALUE)
    cluster.pass_s(2)  # The leader samples its records for the first report.
    if seconds == "1000":
        sweep.sweep_us = 0
    counts = Reads(cluster, monkeypatch).in_ticks(150)
    assert (max(counts), sum(counts)) == (3, KEYS)
    assert not sweep.has_due(1 << 62)
    assert client.ask("DBSIZE") == b":%d\r\n" % KEYS


def test_few_large_values_expire_in_each_tick():
    client = filled("PX", "10")
    size = KEYS
    for _ in range(KEYS):
        client.cluster.pass_ms(10)
        before, size = size, int(client.ask("DBSIZE")[1:])
        assert before - size <= 3
    assert not size


@pytest.mark.parametrize("reason", ["splits", "lost keys"])
def test_the_counts_of_many_shards_share_a_tick(monkeypatch, reason):
    monkeypatch.setattr(counting, "_RECORDS_PER_TICK", 1)
    client = filled(shards=8)
    client.cluster.pass_s(3)  # The leaders sample their records for the first reports.
    reads = Reads(client.cluster, monkeypatch)
    for shard, replica in client.node.serving.items():
        if reason == "splits":
            client.cluster.members[1].splitting.begin(shard, 0, shard + 8, 0)
        else:
            replica.is_counted, replica.state.counts = False, {}
    assert max(reads.in_ticks(5)) == 4
    client.cluster.pass_s(1)
    assert len(client.node.serving) == (16 if reason == "splits" else 8)
    assert client.ask("DBSIZE") == b":%d\r\n" % KEYS
