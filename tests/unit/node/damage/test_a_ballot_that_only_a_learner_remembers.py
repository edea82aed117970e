"""A write-all leader is cut off together with a learner, elects itself again, and then loses its log.
No voter knows its later ballots, so it uses them a second time."""

import pytest

from tests.unit.node.agreement.test_old_reads import reader
from tests.unit.node.damage.test_forgotten_halves import OK, ruin
from tests.unit.node.harness import Client, Cluster

pytestmark = [pytest.mark.slow, pytest.mark.only("paxos")]


def leading_core(cluster):
    return cluster.nodes[cluster.leader()].replicas[0].core


@pytest.mark.parametrize("role", ["learner", "being promoted", "observer"])
def test_a_replica_without_a_vote_gets_all_writes_of_a_ballot_that_is_used_again(role):
    cluster = Cluster(4, quorum="all")
    ruined, core = cluster.leader(), leading_core(cluster)
    first = core.members
    (guest,) = (node for node in cluster.nodes if node not in first.voters)
    members = first.with_observers((guest,)) if role == "observer" else first.with_learner(guest)
    core.change(members, cluster.clock.us)
    cluster.pass_s(1)

    for node in first.voters:
        if node != ruined:
            cluster.disconnect(ruined, node)
            cluster.disconnect(guest, node)
    for number in range(3):
        assert Client(cluster, ruined).ask("SET", f"open{number}", "x") is None
    if role == "being promoted":
        core.change(members.with_voter(guest), cluster.clock.us)
    cluster.pass_s(3)
    ruin(cluster, ruined)
    cluster.disconnect(ruined, guest)
    cluster.pass_s(2)

    leading_core(cluster).transfer(ruined, cluster.clock.us)
    cluster.pass_ms(100)
    assert leading_core(cluster).term == core.term
    keys = [f"acknowledged{number}" for number in range(10)]
    for key in keys:
        assert Client(cluster, ruined).ask("SET", key, "x") == OK
    cluster.move_leader()
    for node in first.voters:
        cluster.connect(guest, node)
    cluster.pass_s(1)

    if role != "observer":
        leading_core(cluster).change(members.with_voter(guest), cluster.clock.us)
    cluster.pass_s(1)
    client = reader(cluster, guest) if role == "observer" else Client(cluster, guest)
    assert [client.ask("GET", key) for key in keys] == [b"$1\r\nx\r\n"] * len(keys)
    assert client.ask("GET", "open1") == b"$-1\r\n"
