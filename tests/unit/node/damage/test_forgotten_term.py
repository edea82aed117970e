"""A node loses its log and its mark, so it does not know that it has helped to replace a leader."""

import pytest

from quoit.storage import log_format as form
from quoit.storage.log import Log
from quoit.storage.recovery import segment_numbers
from tests.unit.node.damage.test_forgotten_halves import HALF, NEW, OK, outlive_leader, ruin, split
from tests.unit.node.harness import Client, Cluster

pytestmark = pytest.mark.slow


def replace_leader(cluster):
    """Cut the leader off until another one has written. Returns both, and the third node."""
    old, others = cluster.leader(), cluster.followers()
    assert Client(cluster, old).ask("SET", "a", "old") == OK
    for node in others:
        cluster.disconnect(old, node)
    while not any(cluster.nodes[node].serving for node in others):
        cluster.pass_ms(10)
    third, new = sorted(others, key=lambda node: len(cluster.nodes[node].serving))
    assert Client(cluster, new).ask("SET", "a", "new") == OK
    assert cluster.nodes[old].replicas[0].core.is_leader
    return old, new, third


@pytest.mark.parametrize("needs_snapshot", [False, True])
@pytest.mark.parametrize("is_writing", [False, True])
def test_a_replaced_leader_does_not_heal_a_node_without_log_and_mark(is_writing, needs_snapshot):
    cluster = Cluster()
    old, new, ruined = replace_leader(cluster)
    if is_writing:
        Client(cluster, old).ask("SET", "b", "1")
    ruin(cluster, ruined, cluster.engines[ruined].crash(0))
    cluster.nodes[ruined].replicas[0].core.incomplete = needs_snapshot
    cluster.disconnect(new, ruined)
    cluster.pass_ms(200)
    assert outlive_leader(cluster, new, old) == NEW


@pytest.mark.parametrize("decays", [False, True])
def test_a_replaced_leader_does_not_heal_it_after_another_restart(decays):
    cluster = Cluster()
    old, new, ruined = replace_leader(cluster)
    ruin(cluster, ruined, cluster.engines[ruined].crash(0))
    cluster.disconnect(new, ruined)
    while not cluster.nodes[ruined].replicas[0].core.last_index:
        cluster.pass_ms(10)
    disk, segment = cluster.disks[ruined], cluster.nodes[ruined].disk.log.segment
    cluster.stop(ruined)
    cluster.engines[ruined] = cluster.engines[ruined].crash(0)
    if decays:
        name = form.segment_name(segment)
        disk.flip_at(name, disk.open(name).pread(0, 1 << 20).index(b"old"))
    cluster.start(ruined)
    cluster.disconnect(new, ruined)
    cluster.pass_ms(200)
    assert outlive_leader(cluster, new, old) == NEW


def test_a_replaced_leader_does_not_heal_it_after_its_older_segments_were_deleted():
    cluster = Cluster()
    old, new, ruined = replace_leader(cluster)
    ruin(cluster, ruined, cluster.engines[ruined].crash(0))
    cluster.disconnect(new, ruined)
    while not cluster.nodes[ruined].replicas[0].core.last_index:
        cluster.pass_ms(10)
    cluster.stop(ruined)
    disk = cluster.disks[ruined]
    older = segment_numbers(disk)
    Log.open(disk, 1 << 16)[0].close()
    for number in older:
        disk.remove(form.segment_name(number))
    cluster.engines[ruined] = cluster.engines[ruined].crash(0)
    cluster.start(ruined)
    cluster.disconnect(new, ruined)
    cluster.pass_ms(200)
    assert outlive_leader(cluster, new, old) == NEW


@pytest.mark.parametrize("arrives", [False, True])
def test_a_late_acknowledgement_does_not_let_a_replaced_leader_heal_it(arrives):
    cluster = Cluster()
    old, (new, ruined) = cluster.leader(), cluster.followers()
    assert Client(cluster, old).ask("SET", "a", "old") == OK
    cluster.disconnect(old, ruined)
    cluster.nodes[ruined].replicas[0].core.election_us += 1_000_000
    cluster.slow = {(new, old)}
    Client(cluster, old).ask("SET", "b", "1")
    late = list(cluster.waiting)
    cluster.slow.add((old, new))
    cluster.nodes[new].replicas[0].core.election_us = cluster.clock.us + 320_000
    cluster.nodes[new].replicas[0].wake()
    while not cluster.nodes[new].serving:
        cluster.pass_ms(10)
    assert Client(cluster, new).ask("SET", "a", "new") == OK
    ruin(cluster, ruined, cluster.engines[ruined].crash(0))
    cluster.disconnect(new, ruined)
    while not cluster.nodes[ruined].replicas[0].core.last_index:
        cluster.pass_ms(10)
    for _, _, payload in late if arrives else ():
        cluster.nodes[old].on_frame(new, payload)
    cluster.disconnect(old, new)
    cluster.release()
    cluster.pass_ms(200)
    assert Client(cluster, old).ask("GET", "a") != b"$3\r\nold\r\n"


def test_a_replaced_leader_does_not_heal_a_replica_that_its_announcement_begins():
    cluster = Cluster(flush_log_bytes=8000, log_tail_entries=2)
    split(cluster)
    old, others = cluster.leader(HALF), cluster.followers(HALF)
    for _ in range(30):  # The log forgets the split, so only an announcement can begin the half.
        assert Client(cluster, old).ask("SET", "b", "x" * 900) == OK
        cluster.pass_ms(10)
    assert Client(cluster, old).ask("SET", "a", "old") == OK
    for node in others:
        cluster.disconnect(old, node)
    while not any(HALF in cluster.nodes[node].serving for node in others):
        cluster.pass_ms(10)
    ruined, new = sorted(others, key=lambda node: HALF in cluster.nodes[node].serving)
    assert Client(cluster, new).ask("SET", "a", "new") == OK
    ruin(cluster, ruined)
    cluster.disconnect(new, ruined)
    cluster.pass_ms(200)
    assert cluster.nodes[ruined].replicas[HALF].core.leader == old
    assert cluster.nodes[ruined].replicas[HALF].core.damaged
    assert outlive_leader(cluster, new, old) == NEW
    assert not cluster.nodes[ruined].replicas[HALF].core.damaged


def test_the_log_does_not_grow_while_a_damaged_replica_cannot_reach_the_other_follower():
    cluster = Cluster()
    leader, (ruined, other) = cluster.leader(), cluster.followers()
    assert Client(cluster, leader).ask("SET", "a", "1") == OK
    ruin(cluster, ruined, cluster.engines[ruined].crash(0))
    cluster.disconnect(ruined, other)
    core = cluster.nodes[leader].replicas[0].core
    last = core.last_index
    cluster.pass_s(1)
    assert (core.last_index, cluster.nodes[ruined].replicas[0].core.damaged) == (last, True)
    cluster.connect(ruined, other)
    cluster.pass_s(1)
    assert not cluster.nodes[ruined].replicas[0].core.damaged
