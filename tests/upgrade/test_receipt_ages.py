"""A follower counts the age of receipts from the stamps that leaders of an older release have written."""

import pytest

from quoit.shard.receipts import LEVEL
from tests.unit.node.expiry.test_clock_errors import HOUR_MS, OwnClock
from tests.upgrade.releases import RELEASED, cluster_of, next_release, released
from tests.upgrade.test_receipts import HALF, KEYS, NEW, change, repeating

pytestmark = pytest.mark.slow
FORGET_MS = 8_000


def restart_with_own_clock(cluster, number):
    cluster.stop(number)
    common = cluster.clock
    own = cluster.clock = OwnClock(common)
    cluster.start(number)
    cluster.clock = common
    cluster.pass_ms(2000)
    return own


def write_for(cluster, milliseconds):
    """Write to shard 0 through its leader, which leaves no receipts."""
    client = cluster.client(cluster.leader())
    for _ in range(0, milliseconds, 1000):
        assert client.ask("SET", KEYS[False], "v") == b"+OK\r\n"
        cluster.pass_ms(1000)


@pytest.mark.parametrize("commit", ["bd7f650c", RELEASED[-1]])
def test_a_write_counts_once_after_an_older_leader_has_merged_a_shard_whose_time_is_behind(
    commit, monkeypatch
):
    """In builds up to bd7f650c, the receipts keep the stamps of that shard."""
    old = released(commit)
    releases = {1: old, 2: old, NEW: next_release(old.protocol)}
    monkeypatch.setattr(releases[NEW].part("shard.forgetting"), "FORGET_MS", FORGET_MS)
    cluster = cluster_of(releases)
    cluster.pass_ms(2000)
    clock = restart_with_own_clock(cluster, 1)
    _, child = change(cluster, releases, "BeginSplit", 0, HALF)
    cluster.lead(2, child)
    cluster.lead(1)
    clock.ahead_ms = HOUR_MS
    write_for(cluster, FORGET_MS)
    assert repeating(cluster, releases, 2).ask("INCR", KEYS[True]) == b":1\r\n"
    merge = old.part("cluster.changes").BeginMerge(child)
    cluster.members[1].cluster.propose(merge, lambda outcome: None)
    cluster.pass_ms(3000)
    assert cluster.nodes[1].replicas[0].state.taken == (child,)
    cluster.lead(NEW)
    write_for(cluster, 1000)
    assert repeating(cluster, releases, NEW).ask("INCR", KEYS[True]) == b":1\r\n"
    write_for(cluster, FORGET_MS * 3 // 2)
    kept = cluster.nodes[NEW].replicas[0].receipts.copy_for(0)
    assert not any(receipt.endswith(b":1\r\n") for receipt in kept.values())


def test_the_first_write_of_a_new_leader_forgets_only_the_old_receipts_of_an_older_one(
    old, new, monkeypatch
):
    if old.protocol < LEVEL:
        pytest.skip("no receipts are written beside this release")
    releases = {1: old, 2: old, NEW: new}
    monkeypatch.setattr(new.part("shard.forgetting"), "FORGET_MS", 4_000)
    cluster = cluster_of(releases)
    cluster.pass_ms(2000)
    cluster.lead(1)
    cluster.client(2).ask("SET", "count", "41")
    assert cluster.client(2).ask("INCR", "count") == b":42\r\n"
    write_for(cluster, 6_000)
    assert repeating(cluster, releases, 2).ask("INCR", "count") == b":43\r\n"
    cluster.lead(NEW)
    write_for(cluster, 1000)
    kept = cluster.nodes[NEW].replicas[0].receipts.copy_for(0)
    assert not any(receipt.endswith(b":42\r\n") for receipt in kept.values())
    assert repeating(cluster, releases, NEW).ask("INCR", "count") == b":43\r\n"
    cluster.check_replicas()
