"""The rule for zones holds between the steps of a job, too, or one zone would have a quorum."""

import pytest
from msgspec.structs import replace

from quoit.base.slots import META_SHARD
from quoit.cluster.changes import EndJob, Found, NotYet
from quoit.cluster.decide import begin_plan, begin_revert, decide, preview
from quoit.cluster.messages import Load, OperationRequest
from quoit.cluster.planning import cancel_job
from quoit.cluster.rules import change_cluster
from quoit.cluster.state import ClusterState, NodeRecord, Settings, holders
from quoit.placement.plan import plan
from quoit.placement.ring import NodeInfo
from quoit.placement.shard_map import ShardMap, ShardRange
from quoit.quorum.members import Members
from tests.unit.cluster.model import Model, Shard
from tests.unit.cluster.test_decide import after, look, seen_as


def grown(zones: str, *old: str) -> ClusterState:
    """Nodes in these zones. The first three have all shards, and the states in `old`."""
    nodes = [
        NodeRecord(id=number, name=f"n{number}", zone=zone, state="live")
        for number, zone in enumerate(zones, 1)
    ]
    placed = ShardMap.create(24, holders(ClusterState(nodes=tuple(nodes[:3]))), 3).shards
    nodes[: len(old)] = [
        replace(node, state=state) for node, state in zip(nodes, old, strict=False)
    ]
    return change_cluster(ClusterState(), Found(tuple(nodes), placed, Settings()), 0)


def check_steps(state: ClusterState, steps, zones: str) -> None:
    """Any step of a shard may be its first."""
    assert steps
    for step in steps:
        voters = {*state.shard(step.shard).replicas, step.add} - {step.remove}
        assert len({zones[node - 1] for node in voters}) == 3, step


@pytest.mark.parametrize("zones", ["abcabc", "abccba", "abcbde"])
@pytest.mark.parametrize(
    "old", [(), ("decommissioning",) * 3, ("dead", "decommissioning", "decommissioning")]
)
def test_no_step_gives_a_zone_two_replicas_of_a_shard(zones: str, old: tuple[str, ...]) -> None:
    state = grown(zones, *old)
    check_steps(state, preview(state, look(state)).steps, zones)


def test_no_step_of_a_revert_does_that() -> None:
    state = grown("abccba")
    state = after(after(state, begin_plan(state, look(state))), EndJob(1, "done"))
    check_steps(state, begin_revert(state, look(state)).change.job.steps, "abccba")


@pytest.mark.parametrize("zones", ["abcabc", "abcbca", "abccab"])
def test_a_replica_of_the_record_moves_within_its_zone(zones: str) -> None:
    state = grown(zones, *["decommissioning"] * 3)
    seen = seen_as(look(state), META_SHARD, members=Members((1, 2, 3)))
    (move,) = decide(state, seen).requests
    assert zones[move.node - 1] == zones[move.source - 1]


def moving_leader() -> tuple[Model, Shard, int]:
    """A job has begun to move the replica of a shard's leader. Returns that node, too."""
    model = Model(1, shards=24, zones=3)
    model.join()
    while True:
        model.step()
        for shard in model.shards.values():
            if shard.operation is not None and shard.id != META_SHARD:
                shard.leader = shard.operation.ask.source
                return model, shard, shard.leader


def hand_over(model: Model, shard: Shard) -> None:
    while shard.operation is not None:
        model.step()
    assert len(shard.members.voters) == 4


def test_a_move_of_a_leader_is_finished_before_the_next_job_begins() -> None:
    model, shard, source = moving_leader()
    model.join()
    hand_over(model, shard)
    while model.state.job(2) is None:
        model.step()
    assert source not in shard.members.voters


def test_a_move_of_a_leader_is_finished_although_its_job_was_cancelled() -> None:
    model, shard, source = moving_leader()
    model.cancel()
    hand_over(model, shard)
    model.run(10)
    assert source not in shard.members.voters
    model.set(shard, shard.members.with_learner(source).with_voter(source))
    model.run(10)
    assert source in shard.members.voters, "somebody has added it again"


@pytest.mark.parametrize("trouble", ["failure", "away", "decommissioned"])
def test_a_move_that_cannot_be_finished_does_not_hold_up_the_next_job(trouble: str) -> None:
    model, shard, source = moving_leader()
    model.cancel()
    hand_over(model, shard)
    if trouble == "failure":
        model.end(shard, "the remaining replicas would have no quorum")
    elif trouble == "away":
        model.kill(4)
    else:
        model.decommission(4)
    model.join()
    model.run(0.3)
    assert model.state.job(2) is not None
    assert OperationRequest("move", shard.id, 4, source, shard.index) not in model.asks


def test_a_move_is_finished_although_the_new_replica_passes_the_leadership_back() -> None:
    """It does so within a second if it drains, or if it is outside of `lead_zones`."""
    model, shard, source = moving_leader()
    model.cancel()
    hand_over(model, shard)
    for _ in range(300):
        if shard.leader != source:
            model.run(1)
            if source not in shard.members.voters:
                return
            shard.leader, shard.term, shard.operation = source, shard.term + 1, None
        model.step()
    pytest.fail("the leadership goes back and forth")


def test_a_move_is_finished_although_its_source_has_stopped() -> None:
    model, shard, source = moving_leader()
    if model.rebalancer.own == source:
        model.crash()
        model.step()
        model.report(source)
    model.cancel()
    hand_over(model, shard)
    model.kill(source)
    model.run(10)
    assert source not in shard.members.voters


@pytest.mark.parametrize("begin", [begin_plan, begin_revert])
def test_a_job_does_not_begin_while_a_move_that_it_lacks_is_under_way(begin) -> None:
    state = grown("abcabc")
    seen = look(state)
    state = after(state, begin_plan(state, seen))
    step = state.running().steps[0]
    state = after(state, cancel_job(state, seen, 1, "by request"))
    other = OperationRequest("move", step.shard, step.add, step.remove % 3 + 1)
    with pytest.raises(NotYet, match=f"operation on shard {step.shard} is still under way"):
        begin(state, seen_as(seen, step.shard, operation=other))
    begin(state, seen_as(seen, META_SHARD, operation=replace(other, shard=META_SHARD)))
    begin_plan(state, seen_as(seen, step.shard, operation=replace(other, source=step.remove)))


@pytest.mark.parametrize("away", [0, 2])
def test_a_job_first_removes_the_extra_voter_that_gives_a_zone_half_of_the_votes(away: int) -> None:
    state = grown("abcabc")
    seen = seen_as(look(state), 23, members=Members((1, 2, 3, 4)), leader=3)
    state = after(state, begin_plan(state, seen))
    first = decide(state, replace(seen, connected=seen.connected - {away})).requests[0]
    assert (first.kind == "remove-replica" and first.node in (1, 4)) == (not away)


def test_the_record_does_so_although_its_next_move_has_to_wait() -> None:
    state = grown("abcabc", *["decommissioning"] * 3)
    seen = look(state, connected=frozenset((1, 2, 3, 4)))
    (request,) = decide(state, seen_as(seen, META_SHARD, members=Members((1, 2, 3, 4)))).requests
    assert (request.kind, request.node) == ("remove-replica", 1)


@pytest.mark.parametrize("zones", ["abcabc", "abcbca", "abcbde"])
@pytest.mark.parametrize("away", [1, 2, 3])
def test_the_record_keeps_its_zones_when_an_absent_replica_moves_first(
    zones: str, away: int
) -> None:
    state = grown(zones, *["decommissioning"] * 3)
    seen = look(state, connected=frozenset(range(1, 7)) - {away})
    (move,) = decide(state, seen_as(seen, META_SHARD, members=Members((1, 2, 3)))).requests
    assert move.source == away
    assert len({zones[node - 1] for node in {1, 2, 3, move.node} - {away}}) == 3


@pytest.mark.parametrize("trouble", ["earlier steps", "other moves", "load", "hanging disk"])
def test_the_last_step_of_a_move_waits_only_for_a_replica_that_cannot_store(trouble: str) -> None:
    """The leader has handed over to its new replica, so their zone has two of four votes."""
    state = grown("abcabc")
    seen = look(state)
    state = after(state, begin_plan(state, seen))
    step = state.running().steps[-1]
    seen = seen_as(seen, step.shard, members=Members((1, 2, 3, step.add)), leader=step.add)
    if trouble == "other moves":
        for shard in ((step.shard + 1) % 24, (step.shard + 2) % 24):
            seen = seen_as(seen, shard, operation=OperationRequest("move", shard, 4, 1))
    sync_us = {"load": 400_000, "hanging disk": 11_000_000}.get(trouble, 0)
    requests = decide(state, replace(seen, loads={step.add: Load(sync_us)})).requests
    last = OperationRequest("remove-replica", step.shard, step.remove, 0, 7)
    assert (last in requests) == (trouble != "hanging disk")


@pytest.mark.parametrize("events", [("join",), ("cancel",), ("cancel", "join")], ids="-".join)
def test_a_move_of_an_outdated_job_is_finished_while_another_shard_is_copied(events) -> None:
    model = Model(1, shards=24, zones=3)
    model.join()
    model.join()
    moving = []
    while len(moving) < 2:
        model.step()
        moving = [one for one in model.shards.values() if one.operation and one.id != META_SHARD]
    shard, other = moving
    source = shard.leader = shard.operation.ask.source
    other.operation.due_us += 60_000_000
    for event in events:
        getattr(model, event)()
    hand_over(model, shard)
    model.run(10 if events == ("cancel",) else 2)
    assert other.operation is not None
    assert source not in shard.members.voters


@pytest.mark.parametrize("trouble", ["full", "away"])
def test_a_move_does_not_come_behind_one_of_its_shard_that_has_to_wait(trouble: str) -> None:
    """Nodes 1 and 2 leave. Node 5 receives less than node 4, so its turn would come earlier."""
    nodes = [NodeInfo(3, "n3", "c"), NodeInfo(4, "n4", "a"), NodeInfo(5, "n5", "b")]
    before = ShardMap.of((ShardRange(0, 0, 99, (1, 5, 3)), ShardRange(1, 100, 16383, (1, 2, 3))))
    steps = plan(before, nodes, 3, {}, (1, 2), zones={1: "a", 2: "b"}, **{trouble: {5}}).steps
    assert [(step.remove, step.add) for step in steps if step.shard == 1] == [(1, 4), (2, 5)]
