"""A replica that begins while its term is being written answers in that term only when it is durable."""

import pytest

from quoit.paxos.messages import BeatReply
from quoit.raft.messages import HeartbeatReply
from tests.unit.node.harness import Cluster


def _add_learner(cluster, node):
    core = cluster.nodes[cluster.leader()].replicas[0].core
    core.change(core.members.with_learner(node), cluster.clock.us)


def _outsider(cluster):
    return next(number for number, node in cluster.nodes.items() if 0 not in node.replicas)


def _check_that_it_answers_only_after_its_write(cluster, node):
    """Make the node, whose log write is held, a learner."""
    terms = []

    def look(source, target, frame):
        if source == node:
            replies = [one for _, one in frame.core if isinstance(one, BeatReply | HeartbeatReply)]
            terms.extend(reply.term for reply in replies if reply.term)
        return frame

    cluster.edit = look
    _add_learner(cluster, node)
    cluster.pass_ms(600)
    core = cluster.nodes[node].replicas[0].core
    assert core.leader == cluster.leader()
    assert not terms
    cluster.held.clear()
    cluster.pass_s(2)
    assert core.term in terms
    assert not (core.damaged or core.incomplete)


@pytest.mark.only("paxos")
def test_a_write_all_learner_answers_in_the_announced_ballot_only_when_that_is_durable():
    cluster = Cluster(3, replication_factor=2, quorum="all")
    node = _outsider(cluster)
    cluster.held.add(node)
    _check_that_it_answers_only_after_its_write(cluster, node)


def test_a_replica_waits_for_the_term_that_its_predecessor_was_writing():
    cluster = Cluster(3, replication_factor=2)
    node = _outsider(cluster)
    _add_learner(cluster, node)
    cluster.pass_s(2)
    cluster.held.add(node)
    core = cluster.nodes[cluster.move_leader()].replicas[0].core
    core.change(core.members.without(node), cluster.clock.us)
    cluster.pass_s(2)
    assert 0 not in cluster.nodes[node].replicas
    _check_that_it_answers_only_after_its_write(cluster, node)
