"""RocksDB keeps a mark for each deleted entry of the expiry index, and a scan passes over these marks."""

import pytest

from quoit.storage.buffered import BufferedEngine
from quoit.storage.memory import MemoryEngine
from tests.known_limits import beyond
from tests.unit.node.harness import Client, Cluster

OK = b"+OK\r\n"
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


def with_marks(cluster):
    """Give node 1 an engine that keeps marks, and return it."""
    engine = Marking(cluster.clock)
    engine.write([([], dict(cluster.engines[1].data))])
    cluster.stop(1)
    cluster.engines[1] = BufferedEngine(engine, 1 << 20, 1 << 20)
    cluster.start(1)
    cluster.engines[1] = engine
    cluster.settle()
    return engine


def renewed(other_s):
    cluster = Cluster(size=1)
    engine = with_marks(cluster)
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


def beside_a_shard_without_a_quorum(is_overdue):
    """Also returns the tag of a healthy shard that node 1 leads, and in which 20 keys have expired."""
    cluster = Cluster(5, shards=5)
    engine = with_marks(cluster)
    node, client = cluster.nodes[1], Client(cluster, 1)
    fine = next(iter(node.serving.values()))
    voters = set(fine.core.members.voters)
    stuck = next(one for one in node.replicas.values() if set(one.core.members.voters) != voters)
    tags = {node.commands.router.shard(0, b"%d" % tag): f"{{{tag}}}" for tag in range(50)}
    cluster.pass_s(1)
    assert client.ask("SET", tags[stuck.id], "v", "EX", "1" if is_overdue else "3600") == OK
    cluster.pass_ms(300)
    for voter in sorted(set(stuck.core.members.voters) - {1}):
        cluster.stop(voter)
    cluster.pass_s(2)
    for number in range(20):
        assert client.ask("SET", f"{tags[fine.id]}{number}", "v", "PX", "50") == OK
    cluster.pass_s(1)
    assert len(engine.marks) == 20
    engine.passed = 0
    return cluster, engine, tags[fine.id]


@pytest.mark.slow
@pytest.mark.parametrize(
    "is_overdue", [False, beyond("each pass goes over all marks behind an overdue key", True)]
)
def test_a_shard_without_a_quorum_does_not_make_a_node_pass_over_old_marks(is_overdue):
    """docs/explanation/storage-and-damage.md states this limit."""
    cluster, engine, _ = beside_a_shard_without_a_quorum(is_overdue)
    cluster.pass_s(1)
    assert engine.passed == 0


@pytest.mark.slow
def test_slow_passes_behind_an_overdue_key_are_rare_and_other_keys_still_expire_at_once():
    cluster, engine, tag = beside_a_shard_without_a_quorum(is_overdue=True)
    cluster.members[1].expiry.sweep_us = 1 << 62
    engine.mark_us = 5_000
    cluster.pass_ms(200)
    assert Client(cluster, 1).ask("SET", f"{tag}new", "v", "PX", "50") == OK
    cluster.pass_s(1)
    assert (engine.passed, len(engine.marks)) == (20, 21)
    cluster.pass_s(1)
    assert engine.passed == 41


@pytest.mark.slow
def test_passes_skip_old_entries_for_at_most_ten_seconds():
    cluster, engine, _ = beside_a_shard_without_a_quorum(is_overdue=True)
    cluster.members[1].expiry.sweep_us = 1 << 62
    engine.mark_us = 30_000  # A step takes 0.6 s, and 20 times that would be 12 s.
    cluster.pass_ms(100)
    engine.mark_us = 0
    cluster.pass_s(9)
    assert engine.passed == 20
    cluster.pass_s(1)
    assert engine.passed > 20


@pytest.mark.slow
def test_passes_return_to_old_entries_although_every_step_is_slow(monkeypatch):
    cluster, engine, _ = beside_a_shard_without_a_quorum(is_overdue=True)
    expiry = cluster.members[1].expiry
    expiry.sweep_us = 1 << 62
    read_due = expiry._read_due

    def slowly(*args):
        cluster.clock.us += 20_000
        return read_due(*args)

    monkeypatch.setattr(expiry, "_read_due", slowly)
    cluster.pass_ms(100)
    assert engine.passed == 20
    cluster.pass_s(1)
    assert engine.passed > 20


_SKIPPED = beyond("after a slow pass, the next ones skip what is overdue", 5_000)


@pytest.mark.slow
@pytest.mark.parametrize("mark_us", [0, _SKIPPED])
def test_the_next_pass_finds_a_key_that_has_expired_during_a_slow_write(mark_us):
    """docs/explanation/what-acknowledged-means.md states this limit."""
    cluster, engine, tag = beside_a_shard_without_a_quorum(is_overdue=True)
    cluster.members[1].expiry.sweep_us = 1 << 62
    engine.mark_us = mark_us
    cluster.held = set(cluster.nodes)
    Client(cluster, 1).send("SET", f"{tag}late", "v", "PX", "10")
    cluster.pass_ms(200)
    cluster.held = set()
    cluster.pass_ms(500)
    assert len(engine.marks) == 21


@pytest.mark.slow
@pytest.mark.parametrize("mark_us", [0, _SKIPPED])
def test_each_pass_removes_expired_fields_of_a_large_hash_in_a_healthy_shard(mark_us):
    """docs/explanation/what-acknowledged-means.md states this limit."""
    cluster = Cluster(size=1)
    engine = with_marks(cluster)
    cluster.members[1].expiry.sweep_us = 1 << 62
    client = Client(cluster, 1)
    pairs = [word for number in range(4_000) for word in (f"f{number}", "v")]
    client.ask("HSET", "hash", "stays", "v")
    client.ask("HSETEX", "hash", "PX", "40", "FIELDS", "4000", *pairs)
    for number in range(20):
        client.ask("SET", f"k{number}", "v", "PX", "41")
    engine.mark_us = mark_us
    cluster.pass_s(1)
    assert not any(key.startswith(b"x") for key in engine.data)


@pytest.mark.slow
@pytest.mark.parametrize("mark_us", [0, beyond("a flush does not end the rest of the sweep", 1000)])
def test_the_names_of_flushed_keys_soon_leave_the_index(mark_us):
    """docs/explanation/storage-and-damage.md states this limit."""
    cluster, engine = renewed(3_600)
    engine.mark_us = mark_us
    cluster.pass_s(6)
    assert Client(cluster, 1).ask("FLUSHALL") == OK
    cluster.pass_s(20)
    assert not any(key.endswith(b"session") for key in engine.data if key[:1] == b"x")
