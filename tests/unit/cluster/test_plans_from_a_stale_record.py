"""A plan for a shard without a report starts from the record, whose voters may be out of date."""

import pytest

from quoit.cluster.changes import SetState
from quoit.cluster.decide import begin_plan, decide
from quoit.cluster.state import DECOMMISSIONING, Step
from quoit.quorum.members import Members
from tests.known_limits import beyond
from tests.unit.cluster.test_decide import after, look, record, replace, seen_as


def recorded_on(state, *replicas):
    return replace(state, shards=(replace(state.shards[0], replicas=replicas),))


def with_voters(seen, voters):
    return seen_as(seen, 0, members=Members(voters), leader=voters[0])


def planned_without_report(state, seen):
    reports = {shard: report for shard, report in seen.shards.items() if shard}
    return after(state, begin_plan(state, replace(seen, shards=reports, silent=frozenset({0}))))


def at_rest(state, seen):
    """The record and the look after every decision about shard 0 has been carried out."""
    for _ in range(20):
        found = decide(state, seen)
        requests = [request for request in found.requests if request.shard == 0]
        if found.change is None and not requests:
            return state, seen
        if found.change is not None:
            state = after(state, found.change)
        for request in requests:
            gone = request.node if request.kind == "remove-replica" else request.source
            voters = (*seen.shards[0].members.voters, request.node)
            seen = with_voters(seen, tuple(node for node in voters if node != gone))
    pytest.fail("the decisions do not end")


@pytest.mark.parametrize(
    "applies", [True, beyond("no plan is due for a shard with too many voters", False)]
)
def test_a_replica_that_was_added_needlessly_is_removed_again(applies):
    state = recorded_on(record(shards=1, split=False), 1, 2)
    seen = look(state)
    state = planned_without_report(state, seen)
    (step,) = state.running().steps
    (unrecorded,) = {3, 4} - {step.add}

    state, seen = at_rest(state, with_voters(seen, (1, 2, unrecorded)))
    if applies:
        state, seen = at_rest(after(state, begin_plan(state, seen)), seen)
    assert len(seen.shards[0].members.voters) == 3


@pytest.mark.parametrize(
    "remedy",
    [
        "add a node",
        "lower the factor",
        beyond("with too few nodes, a job that overlooked a lost voter is not planned anew", ""),
    ],
)
def test_a_job_ends_although_its_plan_has_overlooked_a_lost_voter(remedy):
    state = recorded_on(record(shards=1, split=False, replication_factor=2), 2)
    *others, spare = state.nodes
    state = replace(state, nodes=tuple(others))
    seen = with_voters(look(state, connected=frozenset({1, 2})), (2, 3, 1))
    for node in (2, 3):
        state = after(state, SetState(node, DECOMMISSIONING))
    state = planned_without_report(state, seen)
    assert state.running().steps == (Step(0, 1, 2, 0),)

    state, seen = at_rest(state, seen)
    if remedy == "add a node":
        state = replace(state, nodes=(*state.nodes, spare))
        seen = replace(seen, connected=seen.connected | {spare.id})
    elif remedy == "lower the factor":
        state = replace(state, settings=replace(state.settings, replication_factor=1))
    state, seen = at_rest(state, seen)
    assert state.running() is None
    assert {2, 3}.isdisjoint(seen.shards[0].members.voters)
