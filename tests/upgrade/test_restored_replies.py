"""Before TAKE, the taker's leader gives a pop's receipt its reply back (node/services/merges.py)."""

import pytest

from quoit.shard.holders import HOLDERS_LEVEL
from quoit.shard.receipt_format import TOO_OLD
from quoit.shard.receipts import LEVEL
from tests.upgrade.releases import cluster_of
from tests.upgrade.test_receipts import HALF, KEYS, NEW, change, repeating

QUEUE = KEYS[True]


def has_reply(replica, reply):
    return any(one.endswith(reply) for one in replica.receipts.copy_for(0).values())


def check_merge(cluster, releases, child, popped, is_finished_by):
    """Merge the child, and check that every node can then repeat the pop's reply."""
    old, new, taker = releases[1], releases[NEW], cluster.nodes[NEW].replicas[0]
    merge = new.part("cluster.changes").BeginMerge(child)
    cluster.members[NEW].cluster.propose(merge, lambda outcome: None)
    for _ in range(300):
        cluster.pass_ms(10)
        if has_reply(taker, popped):
            break
    assert not taker.state.taken
    if is_finished_by != NEW:
        cluster.power_off(NEW)
        cluster.pass_ms(3000)
        cluster.start_with(NEW, old)
    cluster.pass_ms(4000)
    assert all(node.replicas[0].state.taken == (child,) for node in cluster.nodes.values())
    cluster.check_replicas()
    for number in releases:
        cluster.lead(number)
        assert repeating(cluster, releases, 2).ask("BLPOP", QUEUE, "0") == popped
        assert not cluster.nodes[number].counters["digests_differ"]


@pytest.mark.slow
@pytest.mark.parametrize("is_finished_by", [NEW, 1])
def test_older_replicas_keep_the_reply_that_a_taker_has_restored(old, new, is_finished_by):
    if old.protocol < LEVEL:
        pytest.skip("no receipts are written beside this release")
    releases = {1: old, 2: old, NEW: new}
    cluster = cluster_of(releases, digest_interval_us=500_000)
    cluster.pass_ms(2000)
    cluster.lead(NEW)
    cluster.client(NEW).ask("RPUSH", QUEUE, "job", "next")
    popped = repeating(cluster, releases, 2).ask("BLPOP", QUEUE, "0")
    _, child = change(cluster, releases, "BeginSplit", 0, HALF)
    cluster.lead(2, child)
    taker = cluster.nodes[NEW].replicas[0]
    taker.drop_replies(0, cluster.clock.us)
    cluster.pass_ms(100)
    assert has_reply(taker, TOO_OLD)

    check_merge(cluster, releases, child, popped, is_finished_by)


@pytest.mark.slow
@pytest.mark.parametrize("is_finished_by", [NEW, 1])
def test_older_replicas_keep_a_large_reply_that_a_taker_has_restored(
    old, new, monkeypatch, is_finished_by
):
    if old.protocol < HOLDERS_LEVEL:
        pytest.skip("no holders are written beside this release")
    monkeypatch.setattr(new.part("shard.forgetting"), "LARGE_BYTES_MAX", 10_000)
    releases = {1: old, 2: old, NEW: new}
    cluster = cluster_of(releases, digest_interval_us=500_000)
    cluster.pass_ms(2000)
    cluster.lead(NEW)
    cluster.client(NEW).ask("RPUSH", QUEUE, "j" * 2_000, "next")
    popped = repeating(cluster, releases, 2).ask("BLPOP", QUEUE, "0")
    _, child = change(cluster, releases, "BeginSplit", 0, HALF)
    cluster.lead(2, child)
    numbering = old.part("node.numbering")
    for number in range(8):
        worker = cluster.client(1)
        worker.session.numbering = numbering.Counted(numbering.Claim(b"worker-%d" % number, 1), 1)
        cluster.client(NEW).ask("RPUSH", KEYS[False], "x" * 2_000)
        worker.ask("BLPOP", KEYS[False], "0")
    assert not has_reply(cluster.nodes[NEW].replicas[0], popped)

    check_merge(cluster, releases, child, popped, is_finished_by)
