"""A snapshot has waited for its turn while its sender lost the leadership and won it again."""

import pytest

from quoit.node.services import snapshots
from tests.unit.node.harness import Client, Cluster

OK = b"+OK\r\n"
FIRST, CUT_OFF, SUCCESSOR, BEHIND = 2, 1, 3, 7
OTHERS = (4, 5, 6)


def core_of(cluster, node):
    return cluster.nodes[node].replicas[0].core


def allow(cluster, *stars):
    """Lose all frames but those between the first node of each star and its other ones."""
    pairs = {(hub, other) for hub, *others in stars for other in others}
    nodes = range(1, cluster.size + 1)
    cluster.cut = {(a, b) for a in nodes for b in nodes if not {(a, b), (b, a)} & pairs}


def without_entries(source, target, frame):
    if target != BEHIND:
        frame.core = [one for one in frame.core if not hasattr(one[1], "prev_index")]
    return frame


def elect(cluster, node):
    """Let no time pass but that which the node needs for a tick."""
    for other in cluster.nodes:
        core_of(cluster, other).election_us = cluster.clock.us + (other != node) * 10_000_000
    cluster.nodes[node].deadline_us = 0
    cluster.pass_ms(10)
    return core_of(cluster, node).is_leader


@pytest.mark.slow
@pytest.mark.only("raft")
def test_a_power_cut_after_such_a_snapshot_does_not_mislead_a_replaced_leader(monkeypatch):
    """The snapshot ends with an entry that was committed two terms later (Raft, figure 8), and the follower
    has stored neither that term nor the sender's. No file is damaged, and no message is late."""
    cluster = Cluster(7, replication_factor=7, log_tail_entries=1, flush_log_bytes=600)
    assert cluster.leader() == FIRST
    cluster.stop(BEHIND)
    for number in range(20):
        assert Client(cluster, FIRST).ask("SET", f"k{number}", "x" * 200) == OK
    monkeypatch.setattr(snapshots, "TRANSFERS_MAX", 0)  # as if other shards had their turn
    cluster.start(BEHIND)
    cluster.pass_ms(200)
    assert cluster.members[FIRST].snapshots.queue

    allow(cluster, (FIRST, SUCCESSOR))
    Client(cluster, FIRST).ask("SET", "a", "committed two terms later")
    index = core_of(cluster, FIRST).last_index
    allow(cluster)
    cluster.clock.us += 310_000

    cluster.edit = without_entries
    allow(cluster, (CUT_OFF, BEHIND, *OTHERS))
    assert elect(cluster, CUT_OFF)
    assert cluster.members[CUT_OFF].snapshots.queue
    frozen = cluster.nodes.pop(CUT_OFF)

    # The first leader gets the successor's entry, but its answers are lost. So it only learns of `index`.
    def without_acknowledgements(source, target, frame):
        if source == FIRST:
            frame.core = [one for one in frame.core if not hasattr(one[1], "match_index")]
        return frame

    cluster.edit = without_acknowledgements
    allow(cluster, (SUCCESSOR, FIRST, *OTHERS))
    assert elect(cluster, SUCCESSOR) or elect(cluster, SUCCESSOR)
    cluster.pass_ms(70)
    first = core_of(cluster, FIRST)
    assert (first.commit_index, first.last_index) == (index, index + 1)

    allow(cluster)
    cluster.clock.us += 310_000
    cluster.edit = without_entries
    allow(cluster, (FIRST, BEHIND, *OTHERS))
    cluster.held = {BEHIND}
    assert elect(cluster, FIRST)
    monkeypatch.undo()
    cluster.pass_ms(30)
    cluster.power_off(BEHIND)
    cluster.held, cluster.edit = set(), None

    cluster.nodes[CUT_OFF] = frozen
    cluster.start(BEHIND)
    allow(cluster, (CUT_OFF, BEHIND))
    cluster.pass_ms(130)
    assert core_of(cluster, CUT_OFF).commit_index < index
    cluster.cut = set()
    cluster.pass_s(2)
    values = [list(cluster.engines[node].scan(b"m", b"n")) for node in cluster.nodes]
    assert all(one == values[0] and len(one) == 21 for one in values)
