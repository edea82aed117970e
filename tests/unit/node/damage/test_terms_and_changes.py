"""A node loses its log and its mark, and with them a change of the voters that it has to ask for terms."""

import pytest

from tests.known_limits import beyond
from tests.unit.node.damage.test_forgotten_halves import NEW, OK, ruin
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.members.test_membership import begin, finish

pytestmark = pytest.mark.slow


def core(cluster, node):
    return cluster.nodes[node].replicas[0].core


def separate(cluster, these, those):
    for one in these:
        for other in those:
            cluster.disconnect(one, other)


def flush_engine(cluster, node):
    engine = cluster.engines[node]
    engine.end_flush(engine.begin_flush())


def replace_leader(cluster, old, node):
    core(cluster, old).patient_us = cluster.clock.us + 500_000  # as with a longer time-out
    core(cluster, node).leave_beat()
    core(cluster, node).election_us = cluster.clock.us + 310_000
    cluster.nodes[node].replicas[0].wake()
    while not cluster.nodes[node].serving:
        cluster.pass_ms(10)
    assert Client(cluster, node).ask("SET", "a", "new") == OK


def check_that_it_cannot_heal(cluster, old, ruined, away):
    """Ruin a node that then reaches the replaced leader `old`, but none of the nodes `away`."""
    ruin(cluster, ruined, cluster.engines[ruined].crash(0))
    term = core(cluster, old).term
    core(cluster, ruined).must_term = term  # as if its older records had survived
    separate(cluster, [ruined], away)
    cluster.pass_ms(200)
    assert core(cluster, ruined).leader == old
    assert Client(cluster, old).ask("SET", "b", "1") != OK
    for one, other in sorted(cluster.cut):
        cluster.connect(one, other)
    cluster.pass_s(2)
    assert not core(cluster, ruined).damaged
    assert Client(cluster, ruined).ask("GET", "a") == NEW


@pytest.mark.parametrize("is_flushed", [False, True])
def test_it_asks_the_voters_that_were_added_since_its_engine_was_flushed(is_flushed):
    cluster = Cluster(5)
    old = cluster.leader()
    beside, ruined = [node for node in core(cluster, old).members.voters if node != old]
    added = [node for node in cluster.nodes if node not in (old, beside, ruined)]
    assert Client(cluster, old).ask("SET", "a", "old") == OK
    flush_engine(cluster, ruined)
    for node in added:
        finish(cluster, begin(cluster, "add-replica", node))
    assert Client(cluster, old).ask("SET", "a", "old") == OK
    if is_flushed:
        flush_engine(cluster, ruined)
    separate(cluster, [old, beside], [ruined, *added])
    replace_leader(cluster, old, added[0])
    check_that_it_cannot_heal(cluster, old, ruined, added)


@pytest.mark.only("raft")
def test_a_replaced_leader_does_not_heal_it_while_the_removal_of_a_voter_is_open():
    cluster = Cluster(4, replication_factor=4)
    old, (leaving, ruined, new) = cluster.leader(), cluster.followers()
    assert Client(cluster, old).ask("SET", "a", "old") == OK
    cluster.pass_ms(60)
    flush_engine(cluster, ruined)
    cluster.slow = {(ruined, old), (new, old)}
    core(cluster, old).change(core(cluster, old).members.without(leaving), cluster.clock.us)
    cluster.run()
    separate(cluster, [old, leaving], [ruined, new])
    cluster.release()
    replace_leader(cluster, old, new)
    check_that_it_cannot_heal(cluster, old, ruined, [new])


@pytest.mark.only("raft")
def test_a_replaced_leader_does_not_heal_it_while_the_promotion_of_a_third_voter_is_open():
    cluster = Cluster(replication_factor=2)
    old = cluster.leader()
    ruined, new = sorted(cluster.followers(), key=lambda node: not cluster.nodes[node].replicas)
    assert Client(cluster, old).ask("SET", "a", "old") == OK
    core(cluster, old).change(core(cluster, old).members.with_learner(new), cluster.clock.us)
    cluster.pass_ms(500)
    assert core(cluster, old).keeps_up(new)
    flush_engine(cluster, ruined)
    cluster.slow = {(ruined, old), (new, old)}
    core(cluster, old).change(core(cluster, old).members.with_voter(new), cluster.clock.us)
    cluster.run()
    separate(cluster, [old], [ruined, new])
    cluster.release()
    replace_leader(cluster, old, new)
    check_that_it_cannot_heal(cluster, old, ruined, [new])


@pytest.mark.parametrize("is_flushed", [False, True])
def test_a_replaced_leader_does_not_heal_it_by_proposing_to_remove_its_successor(is_flushed):
    cluster = Cluster()
    old, (ruined, new) = cluster.leader(), cluster.followers()
    assert Client(cluster, old).ask("SET", "a", "old") == OK
    cluster.pass_ms(60)
    if is_flushed:
        flush_engine(cluster, ruined)
    separate(cluster, [old], [ruined, new])
    core(cluster, old).change(core(cluster, old).members.without(new), cluster.clock.us)
    replace_leader(cluster, old, new)
    check_that_it_cannot_heal(cluster, old, ruined, [new])


@pytest.mark.only("raft")
@pytest.mark.parametrize(
    "arrives", [False, beyond("a late acknowledgement hides an election", True)]
)
def test_a_leader_of_five_does_not_heal_it_while_a_candidate_counts_its_vote(arrives):
    cluster = Cluster(5, replication_factor=5)
    old, (beside, candidate, ruined, last) = cluster.leader(), cluster.followers()
    assert Client(cluster, old).ask("SET", "a", "old") == OK
    separate(cluster, [old, beside], [ruined])
    separate(cluster, [old], [last])
    separate(cluster, [beside], [candidate])
    cluster.slow = {(candidate, old)}
    Client(cluster, old).ask("SET", "b", "1")
    late = list(cluster.waiting)
    cluster.disconnect(old, candidate)

    core(cluster, old).patient_us = cluster.clock.us + 2_000_000
    for node in (ruined, last):
        core(cluster, node).leave_beat()
        core(cluster, node).election_us = cluster.clock.us + 2_000_000
    cluster.pass_ms(250)
    core(cluster, candidate).leave_beat()
    cluster.clock.us += 70_000
    core(cluster, candidate).election_us = cluster.clock.us
    cluster.nodes[candidate].replicas[0].wake()
    cluster.nodes[candidate].tick()
    for _ in range(2):  # The pre-vote and its replies.
        cluster.step()
    cluster.slow = {(candidate, last)}
    cluster.run()
    assert core(cluster, ruined).vote == candidate

    ruin(cluster, ruined, cluster.engines[ruined].crash(0))
    cluster.disconnect(candidate, ruined)
    cluster.pass_ms(100)
    for _, _, payload in late if arrives else ():
        cluster.nodes[old].on_frame(candidate, payload)
    cluster.pass_ms(100)
    is_acknowledged = Client(cluster, old).ask("SET", "a", "new") == OK

    cluster.stop(old)
    cluster.release()
    cluster.connect(beside, candidate)
    cluster.pass_s(2)
    assert Client(cluster, last).ask("GET", "a") == NEW or not is_acknowledged
