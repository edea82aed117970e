"""A node loses its mark and the record of its newest ballot, but keeps a later entry of that ballot."""

import pytest

from quoit.paxos import ballots
from quoit.storage import log_format as form
from quoit.storage.api import ShardUpdate
from tests.unit.node.harness import Client, Cluster

pytestmark = [pytest.mark.slow, pytest.mark.only("paxos")]

OK = b"+OK\r\n"


def core_of(cluster, node):
    return cluster.nodes[node].replicas[0].core


def test_a_write_all_voter_heals_although_nobody_else_has_heard_of_its_ballot():
    """It has elected itself while it was cut off, so the leader has no reason to leave its lower ballot."""
    cluster = Cluster(quorum="all")
    leader, (ruined, third) = cluster.leader(), cluster.followers()
    assert Client(cluster, leader).ask("SET", "k", "old") == OK
    cluster.pass_s(1)
    log, disk = cluster.nodes[ruined].disk.log, cluster.disks[ruined]
    name, promise_at = form.segment_name(log.segment), log._offset
    cluster.disconnect(ruined, leader)
    cluster.disconnect(ruined, third)
    while not core_of(cluster, ruined).is_leader:
        cluster.pass_ms(10)
    ballot = core_of(cluster, ruined).term
    assert ballot > core_of(cluster, leader).term

    cluster.power_off(ruined)
    disk.flip_at(name, promise_at + form.RECORD_HEAD)
    disk.remove("synced.mark")
    cluster.start(ruined)
    assert core_of(cluster, ruined).damaged
    assert core_of(cluster, ruined).must_term == ballot
    cluster.pass_s(3)

    assert not core_of(cluster, ruined).damaged
    assert Client(cluster, leader).ask("SET", "k", "new") == OK
    assert core_of(cluster, leader).last_index < 100


def test_it_heals_if_an_earlier_build_has_found_the_damage():
    """Such a build has recorded the ballot only as one that a leader must reach."""
    cluster = Cluster(quorum="all")
    leader, ruined = cluster.leader(), cluster.follower()
    assert Client(cluster, leader).ask("SET", "k", "old") == OK
    owed = (core_of(cluster, ruined).last_index + 1, ballots.ballot(20, ruined))
    cluster.nodes[ruined].disk.append(ShardUpdate(0, None, [], None, None, damaged=owed))
    cluster.run()

    cluster.power_off(ruined)
    cluster.start(ruined)
    assert core_of(cluster, ruined).damaged
    cluster.pass_s(3)

    assert not core_of(cluster, ruined).damaged
    assert Client(cluster, leader).ask("SET", "k", "new") == OK
    assert core_of(cluster, leader).last_index < 100
