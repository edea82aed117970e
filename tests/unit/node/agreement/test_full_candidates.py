"""Elections beside a voter that lags because its disk is full. With Paxos it gets promises, but has no room
for the entries in them."""

import pytest

from quoit.quorum.core import CANDIDATE, PRE_CANDIDATE
from tests.agreement.cluster import FixedTimeouts
from tests.unit.node.harness import Client, Cluster


def write_beside_full_disks(cluster, *full):
    for number in full:
        cluster.disks[number].full()
    cluster.pass_ms(50)
    client = Client(cluster, cluster.leader())
    for number in range(40):
        assert client.ask("SET", f"k{number}", "v" * 20_000) == b"+OK\r\n"


def test_a_full_voter_that_always_times_out_first_lets_the_others_elect_a_leader():
    """With Paxos it tends to be first, because the others stand still while they read what it lacks."""
    cluster = Cluster(5, replication_factor=5, segment_bytes=1 << 18)
    leader, full = cluster.leader(), cluster.follower()
    write_beside_full_disks(cluster, full)
    cluster.stop(leader)
    for number, node in cluster.nodes.items():
        core = node.replicas[0].core
        core.rng = FixedTimeouts(0 if number == full else 5 * number)
        core.reset_election(cluster.clock.us)
    cluster.pass_ms(1_500)
    assert any(node.serving for node in cluster.nodes.values())
    assert Client(cluster, cluster.leader()).ask("STRLEN", "k39") == b":20000\r\n"


@pytest.mark.only("paxos")
def test_a_full_voter_begins_no_ballot_although_it_had_asked_again_before_the_promises_came():
    """The others may need several time-outs to read what it lacks. They answer its question after that."""
    cluster = Cluster(5, replication_factor=5, segment_bytes=1 << 18)
    leader, full = cluster.leader(), cluster.follower()
    write_beside_full_disks(cluster, full)
    cluster.stop(leader)
    core = cluster.nodes[full].replicas[0].core

    def tick_only_there_until(role):
        for _ in range(200):
            cluster.clock.us += 10_000
            cluster.nodes[full].tick()
            cluster.step()
            if core.role == role:
                return
        raise AssertionError(f"it does not become a {role}")

    tick_only_there_until(CANDIDATE)
    ballot = core.term
    cluster.slow = {(number, full) for number in cluster.nodes}
    tick_only_there_until(PRE_CANDIDATE)
    cluster.run()
    cluster.release()
    cluster.run()
    assert core.term == ballot
    cluster.pass_ms(1_000)
    assert Client(cluster, cluster.leader()).ask("STRLEN", "k39") == b":20000\r\n"
