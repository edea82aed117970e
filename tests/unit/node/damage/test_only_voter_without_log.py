"""A shard's only voter has peers, and its damaged log does not say how far the shard's entries went."""

import pytest

from quoit.base import limits
from quoit.base.slots import slot_of
from quoit.shard.state import state_key
from quoit.storage import log_format as form
from tests.known_limits import beyond
from tests.unit.node.damage.test_forgotten_halves import HALF, NEW, OK, ruin, split
from tests.unit.node.damage.test_limits_of_damage import flip
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.members.test_membership import begin, finish

pytestmark = pytest.mark.slow


def flush(cluster, node):
    cluster.pass_ms(100)
    cluster.nodes[node].disk.compaction.want_flush()
    cluster.pass_ms(100)


@pytest.mark.parametrize("has_flushed", [False, True])
def test_the_only_voter_serves_no_old_data_after_it_has_lost_its_log_and_its_mark(has_flushed):
    cluster = Cluster(replication_factor=1)
    node = cluster.leader()
    client = Client(cluster, node)
    assert client.ask("SET", "a", "old") == OK
    if has_flushed:
        flush(cluster, node)
    assert client.ask("SET", "a", "new") == OK
    ruin(cluster, node, cluster.engines[node].crash(0))
    cluster.pass_s(1)
    assert not cluster.nodes[node].serving

    cluster.power_off(node)
    cluster.start(node)
    cluster.pass_s(1)
    assert not cluster.nodes[node].serving


def test_the_only_voter_leads_a_new_half_after_a_power_cut_although_its_log_was_once_damaged():
    cluster = Cluster(replication_factor=1)
    node = cluster.leader()
    for key, value in [("b", "decays"), ("a", "new")]:
        assert Client(cluster, node).ask("SET", key, value) == OK
    flush(cluster, node)
    cluster.power_off(node)
    flip(cluster.disks[node], "decays")
    cluster.start(node)
    cluster.pass_s(1)
    assert cluster.nodes[node].disk.log.amnesia

    cluster.still = {node}
    assert cluster.members[node].splitting.begin(0, 8192, HALF, 0) == ""
    while HALF not in cluster.nodes[node].replicas:
        cluster.pass_ms(10)
        if node in cluster.flushes:
            if cluster.engines[node].get(state_key(HALF)):
                cluster.held = {node}
            cluster.flush(node)
    cluster.power_off(node)
    cluster.still, cluster.held = set(), set()
    cluster.start(node)
    cluster.pass_s(1)
    assert Client(cluster, node).ask("GET", "a") == NEW


@pytest.mark.parametrize("has_flushed", [False, True])
def test_the_only_voter_serves_no_old_data_if_the_start_that_found_the_damage_died(has_flushed):
    cluster = Cluster(replication_factor=1)
    node = cluster.leader()
    client = Client(cluster, node)
    assert client.ask("SET", "a", "old") == OK
    if has_flushed:
        flush(cluster, node)
    assert client.ask("SET", "a", "new") == OK
    ruin(cluster, node, cluster.engines[node].crash(0))
    cluster.stop(node)
    cluster.start(node)
    cluster.pass_s(1)
    assert not cluster.nodes[node].serving


def test_a_first_shard_that_was_flushed_before_its_first_write_is_not_taken_for_a_new_half():
    cluster = Cluster(replication_factor=1)
    node = cluster.leader()
    flush(cluster, node)
    assert cluster.nodes[node].replicas[0].state.applied_index == 1
    assert Client(cluster, node).ask("SET", "a", "new") == OK
    ruin(cluster, node, cluster.engines[node].crash(0))
    cluster.stop(node)
    cluster.start(node)
    cluster.pass_s(1)
    assert not cluster.nodes[node].serving


@pytest.mark.parametrize(
    "dies", [False, beyond("the half looks as if the power had failed during its split", True)]
)
def test_the_only_voter_serves_no_old_data_of_a_half_that_was_not_flushed_since_its_split(dies):
    cluster = Cluster(replication_factor=1)
    node = cluster.leader()
    split(cluster)
    assert Client(cluster, node).ask("SET", "a", "new") == OK
    ruin(cluster, node, cluster.engines[node].crash(0))
    if dies:
        cluster.stop(node)
        cluster.start(node)
    cluster.pass_s(1)
    assert HALF in cluster.nodes[node].replicas and not cluster.nodes[node].serving


@pytest.mark.parametrize("keeps_end", [False, True])
def test_the_only_voter_serves_no_old_data_if_the_rest_of_its_log_names_only_another_shard(
    keeps_end,
):
    cluster = Cluster(shards=6, replication_factor=1)
    node = cluster.leader(5)
    client, shards = Client(cluster, node), cluster.nodes[node].shards.router.slot_to_shard
    keys = {shards[slot_of(key)]: key for key in (b"%d" % number for number in range(99))}
    assert client.ask("SET", keys[4], "old") == OK
    flush(cluster, node)
    assert client.ask("SET", keys[4], "n" * 4096) == OK
    assert client.ask("SET", keys[5], "later") == OK
    kept = cluster.disks[node].written_pages("log")[1:] if keeps_end else ()
    ruin(cluster, node, cluster.engines[node].crash(0), kept)
    cluster.pass_s(1)
    assert Client(cluster, node).ask("GET", keys[4]) != b"$3\r\nold\r\n"


@pytest.mark.parametrize(
    "decays", [False, beyond("the start does not ask whether the mark knew the half", True)]
)
def test_the_only_voter_leads_a_new_half_although_its_parent_has_lost_an_entry(decays):
    cluster = Cluster(replication_factor=1)
    node = cluster.leader()
    assert Client(cluster, node).ask("SET", "a", "new") == OK
    cluster.still = {node}
    assert cluster.members[node].splitting.begin(0, 8192, HALF, 0) == ""
    while HALF not in cluster.nodes[node].replicas:
        cluster.pass_ms(10)
        if node in cluster.flushes:
            if cluster.engines[node].get(state_key(HALF)):
                assert Client(cluster, node).ask("SET", "b", "decays") == OK
                cluster.held = {node}
            cluster.flush(node)
    cluster.power_off(node)
    cluster.still, cluster.held = set(), set()
    if decays:
        flip(cluster.disks[node], "decays")
    cluster.start(node)
    cluster.pass_s(1)
    assert Client(cluster, node).ask("GET", "a") == NEW


def catch_up_while_alone(cluster):
    """Node 1 applies some entries from the time when it was the only voter."""
    state = cluster.nodes[1].replicas[0].state
    flushed = state.applied_index
    for _ in range(600):
        if state.applied_index > flushed and state.members.voters == (1,):
            return
        cluster.clock.us += 5_000
        for node in cluster.nodes.values():
            node.tick()
        cluster.step()
    raise AssertionError("node 1 has applied no such entry")


@pytest.mark.parametrize("decays", [False, True])
@pytest.mark.parametrize("shares_another", [False, True])
def test_a_former_only_voter_that_restarts_while_it_catches_up_does_not_lead_alone(
    monkeypatch, shares_another, decays
):
    """Another shard with more voters keeps the start from mending the log as a whole."""
    monkeypatch.setattr(limits, "APPEND_BYTES_MAX", 200)
    cluster = Cluster(3, shards=1 + shares_another, founders=(1,))
    if shares_another:
        finish(cluster, begin(cluster, "add-replica", 3, shard=1))
    operation = begin(cluster, "add-replica", 2)
    while not cluster.nodes[2].counters["snapshots_installed"]:
        cluster.pass_ms(10)
    cluster.nodes[1].disk.compaction.want_flush()
    cluster.run()
    cluster.still = {1}
    for _ in range(4):
        assert Client(cluster, 1).ask("SET", "b", "old" * 70) == OK
    finish(cluster, operation)
    finish(cluster, begin(cluster, "add-replica", 3))
    finish(cluster, begin(cluster, "leader", 2))  # Only its log goes back far enough.
    assert Client(cluster, 1).ask("SET", "b", "new") == OK

    ruin(cluster, 1, cluster.engines[1].crash(0))
    cluster.still = set()
    catch_up_while_alone(cluster)
    segment = form.segment_name(cluster.nodes[1].disk.log.segment)
    cluster.stop(1)
    if decays:
        cluster.disks[1].flip_at(segment, form.RECORD_HEAD)
    cluster.start(1)
    cluster.pass_s(1)
    assert [Client(cluster, node).ask("GET", "b") for node in (1, 2, 3)] == [NEW] * 3
    assert not cluster.nodes[1].replicas[0].core.damaged


def test_a_replica_without_its_log_does_not_lead_alone_when_it_catches_up_past_an_old_removal(
    monkeypatch,
):
    """The engine has other voters when the log is lost, so the start records no index to reach."""
    monkeypatch.setattr(limits, "APPEND_BYTES_MAX", 200)
    cluster = Cluster(3, founders=(1,))
    finish(cluster, begin(cluster, "add-replica", 3))
    begin(cluster, "add-replica", 2)
    while not cluster.nodes[2].counters["snapshots_installed"]:
        cluster.pass_ms(10)
    cluster.stop(1)  # Node 2 remains a learner, so its log goes back far enough.
    cluster.start(1)
    cluster.settle()
    finish(cluster, begin(cluster, "leader", 1))
    flush(cluster, 1)
    cluster.still = {1}
    finish(cluster, begin(cluster, "remove-replica", 3))
    for _ in range(8):
        assert Client(cluster, 1).ask("SET", "b", "old" * 70) == OK
    for kind, node in [("add-replica", 2), ("add-replica", 3), ("leader", 2)]:
        finish(cluster, begin(cluster, kind, node))
    assert Client(cluster, 1).ask("SET", "b", "new") == OK

    ruin(cluster, 1, cluster.engines[1].crash(0))
    cluster.still = set()
    catch_up_while_alone(cluster)
    cluster.stop(1)
    cluster.start(1)
    cluster.pass_s(1)
    assert [Client(cluster, node).ask("GET", "b") for node in (1, 2, 3)] == [NEW] * 3
    assert not cluster.nodes[1].replicas[0].core.damaged


@pytest.mark.parametrize("shares_another", [False, True])
def test_the_only_voter_returns_if_its_log_decays_before_the_record_of_an_earlier_healing(
    shares_another,
):
    cluster = Cluster(3, shards=1 + shares_another)
    finish(cluster, begin(cluster, "leader", 2))
    assert Client(cluster, 2).ask("SET", "b", "decays") == OK
    ruin(cluster, 1)
    cluster.pass_s(2)
    for kind, node in [("leader", 1), ("remove-replica", 2), ("remove-replica", 3)]:
        finish(cluster, begin(cluster, kind, node))
    assert Client(cluster, 1).ask("SET", "b", "new") == OK
    flush(cluster, 1)
    disk, segment = cluster.disks[1], form.segment_name(cluster.nodes[1].disk.log.segment)
    cluster.stop(1)
    disk.flip_at(segment, disk.open(segment).pread(0, 1 << 20).index(b"decays"))
    cluster.start(1)
    cluster.pass_s(2)
    assert Client(cluster, 1).ask("GET", "b") == NEW


@pytest.mark.parametrize("dies", [False, True])
def test_the_only_voter_serves_no_old_data_if_the_lost_part_of_its_log_had_a_snapshot(dies):
    """The snapshot has skipped more entries than the lost bytes can have held."""
    cluster = Cluster(3, log_tail_entries=8)
    finish(cluster, begin(cluster, "leader", 2))
    client = Client(cluster, 2)
    assert client.ask("SET", "b", "x" * 4096) == OK  # The first page is full.
    for node in (2, 3):
        cluster.disconnect(1, node)
    for _ in range(400):
        assert client.ask("SET", "b", "old") == OK
    flush(cluster, 2)
    for node in (2, 3):
        cluster.connect(1, node)
    cluster.pass_s(1)
    assert cluster.nodes[1].counters["snapshots_installed"]
    for kind, node in [("leader", 1), ("remove-replica", 2), ("remove-replica", 3)]:
        finish(cluster, begin(cluster, kind, node))
    cluster.pass_s(2)
    assert Client(cluster, 1).ask("SET", "b", "new") == OK

    ruin(cluster, 1, cluster.engines[1].crash(0), cluster.disks[1].written_pages("log")[:1])
    if dies:
        cluster.stop(1)
        cluster.start(1)
    for _ in range(2):
        cluster.pass_s(1)
        assert 0 not in cluster.nodes[1].serving
        cluster.power_off(1)
        cluster.start(1)
