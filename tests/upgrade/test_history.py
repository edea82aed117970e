"""Backups, digests and erasure in a cluster of two releases."""

import pytest
import redis

from quoit.data.keys import split_physical
from quoit.data.record import decode_record
from quoit.shard.history_clock import HISTORY_LEVEL
from quoit.shard.receipts import POPPED_BYTES_MAX
from tests.unit.node.backups.test_history import Through
from tests.upgrade.releases import cluster_of
from tests.upgrade.test_receipts import repeating

NEW = 3
JOB = b"x" * (POPPED_BYTES_MAX - 100)


@pytest.fixture
def releases(old, new):
    if old.protocol < HISTORY_LEVEL:
        pytest.skip("there is no history beside this release")
    return {1: old, 2: old, NEW: new}


def pop_and_recount(cluster, releases):
    """Let the new node write a large receipt and an entry with only counts, and an older one lead then."""
    cluster.lead(NEW)
    cluster.client(NEW).ask("RPUSH", "queue", JOB)
    assert JOB in repeating(cluster, releases, NEW).ask("BLPOP", "queue", "0")
    cluster.client(NEW).ask("SET", "a", "after")
    cluster.pass_ms(300)
    for node in cluster.nodes.values():
        node.replicas[0].state.counts[0] += 5
    cluster.nodes[NEW].replicas[0].is_counted = False
    cluster.pass_ms(500)
    cluster.lead(1)
    assert cluster.client(1).ask("DBSIZE") == b":1\r\n"


@pytest.mark.slow
def test_a_backup_names_the_upgrade_if_the_leader_has_no_history(old, new):
    if old.protocol >= HISTORY_LEVEL:
        pytest.skip("this release has a history")
    cluster = cluster_of({1: old, 2: old, NEW: new})
    cluster.lead(1)
    with pytest.raises(redis.ResponseError, match="finish the upgrade"):
        Through(cluster, NEW).execute_command("HISTORY", "PASS", 0)


@pytest.mark.slow
@pytest.mark.parametrize("tool", [1, NEW])
def test_either_release_continues_and_restores_a_backup(releases, tool, tmp_path):
    cluster = cluster_of(releases)
    cluster.pass_ms(2000)
    part = releases[tool].part
    releases[tool].load("backup.create", "backup.restore")
    archive = part("backup.archive").Archive(part("backup.place").open_place(str(tmp_path)))
    source = part("backup.source").Source(Through(cluster, 1))
    full = part("backup.create").create(source, archive)
    pop_and_recount(cluster, releases)
    last = part("backup.create").create(source, archive)
    assert last.previous == full.moment
    engine = part("storage.memory").MemoryEngine()
    part("backup.restore").replayed(archive, archive.chain(last.moment), engine, last.moment)
    found = {
        split_physical(key)[1]: decode_record(raw).payload for key, raw in engine.scan(b"m", b"n")
    }
    assert found == {b"a": b"after"}


@pytest.mark.slow
def test_digests_agree_and_an_older_leader_erases_a_large_reply(releases):
    cluster = cluster_of(releases, digest_interval_us=500_000)
    cluster.pass_ms(2000)
    pop_and_recount(cluster, releases)

    def holding():
        return [
            any(JOB in raw for _, raw in one.replicas[0].records())
            for one in cluster.nodes.values()
        ]

    cluster.pass_ms(2000)
    assert all(holding())
    counters = cluster.nodes[1].counters
    assert counters["digests_compared"] and not counters["digests_differ"]
    cluster.nodes[1].replicas[0].drop_replies(0, cluster.clock.now_us())
    cluster.check_replicas()
    assert not any(holding())
