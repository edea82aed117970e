"""A new cluster begins only when all of its founders have met."""

import asyncio
import json
import random
from types import SimpleNamespace

import pytest

from quoit.base.slots import META_SHARD
from quoit.gateways.admin.nodes import NodeRoutes
from quoit.node.services.peers import Peers
from quoit.sim.disk import SimDisk
from quoit.storage.memory import MemoryEngine
from tests.unit.node.harness import Client, Cluster


def wipe(cluster, number):
    """The node's disk is lost."""
    cluster.disks[number] = SimDisk(random.Random(number))
    cluster.engines[number] = MemoryEngine(crashable=True)


def test_two_nodes_that_lost_their_disks_do_not_begin_an_empty_store():
    cluster = Cluster(3)
    assert Client(cluster, 1).ask("SET", "k", "v") == b"+OK\r\n"
    for number in (1, 2, 3):
        cluster.stop(number)
    for number in (1, 2):
        wipe(cluster, number)
        cluster.start(number)
    cluster.pass_ms(5000)
    assert not any(node.serving for node in cluster.nodes.values())
    assert cluster.members[1].status().missing_founders == ["n3"]
    assert Client(cluster, 1).ask("SET", "k", "new") is None


def test_a_restart_does_not_let_them_begin_either():
    cluster = Cluster(3)
    for number in (1, 2, 3):
        cluster.stop(number)
    for _ in range(2):
        for number in (1, 2):
            if number in cluster.nodes:
                cluster.stop(number)
            else:
                wipe(cluster, number)
            cluster.start(number)
        cluster.pass_ms(2000)
        assert not any(node.serving for node in cluster.nodes.values())
    assert cluster.members[1].status().missing_founders == ["n3"]


def test_a_founder_without_a_replica_waits_for_nobody():
    cluster = Cluster(4)
    without = next(number for number, node in cluster.nodes.items() if not node.replicas)
    gone = next(number for number in cluster.nodes if number not in (without, cluster.leader()))
    for number in (without, gone):
        cluster.stop(number)
    cluster.start(without)
    assert cluster.members[without].status().missing_founders == []


def test_a_new_cluster_begins_as_soon_as_the_last_founder_is_there():
    cluster = Cluster(3)
    for number in (1, 2, 3):
        cluster.stop(number)
        wipe(cluster, number)
    for number in (1, 2):
        cluster.start(number)
    cluster.pass_ms(2000)
    assert not any(node.serving for node in cluster.nodes.values())
    cluster.start(3)
    cluster.pass_ms(100)
    cluster.settle()
    assert all(not member.status().missing_founders for member in cluster.members.values())


@pytest.mark.slow
def test_the_first_record_waits_a_while_for_the_names_of_the_founders(monkeypatch):
    cluster = Cluster(3, meta_shard=True)
    for number in (1, 2, 3):
        cluster.stop(number)
        wipe(cluster, number)
    monkeypatch.setattr(Peers, "received", lambda *message: None)
    for number in (1, 2, 3):
        cluster.start(number)
    cluster.pass_ms(2000)
    assert any(META_SHARD in member.shards.serving for member in cluster.members.values())
    assert not any(member.cluster.state.nodes for member in cluster.members.values())
    cluster.pass_ms(3000)
    assert all(member.cluster.state.nodes for member in cluster.members.values())


def test_once_it_has_begun_a_majority_is_enough():
    cluster = Cluster(3)
    for number in (1, 2, 3):
        cluster.stop(number)
    for number in (2, 3):
        cluster.start(number)
    cluster.settle()
    assert Client(cluster, 2).ask("SET", "k", "v") == b"+OK\r\n"


def test_a_founder_that_others_had_to_leave_behind_follows_them():
    cluster = Cluster(3)
    cluster.stop(3)
    wipe(cluster, 3)
    cluster.disconnect(1, 2)
    cluster.start(3)
    cluster.disconnect(1, 3)
    cluster.connect(1, 2)
    cluster.pass_ms(1000)
    assert cluster.members[3].status().missing_founders == []


def test_a_founder_that_shares_no_shard_with_a_leader_waits_although_the_cluster_has_begun():
    """run-a-cluster.md states this limit."""
    cluster = Cluster(3, shards=3, meta_shard=True, replication_factor=1)
    for number in (1, 2, 3):
        cluster.stop(number)
        wipe(cluster, number)
    for number in (1, 2):
        cluster.start(number)
    cluster.stop(2)
    cluster.start(3)
    cluster.pass_s(4)
    assert cluster.nodes[1].serving
    assert cluster.members[3].cluster.state.nodes
    assert not cluster.nodes[3].serving
    assert cluster.members[3].status().missing_founders == ["n2"]
    cluster.start(2)
    cluster.settle()


def test_the_admin_port_shows_default_settings_until_the_cluster_has_begun():
    """run-a-cluster.md states this limit."""
    cluster = Cluster(2, meta_shard=True, replication_factor=2)
    for number in (1, 2):
        cluster.stop(number)
        wipe(cluster, number)
    cluster.start(1)
    routes = NodeRoutes(SimpleNamespace(member=cluster.members[1]), trust=object())

    def factor():
        return json.loads(asyncio.run(routes.settings(None)).body)["replication_factor"]

    assert factor() == 3
    cluster.start(2)
    cluster.pass_s(2)
    assert factor() == 2
