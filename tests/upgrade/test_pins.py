"""Pins (shard/forgetting.py) beside nodes that take them for ordinary receipts."""

import pytest

from quoit.shard.holders import HOLDERS_LEVEL
from quoit.shard.receipt_format import pin_key
from quoit.shard.receipts import LEVEL, OVERTAKEN
from tests.known_limits import beyond
from tests.upgrade.releases import SHORT_LOGS, cluster_of, next_release, released
from tests.upgrade.test_receipts import HALF, NEW, change, repeating


def pins(cluster):
    """How many pins each node has in shard 0."""
    receipts = [node.replicas[0].receipts.copy_for(0) for node in cluster.nodes.values()]
    return [sum(key == pin_key(key) for key in one) for one in receipts]


def forget(cluster, leader):
    """Let this node lead until ordinary receipts have ended."""
    cluster.lead(leader)
    for _ in range(3):
        cluster.pass_ms(1000)
        assert cluster.client(leader).ask("INCR", "busy").startswith(b":")


@pytest.mark.slow
def test_older_nodes_pass_a_pin_on_and_forget_it_after_the_way_back(old, new, monkeypatch):
    if old.protocol < LEVEL or "quoit.shard.forgetting" in old.modules:
        pytest.skip("needs a release with receipts, but without pins")
    monkeypatch.setattr(new.part("shard.forgetting"), "FORGET_MS", 300)
    releases = {1: old, 2: old, NEW: new}
    cluster = cluster_of(releases, digest_interval_us=500_000, **SHORT_LOGS)
    cluster.pass_ms(2000)
    cluster.lead(NEW)
    cluster.stop(1)
    assert repeating(cluster, releases, 2).ask("INCR", "a") == b":1\r\n"
    for count in range(40):
        cluster.client(NEW).ask("SET", "filler", f"{count:2000}")
    forget(cluster, NEW)
    cluster.start(1)
    cluster.pass_ms(1000)
    assert cluster.nodes[1].counters["snapshots_installed"]
    _, child = change(cluster, releases, "BeginSplit", 0, HALF)
    assert change(cluster, releases, "BeginMerge", child) == [0]
    for number, release in releases.items():
        cluster.lead(number)
        original, numbering = cluster.client(number), release.part("node.numbering")
        original.session.numbering = numbering.Counted(numbering.Claim(b"a-client", 1), 1)
        assert original.ask("INCR", "a") == OVERTAKEN
    cluster.check_replicas()
    counters = cluster.nodes[NEW].counters
    assert counters["digests_compared"] and not counters["digests_differ"]

    cluster.replace(NEW, old)
    assert pins(cluster) == [1, 1, 1]
    monkeypatch.setattr(old.part("shard.receipts"), "FORGET_MS", 300)
    forget(cluster, NEW)
    cluster.check_replicas()
    assert pins(cluster) == [0, 0, 0]
    assert cluster.client(1).ask("GET", "a") == b"$1\r\n1\r\n"


def counting(cluster, release, node, number, **more):
    """A connection to this node, whose next command has this number."""
    client, numbering = cluster.client(node), release.part("node.numbering")
    client.session.numbering = numbering.Counted(numbering.Claim(b"a-client", number, **more), 1)
    return client


@pytest.mark.slow
def test_older_nodes_merge_numbered_pins_and_serve_the_pop_that_left_one(old, new):
    if old.protocol < HOLDERS_LEVEL:
        pytest.skip("no void receipts are written beside this release")
    releases = {1: old, 2: old, NEW: new}
    cluster = cluster_of(releases)
    cluster.pass_ms(2000)
    cluster.lead(NEW)
    assert counting(cluster, old, 2, 5, again=1).ask("INCR", "b") == b":1\r\n"
    _, child = change(cluster, releases, "BeginSplit", 0, HALF)
    worker = counting(cluster, old, 2, 6, again=1)
    worker.ask("BLPOP", "a", "0")
    assert change(cluster, releases, "BeginMerge", child) == [0]
    cluster.check_replicas()

    cluster.lead(1)
    cluster.client(1).ask("RPUSH", "a", "job", "next")
    cluster.pass_ms(1000)
    assert b"job" in worker.replies[1]
    assert counting(cluster, new, NEW, 6).ask("BLPOP", "a", "0") == OVERTAKEN
    assert b"next" in counting(cluster, old, 1, 7).ask("BLPOP", "a", "0")


@pytest.mark.slow
@pytest.mark.xfail(
    strict=True, reason="the pins of 131e68c6 have no numbers, so they lose in a merge"
)
def test_a_merge_keeps_the_newer_pin_that_an_older_leader_has_written(monkeypatch):
    old = released("131e68c6")
    new = next_release(old.protocol)
    monkeypatch.setattr(new.part("shard.forgetting"), "FORGET_MS", 300)
    monkeypatch.setattr(new.part("shard.forgetting"), "LASTING_MS", 12_000)
    releases = {1: old, 2: old, NEW: new}
    cluster = cluster_of(releases)
    cluster.pass_ms(2000)
    _, child = change(cluster, releases, "BeginSplit", 0, HALF)
    counting(cluster, new, NEW, 5, again=1).ask("INCR", "b")
    cluster.pass_ms(12_000)
    cluster.lead(1, child)
    counting(cluster, new, NEW, 6, again=1).ask("INCR", "a")
    change(cluster, releases, "BeginMerge", child)
    forget(cluster, NEW)
    assert counting(cluster, new, NEW, 6).ask("INCR", "a") == OVERTAKEN


@pytest.mark.slow
@pytest.mark.parametrize(
    "waits_at", [NEW, beyond("86ac28cd does not check whether a pipeline was repeated", 1)]
)
def test_a_write_behind_a_pop_that_outlasts_the_receipts_runs_once(monkeypatch, waits_at):
    """A second stands for the two minutes. The first attempt waits behind another worker."""
    old = released("86ac28cd")
    new = next_release(old.protocol)
    for module in (
        old.part("shard.receipts"),
        *map(new.part, ("shard.forgetting", "node.numbering")),
    ):
        monkeypatch.setattr(module, "FORGET_MS", 1_000)
    monkeypatch.setattr(new.part("node.services.waiting"), "_RECEIPT_US", 250_000)
    releases = {1: old, 2: old, NEW: new}
    cluster = cluster_of(releases)
    cluster.pass_ms(2000)
    cluster.lead(2)  # A newer leader would pin the repetition's receipts.
    other = cluster.client(2)

    def send(node, **more):
        client = counting(cluster, releases[node], node, 1, depth=2, **more)
        client.send("BLPOP", "jobs", "5")
        client.ask("INCR", "done")
        return client

    cluster.client(waits_at).ask("BLPOP", "jobs", "0")
    send(waits_at)
    repetition = send(2, again=2)
    cluster.slow = {(2, waits_at)}
    other.ask("RPUSH", "jobs", "job")
    cluster.release()
    cluster.run()
    if repetition.replies.get(2) != b":1\r\n":
        pytest.fail(f"the repetition got {repetition.replies}")
    for _ in range(7):
        cluster.pass_ms(1000)
        other.ask("INCR", "busy")
    assert other.ask("GET", "done") == b"$1\r\n1\r\n"
