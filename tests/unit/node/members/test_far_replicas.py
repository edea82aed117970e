"""A replica at a far site always lacks the entries of one round trip. In a busy shard these are many."""

from collections import deque

import pytest

from quoit.cluster.membership import Request
from tests.unit.node.harness import Client, Cluster

STEP_MS = 10
ENTRIES_PER_STEP = 10


class BusyShard:
    """Nodes 1 to 3 keep a shard that gets a thousand entries a second. Frames from and to the node `far` take
    `one_way_ms`."""

    def __init__(self, far, one_way_ms):
        self.cluster = cluster = Cluster(4, founders=(1, 2, 3))
        self.leader = cluster.leader()
        self.far = far or cluster.follower()
        self.core = cluster.nodes[self.leader].replicas[0].core
        self.client = Client(cluster, self.leader)
        self.under_way = deque([] for _ in range(one_way_ms // STEP_MS))
        cluster.slow = {link for n in cluster.nodes for link in ((n, self.far), (self.far, n))}

    def step(self):
        cluster = self.cluster
        for source, target, payload in self.under_way.popleft():
            cluster.nodes[target].on_frame(source, payload)
        for _ in range(ENTRIES_PER_STEP):
            self.client.ask("INCR", "n")
        cluster.pass_ms(STEP_MS)
        self.under_way.append(cluster.waiting)
        cluster.waiting = []

    def pass_ms(self, milliseconds):
        for _ in range(milliseconds // STEP_MS):
            self.step()

    def operate(self, kind):
        """The state of an operation on the far node, at its end or after two seconds."""
        request = Request(kind=kind, shard=0, node=self.far)
        operation = self.cluster.members[self.leader].membership.begin(request)
        for _ in range(2_000 // STEP_MS):
            if operation.state == "running":
                self.step()
        return operation.state


@pytest.mark.slow
def test_a_far_learner_of_a_busy_shard_becomes_a_voter():
    assert BusyShard(far=4, one_way_ms=50).operate("add-replica") == "done"


@pytest.mark.slow
def test_a_far_voter_of_a_busy_shard_can_take_over():
    shard = BusyShard(far=None, one_way_ms=50)
    shard.pass_ms(200)
    assert shard.operate("leader") == "done"


@pytest.mark.slow
def test_a_far_voter_no_longer_keeps_up_when_its_disk_hangs():
    shard = BusyShard(far=None, one_way_ms=50)
    shard.pass_ms(300)
    assert shard.core.keeps_up(shard.far)
    shard.cluster.held = {shard.far}
    shard.pass_ms(300)
    assert not shard.core.keeps_up(shard.far)


@pytest.mark.slow
def test_a_voter_that_is_too_far_behind_to_take_over_in_time_does_not_keep_up():
    shard = BusyShard(far=None, one_way_ms=120)
    shard.pass_ms(100)
    for _ in range(60):
        shard.step()
        assert not shard.core.keeps_up(shard.far)


@pytest.mark.slow
def test_the_time_for_catching_up_is_not_taken_from_the_election_of_a_far_successor():
    shard = BusyShard(far=None, one_way_ms=70)
    shard.pass_ms(500)
    assert shard.core.keeps_up(shard.far)
    shard.core.transfer(shard.far, shard.cluster.clock.us)
    shard.pass_ms(600)
    assert 0 in shard.cluster.nodes[shard.far].serving
