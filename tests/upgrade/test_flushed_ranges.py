"""Older releases read the entry of a flush, whose range of pages begins behind the function libraries."""

import pytest

from quoit.data.keys import is_library, slot_of
from quoit.shard.history_clock import HISTORY_LEVEL
from tests.unit.node.backups.test_history import Through
from tests.unit.node.damage.test_flush_after_loss import LIBRARY
from tests.upgrade.releases import cluster_of, next_release, released

pytestmark = pytest.mark.slow

NEW = 3
KEYS = [
    next(key for number in range(1 << 20) if slot_of(key := b"%d" % number) == slot)
    for slot in (0, 8191, 8192, 16383)
]
"""A key in the first and in the last slot of each of two shards."""


def filled(old, new, **settings):
    """A cluster that the new node leads. Each shard has pages of generation 1 next to its library."""
    cluster = cluster_of({1: old, 2: old, NEW: new}, shards=2, **settings)
    cluster.pass_ms(2000)
    for shard in range(2):
        cluster.lead(NEW, shard)
    client = cluster.client(NEW)
    for key in KEYS:
        assert client.ask("SADD", key.decode(), *map(str, range(2000))) == b":2000\r\n"
    assert client.ask("FUNCTION", "LOAD", LIBRARY) == b"$3\r\none\r\n"
    cluster.pass_ms(300)
    return cluster


def flush(cluster):
    for shard in range(2):
        cluster.lead(NEW, shard)
    assert cluster.client(NEW).ask("FLUSHALL") == b"+OK\r\n"
    cluster.check_replicas()


def has_only_libraries(engine):
    pairs = [*engine.scan(b"m\0", b"m\1"), *engine.scan(b"s\0", b"s\1")]
    return [is_library(address) for address, _ in pairs] == [True] * 4


def test_an_older_release_applies_a_flush_as_a_follower_and_on_the_way_back(old, new):
    cluster = filled(old, new, way_back_us=1 << 50, digest_interval_us=500_000)
    cluster.engines[NEW].flush()
    flush(cluster)
    counters = cluster.nodes[NEW].counters
    assert counters["digests_compared"] and not counters["digests_differ"]
    cluster.stop(NEW)
    cluster.engines[NEW] = cluster.engines[NEW].crash(0)
    assert not has_only_libraries(cluster.engines[NEW])
    cluster.start_with(NEW, old)
    cluster.settle()
    cluster.check_replicas()
    assert all(map(has_only_libraries, cluster.engines.values()))
    client = cluster.client(NEW)
    assert {client.ask("FCALL", "one", "1", key.decode()) for key in KEYS} == {b":1\r\n"}


def test_an_older_release_restores_the_moments_around_a_flush(old, new, tmp_path):
    if old.protocol < HISTORY_LEVEL:
        pytest.skip("there is no history beside this release")
    cluster, part = filled(old, new), old.part
    old.load("backup.create", "backup.restore")
    archive = part("backup.archive").Archive(part("backup.place").open_place(str(tmp_path)))
    source = part("backup.source").Source(Through(cluster, 1))
    full = part("backup.create").create(source, archive)
    flush(cluster)
    last = part("backup.create").create(source, archive)
    assert last.previous == full.moment
    for moment in (full.moment, last.moment):
        engine = part("storage.memory").MemoryEngine()
        part("backup.restore").replayed(archive, archive.chain(moment), engine, moment)
        assert has_only_libraries(engine) == (moment == last.moment)


@pytest.mark.parametrize(("commit", "reply"), [("09719bd5", b"-LOST"), ("8574c58d", b"$3")])
def test_early_releases_need_their_own_flush_to_replace_lost_libraries(commit, reply):
    """docs/explanation/storage-and-damage.md states this limit."""
    old, new = released(commit), next_release(0)
    cluster = cluster_of({1: new}, holding=(1,))
    engine = cluster.engines[1]

    def restart(release):
        release.load("runtime.lost")
        lost = release.part("runtime.lost")
        cluster.stop(1)
        loss = lost.Loss(1, [(b"s", b"s\0\1")], None)
        cluster.engines[1] = lost.LossyEngine(engine, 1000, 1000, [loss])
        cluster.start_with(1, release)
        cluster.settle()
        client = cluster.client(1)
        assert client.ask("SET", "a", "1") == b"+OK\r\n"
        return client

    assert restart(new).ask("FLUSHALL") == b"+OK\r\n"
    client = restart(old)
    assert client.ask("FUNCTION", "LOAD", "REPLACE", LIBRARY).startswith(reply)
    assert client.ask("FLUSHALL") == b"+OK\r\n"
    assert client.ask("FUNCTION", "LOAD", "REPLACE", LIBRARY) == b"$3\r\none\r\n"
