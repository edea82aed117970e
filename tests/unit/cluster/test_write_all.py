"""With write-all, a new leader serves only when all voters answer. Until then, the old one has to stay."""

from contextlib import suppress

import pytest

from quoit.base.slots import META_SHARD
from quoit.cluster.membership import Request
from quoit.cluster.state import ClusterState
from tests.known_limits import beyond
from tests.unit.cluster.site import Refused, Site
from tests.unit.node.harness import Client, Cluster

ONE = b"$1\r\n1\r\n"


@pytest.mark.parametrize("fault", ["dies", "freezes"])
@pytest.mark.parametrize("reason", ["preferred", "lead_zones"])
def test_a_leader_keeps_its_shard_while_a_voter_is_away(reason, fault, monkeypatch):
    cluster = Cluster(consensus="paxos", quorum="all", give_back_after_us=30_000)
    heir = cluster.leader()
    leader, away = cluster.followers()
    cluster.nodes[heir].replicas[0].core.transfer(leader, cluster.clock.us)
    cluster.pass_ms(100)
    assert Client(cluster, leader).ask("SET", "a", "1") == b"+OK\r\n"
    cluster.slow = {link for one in (heir, leader) for link in ((one, away), (away, one))}
    Client(cluster, leader).ask("SET", "a", "2")
    if fault == "dies":
        cluster.stop(away)
    if reason == "lead_zones":
        monkeypatch.setattr(ClusterState, "in_lead_zones", frozenset([heir]))
    cluster.pass_s(4)
    assert Client(cluster, heir).ask("GET", "a") == b"$1\r\n1\r\n"
    cluster.release()
    if fault == "dies":
        cluster.start(away)
    cluster.pass_s(4)
    assert cluster.leader() == heir


@pytest.mark.slow
def test_only_a_node_without_a_replica_needs_the_leader_for_reads():
    cluster = Cluster(size=4, consensus="paxos", quorum="all")
    outsider = next(number for number, node in cluster.nodes.items() if not node.replicas)
    leader = stop_leader_after_a_write(cluster)
    assert read(cluster, outsider).startswith(b"-CLUSTERDOWN")
    assert {read(cluster, number) for number in cluster.nodes if number != outsider} == {ONE}
    cluster.start(leader)
    assert read(cluster, outsider) == ONE


def test_all_nodes_read_without_the_leader_if_each_has_a_replica():
    cluster = Cluster(size=4, consensus="paxos", quorum="all", replication_factor=4)
    stop_leader_after_a_write(cluster)
    assert {read(cluster, number) for number in cluster.nodes} == {ONE}


@pytest.mark.parametrize("fault", ["dies", "freezes"])
@pytest.mark.parametrize("kind", ["remove-replica", "leader"])
def test_no_operation_stops_the_reads_while_a_voter_is_away(kind, fault):
    cluster = Cluster(consensus="paxos", quorum="all")
    leader, (other, away) = cluster.leader(), cluster.followers()
    assert Client(cluster, leader).ask("SET", "a", "1") == b"+OK\r\n"
    cluster.pass_s(1)
    cluster.cut = {link for one in (leader, other) for link in ((one, away), (away, one))}
    if fault == "dies":
        cluster.stop(away)
    cluster.pass_s(4)
    membership = cluster.members[leader].membership
    if kind == "leader":
        Client(cluster, leader).ask("SET", "a", "2")
    membership.attempt(Request(kind=kind, shard=0, node=other if kind == "leader" else away))
    cluster.pass_s(1)
    if kind == "remove-replica":
        cluster.stop(leader)
    assert read(cluster, other) == ONE
    assert f"write-all needs every voter, but node {away}" in membership.operations[0].reason


def stop_leader_after_a_write(cluster):
    leader = cluster.leader()
    assert Client(cluster, leader).ask("SET", "a", "1") == b"+OK\r\n"
    cluster.pass_ms(200)
    cluster.stop(leader)
    cluster.pass_s(2)
    return leader


def read(cluster, number):
    client = Client(cluster, number)
    ticket = client.send("GET", "a")
    for _ in range(10):
        if ticket not in client.replies:
            cluster.pass_s(1)
    return client.replies[ticket]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("quorum", "gets_room"),
    [
        ("majority", False),
        ("all", True),
        beyond("with write-all, a change of members needs the full node, too", "all", False),
    ],
)
def test_a_node_that_leaves_out_entries_can_be_replaced(quorum, gets_room):
    """docs/explanation/storage-and-damage.md states this limit."""
    site = Site(shards=1, consensus="paxos", quorum=quorum, segment_bytes=1 << 18)
    site.settings(rebalance=False)
    site.join(4)
    cluster = site.cluster
    full = max(set(cluster.followers()) - {4})
    cluster.disks[full].full()
    site.wait(1)
    Client(cluster, cluster.leader()).ask("SET", "large", "v" * 600_000)
    site.insist("decommission", f"n{full}")
    site.wait(3)
    if gets_room:
        cluster.disks[full].full(False)
    site.until(lambda: full not in site.members_of(0), 30)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("quorum", "returns"),
    [
        ("majority", False),
        ("all", True),
        beyond("the record moves to the new node before any data do", "all", False),
    ],
)
def test_a_replacement_can_be_undone_if_the_new_node_dies_before_it_has_data(quorum, returns):
    """docs/how-to/change-a-cluster.md states this limit."""
    site = Site(shards=1, consensus="paxos", quorum=quorum)
    cluster = site.cluster
    site.settings(rebalance=False, rebalance_bytes_per_s=100_000)
    for number in range(8):
        Client(cluster, 1).ask("SET", f"large{number}", "v" * 500_000)
    site.join(4)
    site.insist("decommission", "n3")
    site.until(lambda: 3 not in site.members_of(META_SHARD), 10)
    cluster.power_off(4)
    site.wait(4)
    if returns:
        cluster.start(4)
        site.wait(2)
    assert Client(cluster, 1).ask("SET", "a", "1") == b"+OK\r\n"
    with suppress(Refused):
        site.command("recommission", "n3")
    assert site.state.node(3).state == "live"
