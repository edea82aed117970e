"""A job gives up an unreachable voter only if the shard keeps enough others, whatever its plan assumed."""

import pytest

from quoit.cluster.changes import BeginJob, SetState
from quoit.cluster.decide import cancel_job, decide
from quoit.cluster.observed import fingerprint
from quoit.cluster.state import DECOMMISSIONING, Job, Step
from quoit.quorum.members import Members
from tests.known_limits import beyond
from tests.unit.cluster.site import Site
from tests.unit.cluster.test_decide import after, look, record, replace, seen_as
from tests.unit.node.harness import Client


def without_node_3(state, voters):
    seen = look(state)
    return seen_as(
        replace(seen, connected=seen.connected - {3}), 0, members=Members(voters), leader=1
    )


def with_job(state, *steps):
    job = Job(id=0, kind="rebalance", steps=steps)
    return after(state, BeginJob(job, state.shards, fingerprint(state)))


def requests(state, seen):
    return [
        (one.kind, one.node, one.source) for one in decide(state, seen).requests if not one.shard
    ]


def test_a_lost_voter_is_replaced_although_a_cancelled_job_has_recorded_four_voters():
    state = with_job(record(shards=1, rebalance=False, split=False), Step(0, 4, 2, 100))
    state = after(
        state, cancel_job(state, seen_as(look(state), 0, members=Members((1, 2, 3, 4))), 1, "")
    )
    assert len(state.shard(0).replicas) == 4

    # The move ends. Then node 3 is lost, and a new leader of the record has no report about the shard.
    state = after(state, SetState(3, DECOMMISSIONING), 2000)
    seen = without_node_3(state, (1, 3, 4))
    reports = {shard: report for shard, report in seen.shards.items() if shard}
    state = after(state, decide(state, replace(seen, shards=reports, silent=frozenset({0}))).change)
    assert state.running().steps == (Step(0, 0, 3, 0),)

    assert not requests(state, seen)
    for _ in ("cancel", "plan anew"):
        state = after(state, decide(state, seen).change)
    assert requests(state, seen) == [("move", 2, 3)]


def test_a_lost_voter_too_many_is_removed():
    state = with_job(record(shards=1), Step(0, 0, 3, 0))
    assert requests(state, without_node_3(state, (1, 2, 3, 4))) == [("remove-replica", 3, 0)]


def test_a_lost_voter_waits_for_a_later_step_that_brings_the_missing_replica():
    state = with_job(record(shards=1), Step(0, 2, 3, 100), Step(0, 4, 0, 100))
    seen = without_node_3(state, (1, 2, 3))
    assert decide(state, seen).change is None
    assert requests(state, seen) == [("add-replica", 4, 0)]


@pytest.mark.slow
@pytest.mark.parametrize(
    "is_interrupted", [False, beyond("the lost voter stays until the full node has a copy", True)]
)
def test_a_shard_survives_another_failure_once_its_lost_voter_has_a_replacement(is_interrupted):
    site = Site(5, shards=1, segment_bytes=1 << 18)
    cluster = site.cluster
    site.settings(rebalance=False, split=False)
    site.join(4)
    site.join(5)
    site.wait(3)
    cluster.disks[5].full()
    site.wait(2)
    site.settings(replication_factor=4)
    site.wait(3)
    cluster.stop(3)
    site.wait(4)
    site.insist("decommission", "n3")
    site.until(lambda: 4 in cluster.nodes[cluster.leader(0)].replicas[0].core.members.voters, 20)
    if is_interrupted:
        leader = cluster.leader(0)
        cluster.stop(leader)
        cluster.start(leader)
    site.wait(10)
    cluster.stop(4)
    site.wait(4)
    client = Client(cluster, 1)
    ticket = client.send("SET", "a", "1")
    site.wait(3)
    assert client.replies.get(ticket) == b"+OK\r\n"
