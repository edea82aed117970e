"""A node loses its engine, its log and its mark after a split, and gets the split from its leader again."""

from copy import deepcopy

import pytest

from tests.unit.node.harness import Client, Cluster

OK = b"+OK\r\n"
NEW = b"$3\r\nnew\r\n"
HALF = 10
"""The shard that gets the key `a`."""


def split(cluster):
    assert cluster.members[cluster.leader()].splitting.begin(0, 8192, HALF, 0) == ""
    cluster.pass_ms(500)


def only_parent(source, target, frame):
    frame.core[:] = [one for one in frame.core if one[0] != HALF]
    return frame


def ruin(cluster, node, engine=None, kept=()):
    """Peers accept the node, because the garbage may have been as many records as they remember."""
    sequence = cluster.nodes[node].disk.log.sequence
    cluster.power_off(node)
    disk = cluster.disks[node]
    for name, page in disk.written_pages("log") + disk.written_pages("mark"):
        if (name, page) not in kept:
            disk.lose(name, page)
    cluster.engines[node] = engine or type(cluster.engines[node])(crashable=True)
    cluster.start(node)
    assert cluster.nodes[node].links.guard.own.began >= sequence


def outlive_leader(cluster, leader, lagging):
    """What the half has under `a` after its other two voters were alone for a while."""
    cluster.stop(leader)
    cluster.edit, cluster.cut = None, set()
    cluster.pass_s(2)
    cluster.start(leader)
    cluster.pass_s(2)
    return Client(cluster, lagging).ask("GET", "a")


@pytest.mark.slow
def test_a_repeated_split_does_not_let_a_node_vote_as_if_it_had_acknowledged_nothing():
    cluster = Cluster()
    leader = cluster.leader()
    ruined, lagging = cluster.followers()
    split(cluster)
    cluster.disconnect(leader, lagging)
    assert Client(cluster, leader).ask("SET", "a", "new") == OK
    ruin(cluster, ruined)
    cluster.edit = only_parent
    cluster.pass_ms(100)
    assert HALF in cluster.nodes[ruined].replicas
    assert outlive_leader(cluster, leader, lagging) == NEW


@pytest.mark.slow
@pytest.mark.only("paxos")
def test_with_write_all_a_repeated_split_neither_serves_old_data_nor_stops_writes():
    cluster = Cluster(quorum="all")
    split(cluster)
    client = Client(cluster, cluster.leader())
    assert client.ask("SET", "a", "new") == OK
    ruined = cluster.follower()
    ruin(cluster, ruined)
    cluster.pass_s(2)
    assert Client(cluster, ruined).ask("GET", "a") == NEW
    assert client.ask("SET", "a", "newer") == OK


@pytest.mark.slow
def test_a_split_that_is_repeated_on_an_older_engine_begins_a_damaged_replica():
    cluster = Cluster()
    ruined = cluster.follower()
    cluster.pass_ms(100)
    cluster.nodes[ruined].disk.compaction.want_flush()
    cluster.pass_ms(50)
    older = deepcopy(cluster.engines[ruined]).crash(0)
    split(cluster)
    assert Client(cluster, cluster.leader()).ask("SET", "a", "new") == OK
    ruin(cluster, ruined, older)
    assert cluster.nodes[ruined].replicas[0].state.applied_index
    cluster.edit = only_parent
    cluster.pass_ms(100)
    assert cluster.nodes[ruined].replicas[HALF].core.damaged


@pytest.mark.slow
def test_a_split_after_the_repair_of_such_a_node_needs_no_snapshot():
    cluster = Cluster()
    ruined = cluster.follower()
    ruin(cluster, ruined)
    cluster.pass_s(1)
    split(cluster)
    assert not cluster.nodes[ruined].replicas[HALF].core.damaged
    assert cluster.nodes[ruined].counters["snapshots_installed"] == 0


@pytest.mark.slow
def test_a_node_that_heals_and_restarts_before_it_repeats_a_split_loses_no_write():
    cluster = Cluster()
    leader = cluster.leader()
    ruined, lagging = cluster.followers()
    split(cluster)
    cluster.disconnect(leader, lagging)
    assert Client(cluster, leader).ask("SET", "a", "new") == OK
    ruin(cluster, ruined)
    cluster.edit, cluster.still = only_parent, {ruined}
    cluster.connect(leader, lagging)
    cluster.pass_ms(300)
    assert cluster.nodes[ruined].replicas[0].core.is_sound
    cluster.power_off(ruined)
    cluster.still = set()
    cluster.start(ruined)
    cluster.pass_ms(100)
    assert HALF in cluster.nodes[ruined].replicas
    assert outlive_leader(cluster, leader, lagging) == NEW


@pytest.mark.slow
@pytest.mark.parametrize("keeps_split", [False, True])
def test_an_older_engine_beside_a_log_that_has_lost_only_the_half_loses_no_write(keeps_split):
    cluster = Cluster()
    leader = cluster.leader()
    ruined, lagging = cluster.followers()
    disk, client = cluster.disks[ruined], Client(cluster, leader)
    assert client.ask("SET", "b", "x" * 5000) == OK
    cluster.pass_ms(100)
    cluster.nodes[ruined].disk.compaction.want_flush()
    cluster.pass_ms(50)
    older = deepcopy(cluster.engines[ruined]).crash(0)
    if keeps_split:
        cluster.still = {ruined}
        split(cluster)
        cluster.flush(ruined)  # The split waits for this flush, and the half for the next one.
        cluster.pass_ms(100)
        assert client.ask("SET", "b", "y" * 5000) == OK
        cluster.still = set()
    kept = set(disk.written_pages("log")[:-1])
    if keeps_split:
        cluster.pass_ms(500)
    else:
        split(cluster)
    cluster.disconnect(leader, lagging)
    assert client.ask("SET", "a", "new") == OK
    ruin(cluster, ruined, older, kept)
    assert not cluster.nodes[ruined].disk.log.remembered(HALF).must_reach
    assert cluster.nodes[ruined].replicas[0].core.last_index == 2 + keeps_split
    cluster.edit = only_parent
    cluster.connect(leader, lagging)
    cluster.pass_ms(1000)
    assert HALF in cluster.nodes[ruined].replicas
    assert outlive_leader(cluster, leader, lagging) == NEW
