"""A new write-all leader sends an observer only chosen entries while a voter is away."""

import pytest

from tests.unit.node.harness import Client, Cluster

pytestmark = [pytest.mark.slow, pytest.mark.only("paxos")]


def test_an_observer_gets_chosen_entries_again_that_a_broken_connection_has_lost():
    cluster = Cluster(4, quorum="all")
    first = cluster.leader()
    core = cluster.nodes[first].replicas[0].core
    voters = core.members.voters
    others = [node for node in voters if node != first]
    (guest,) = (node for node in cluster.nodes if node not in voters)
    core.change(core.members.with_observers((guest,)), cluster.clock.us)
    cluster.pass_s(1)
    for node in voters:
        cluster.disconnect(guest, node)
    for number in range(5):
        assert Client(cluster, first).ask("SET", f"k{number}", "x" * 400_000) == b"+OK\r\n"
    cluster.pass_s(1)
    cluster.power_off(first)
    cluster.pass_s(2)

    observer = cluster.nodes[guest].replicas[0].core
    had = observer.last_index
    (leader,) = (node for node in others if cluster.nodes[node].replicas[0].core.is_leader)
    cluster.edit = lambda _, to, frame: None if to == guest and observer.last_index > had else frame
    cluster.connect(guest, leader)
    cluster.pass_ms(200)
    assert had < observer.last_index < core.commit_index
    cluster.disconnect(guest, leader)
    cluster.edit = None
    cluster.connect(guest, leader)
    cluster.pass_s(5)

    assert observer.commit_index == core.commit_index
