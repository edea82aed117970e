"""Single decisions, and the plans and views made from the same looks."""

import msgspec
import pytest

from quoit.base.slots import META_SHARD
from quoit.cluster.changes import (
    BeginJob,
    BeginSplit,
    EndJob,
    Found,
    Guarded,
    Join,
    NodeSeen,
    PlaceShards,
    Progress,
    Refused,
    SetNode,
    SetSettings,
    SetState,
)
from quoit.cluster.decide import (
    begin_plan,
    begin_revert,
    cancel_job,
    decide,
    preferred_leader,
    preview,
    undecided,
)
from quoit.cluster.jobs import job_view
from quoit.cluster.messages import KEEPING_UP, Load, OperationRequest, ShardReport
from quoit.cluster.observed import Observed, fingerprint
from quoit.cluster.rules import change_cluster
from quoit.cluster.state import ClusterState, NodeRecord, Settings, Step
from quoit.placement.ring import NodeInfo
from quoit.placement.shard_map import ShardMap
from quoit.quorum.members import Members

replace = msgspec.structs.replace


def record(nodes=4, shards=4, on=3, **settings):
    """`nodes` live ones, the shards on the first `on` of them."""
    infos = [NodeInfo(one, f"n{one}") for one in range(1, on + 1)]
    placed = ShardMap.create(shards, infos, min(3, on)).shards
    records = tuple(
        NodeRecord(id=one, name=f"n{one}", zone="z", state="live") for one in range(1, nodes + 1)
    )
    return change_cluster(ClusterState(), Found(records, placed, Settings(**settings)), 0)


def look(state, **more):
    """Everybody is there, and the shards are where the record says."""
    shards = {
        one.id: ShardReport(Members(one.replicas), 7, one.replicas[0], bytes=100)
        for one in state.shards
    }
    voters = tuple(node.id for node in state.nodes if node.state == "live")[:3]
    shards[META_SHARD] = ShardReport(Members(voters), 1, voters[0])
    there = frozenset(node.id for node in state.nodes)
    return replace(
        Observed(complete=True, shards=shards, connected=there, quiet_us=60_000_000), **more
    )


def seen_as(seen, shard, **more):
    return replace(seen, shards={**seen.shards, shard: replace(seen.shards[shard], **more)})


def after(state, change, now_ms=1000):
    return change_cluster(state, change, now_ms)


def begun(state=None):
    """A record with a job under way, and the look at it."""
    state = state or record()
    seen = look(state)
    return after(state, begin_plan(state, seen)), seen


def test_without_a_record_or_a_complete_look_nothing_is_done():
    assert decide(ClusterState(), Observed(complete=True)).change is None
    found = decide(record(), replace(look(record()), complete=False))
    assert found.change is None and not found.requests and found.why


def test_a_plan_is_made_once_for_the_same_nodes():
    state = record()
    found = decide(state, look(state))
    assert isinstance(found.change, Guarded) and isinstance(found.change.change, BeginJob)
    after_all = after(state, found.change)
    assert after_all.placed_for == fingerprint(after_all) == fingerprint(state)
    ended = after(after_all, EndJob(1, "cancelled", "", state.shards))
    assert decide(ended, look(ended)).change is None


def test_a_lost_replica_is_replaced_before_shards_split_for_new_nodes():
    """Whoever removes a dead node and adds two others has only two copies of everything."""
    state = record(nodes=5, shards=1)
    assert isinstance(decide(state, look(state)).change.change, BeginSplit)
    gone = replace(state.nodes[2], state="removed")
    state = replace(state, nodes=(*state.nodes[:2], gone, *state.nodes[3:]))
    assert isinstance(decide(state, look(state)).change.change, BeginJob)


def test_no_job_for_nothing_only_the_record_of_what_was_planned_for():
    state = record(nodes=3)
    change = decide(state, look(state)).change
    assert change == Guarded(state.version, PlaceShards(state.shards, fingerprint(state)))
    assert not after(state, change).jobs


def test_nothing_is_begun_when_it_is_switched_off_but_what_was_asked_for():
    state = record(rebalance=False)
    assert decide(state, look(state)).change is None
    state = after(state, SetState(1, "decommissioning"))
    change = decide(state, look(state)).change
    assert change.change.job.kind == "decommission"


def test_no_plan_while_something_is_under_way_by_hand():
    state = record()
    seen = seen_as(look(state), 0, operation=OperationRequest("move", 0, 4, 1))
    found = decide(state, seen)
    assert found.change is None and found.why == ["an operation on shard 0 is under way"]


def test_a_step_is_asked_for_as_far_as_it_is_not_done():
    state, seen = begun()
    job = state.running()
    step = job.steps[0]
    (ask, *_) = decide(state, seen).requests
    assert ask == OperationRequest("move", step.shard, step.add, step.remove, 7)
    voters = state_before(state, step.shard)
    half = seen_as(seen, step.shard, members=Members((*voters, step.add)), index=9)
    (ask, *_) = decide(state, half).requests
    assert ask == OperationRequest("remove-replica", step.shard, step.remove, 0, 9)
    rest = tuple(one for one in voters if one != step.remove)
    whole = seen_as(seen, step.shard, members=Members((*rest, step.add)), index=10)
    change = decide(state, whole).change
    assert isinstance(change.change, Progress) and change.change.done == (step,)


def state_before(state, shard):
    return next(one for one in state.running().before if one.id == shard).replicas


@pytest.mark.parametrize(
    ("more", "why"),
    [
        ({"backing_off": {0: "bad luck", 1: "bad luck", 2: "bad luck", 3: "bad luck"}}, "bad luck"),
        ({"silent": frozenset(range(4))}, "has no leader"),
        ({"connected": frozenset({1, 2, 3})}, "node 4 is not connected"),
        ({"loads": {4: Load(250_000, 0)}}, "paused: node 4's log syncs take 250 ms"),
        ({"loads": {4: Load(0, 250_000)}}, "paused: node 4's turns take 250 ms"),
        ({"loads": {4: Load(is_full=True)}}, "node 4's disk is full"),
    ],
)
def test_what_holds_up_a_step_is_said(more, why):
    state, seen = begun()
    found = decide(state, replace(seen, **more))
    assert not found.requests
    assert any(why in line for line in found.why), found.why


def test_a_slow_node_can_be_decommissioned():
    """Perhaps that is why it has to go."""
    state = after(record(), SetState(1, "decommissioning"))
    leaders = {one.id: one.replicas[1] for one in state.shards if one.replicas[0] == 1}
    seen = replace(look(state), loads={1: Load(900_000, 0)})
    for shard, leader in leaders.items():
        seen = seen_as(seen, shard, leader=leader)
    state = after(state, begin_plan(state, seen))
    assert {ask.source for ask in decide(state, seen).requests} == {1}


def test_what_runs_already_is_not_asked_for_again_and_counts():
    state, seen = begun(record(rebalance_moves=1))
    (ask,) = decide(state, seen).requests
    for more in (
        replace(seen, asked={ask.shard: ask}),
        seen_as(seen, ask.shard, operation=ask),
    ):
        found = decide(state, more)
        assert not found.requests and "rebalance_moves" in found.why[0]


def test_a_superseded_job_waits_for_what_is_under_way_and_ends():
    state, seen = begun()
    (ask, *_) = decide(state, seen).requests
    state = after(state, SetNode(4, weight=2.0))
    found = decide(state, replace(seen, asked={ask.shard: ask}))
    assert found.change is None and not found.requests
    change = decide(state, seen).change
    assert isinstance(change.change, EndJob) and change.change.state == "cancelled"
    state = after(state, change)
    assert isinstance(decide(state, look(state)).change.change, BeginJob)


def test_members_changed_by_hand_are_taken_over_after_a_while():
    state = replace(record(), placed_for=fingerprint(record()))
    seen = seen_as(look(state), 0, members=Members((1, 2, 4)))
    assert decide(state, replace(seen, quiet_us=4_000_000)).change is None
    change = decide(state, seen).change
    assert set(after(state, change).shards[0].replicas) == {1, 2, 4}


def test_a_shard_that_has_lost_a_replica_gets_it_back():
    state = record(nodes=3)
    state = after(state, decide(state, look(state)).change)
    first = state.shards[0].replicas
    seen = seen_as(look(state), 0, members=Members(first[:2]))
    assert decide(state, replace(seen, quiet_us=4_000_000)).change is None
    (step,) = decide(state, seen).change.change.job.steps
    assert (step.shard, step.add, step.remove) == (0, first[2], 0)
    by_hand = after(state, SetSettings(Settings(rebalance=False)))
    kept = after(by_hand, decide(by_hand, seen).change)
    assert kept.shards[0].replicas == first[:2]
    # The record has adopted that, but now the cluster shall take care again.
    again = after(kept, SetSettings(Settings()))
    assert decide(again, seen).change.change.job.steps == (step,)


def test_a_replica_that_must_stay_until_another_is_added_does_not_block_that():
    state = record(nodes=4, on=2, shards=1)
    job = after(state, begin_plan(state, look(state))).running()
    steps = (Step(0, 3, 1, 0), Step(0, 4, 0, 0))
    wanted = (replace(state.shards[0], replicas=(2, 3, 4)),)
    state = after(state, BeginJob(replace(job, steps=steps, total=2), wanted, fingerprint(state)))
    # The last leader added the replica of node 3, and did not get to removing that of node 1.
    seen = seen_as(look(state), 0, members=Members((1, 2, 3)), leader=2)
    asked = [(one.kind, one.node) for one in decide(state, seen).requests if one.shard == 0]
    assert asked == [("add-replica", 4)]


def test_a_job_ends_if_the_replica_that_should_go_has_to_stay():
    state = record(nodes=5, on=2, shards=1)
    job = after(state, begin_plan(state, look(state))).running()
    wanted = (replace(state.shards[0], replicas=(1, 2, 3)),)
    job = replace(job, steps=(Step(0, 0, 5, 0),), total=1)
    state = after(state, BeginJob(job, wanted, fingerprint(state)))
    # The job was planned for nodes 1, 2, 3 and 5, but an older operation has removed node 3 meanwhile.
    seen = seen_as(look(state), 0, members=Members((1, 2, 5)))
    found = decide(state, seen)
    assert found.requests == []
    ended = after(state, found.change)
    assert ended.running() is None and ended.shards[0].replicas == (1, 2, 5)
    away = replace(seen, connected=seen.connected - {2})
    assert decide(state, away).change is None, "a node that is away may come back"


def test_a_replica_is_not_taken_away_while_another_is_not_there():
    state = record(nodes=4, on=4)
    state = after(state, SetSettings(Settings(replication_factor=2, rebalance_moves=9)))
    state = after(state, begin_plan(state, look(state)))
    seen = look(state)
    for one in state.running().before:
        seen = seen_as(seen, one.id, members=Members(one.replicas))
    losing = next(step for step in state.running().steps if not step.add)
    ask = OperationRequest("remove-replica", losing.shard, losing.remove, 0, 7)
    leader = seen.shards[losing.shard].leader
    if leader == losing.remove:
        leader = next(one for one in state_before(state, losing.shard) if one != losing.remove)
        seen = seen_as(seen, losing.shard, leader=leader)
    assert ask in decide(state, seen).requests
    other = next(
        one for one in state_before(state, losing.shard) if one not in (losing.remove, leader)
    )
    found = decide(state, replace(seen, connected=seen.connected - {other}))
    assert ask not in found.requests
    assert f"shard {losing.shard} has too few replicas that can be reached" in found.why
    # The one to go may be away itself.
    assert ask in decide(state, replace(seen, connected=seen.connected - {losing.remove})).requests


def test_steps_of_one_shard_are_asked_for_one_after_the_other():
    state = record(nodes=6, rebalance_moves=99)
    state = after(after(state, SetState(1, "decommissioning")), SetState(2, "decommissioning"))
    state = after(state, begin_plan(state, look(state)))
    steps = state.running().steps
    assert len(steps) > len({step.shard for step in steps})
    seen = look(state)
    for one in state.running().before:
        seen = seen_as(seen, one.id, members=Members(one.replicas), leader=one.replicas[0])
    shards = [ask.shard for ask in decide(state, seen).requests if ask.shard != META_SHARD]
    assert shards and len(shards) == len(set(shards))


def test_a_learner_that_was_left_behind_goes():
    state = record(nodes=4)
    four = decide(state, look(state)).change.change.job
    idle = next(shard.id for shard in state.shards if shard.id not in {s.shard for s in four.steps})
    members = Members(state.shard(idle).replicas, (4,))
    seen = seen_as(look(state), idle, members=members)
    first = preview(state, seen).steps[0]
    assert (first.shard, first.add, first.remove, first.bytes) == (idle, 0, 4, 0)
    # Also when there is no plan to make.
    state = replace(state, placed_for=fingerprint(state))
    assert decide(state, seen).requests == [OperationRequest("remove-replica", idle, 4, 0, 7)]


def test_a_learner_that_was_left_behind_goes_before_the_moves_of_a_job_begin():
    state = record(nodes=4)
    moved = {step.shard for step in preview(state, look(state)).steps}
    idle = next(shard for shard in state.shards if shard.id not in moved)
    seen = seen_as(look(state), idle.id, members=Members(idle.replicas, (4,)))
    state = replace(state, settings=replace(state.settings, rebalance_moves=1))
    state = after(state, decide(state, seen).change)
    (first,) = decide(state, seen).requests
    assert (first.kind, first.shard, first.node) == ("remove-replica", idle.id, 4)
    # A slow disk may be the reason why it was left behind.
    slow = Load(sync_us=10_000_000)
    assert decide(state, replace(seen, loads={4: slow})).requests == [first]


def test_the_meta_shard_is_kept_complete_and_off_nodes_that_leave():
    state = record(nodes=4)
    state = after(state, SetState(1, "decommissioning"))
    seen = look(state, loads={})
    seen = seen_as(seen, META_SHARD, members=Members((1, 2, 3)), index=5)
    asked = {ask.shard: ask for ask in decide(state, seen).requests}
    assert asked[META_SHARD] == OperationRequest("move", META_SHARD, 4, 1, 5)
    few = seen_as(seen, META_SHARD, members=Members((2, 3)), index=6)
    asked = {ask.shard: ask for ask in decide(state, few).requests}
    assert asked[META_SHARD] == OperationRequest("add-replica", META_SHARD, 4, 0, 6)


@pytest.mark.parametrize("away", [(), (5,)])
def test_a_leftover_learner_of_the_meta_shard_goes_although_a_dead_voter_has_to_stay(away):
    """Its node could not be decommissioned otherwise."""
    state = record(nodes=4 + len(away))
    state = after(after(state, SetState(3, "dead")), SetState(4, "decommissioning"))
    seen = look(state, connected=frozenset({1, 2}))
    seen = seen_as(seen, META_SHARD, members=Members((1, 2, 3), (4,)), index=5)
    assert decide(state, seen).requests == [OperationRequest("remove-replica", META_SHARD, 4, 0, 5)]


def test_a_node_is_removed_only_when_it_holds_nothing_not_even_the_record():
    state = record(nodes=4, on=3)
    state = after(state, SetState(4, "decommissioning"))
    state = replace(state, placed_for=fingerprint(state))
    held = seen_as(look(state), META_SHARD, members=Members((4, 2, 3)))
    assert decide(state, held).change is None
    change = decide(state, look(state)).change
    assert change.change == SetState(4, "removed")


def test_a_move_of_the_record_names_the_node_that_it_waits_for():
    state = after(record(nodes=4, on=3), SetState(4, "decommissioning"))
    state = replace(state, placed_for=fingerprint(state))
    seen = look(state, connected=frozenset({2, 3, 4}))
    found = decide(state, seen_as(seen, META_SHARD, members=Members((4, 2, 3)), leader=2))
    assert not found.requests
    assert found.why == ["the cluster's record: node 1 is not connected"]


def test_a_node_that_keeps_the_record_while_another_voter_is_away_says_so():
    """The record's leader has moved its own replica, and has left the last step to its successor."""
    state = after(record(nodes=4, on=3), SetState(4, "decommissioning"))
    state = replace(state, placed_for=fingerprint(state))
    seen = look(state, connected=frozenset({1, 2, 4}))
    found = decide(state, seen_as(seen, META_SHARD, members=Members((4, 2, 3, 1))))
    assert not found.requests and found.change is None
    assert found.why == ["the cluster's record has too few replicas that can be reached"]


def test_a_node_that_cannot_leave_for_want_of_others_says_so():
    state = after(record(nodes=4, on=3), SetState(3, "decommissioning"))
    state = after(state, SetState(4, "dead"))
    state = replace(state, placed_for=fingerprint(state))
    why = decide(state, look(state)).why
    assert any("only 2 other nodes" in one and "add a node" in one for one in why)


def test_a_node_is_removed_only_when_it_says_itself_that_it_holds_nothing():
    state = record(nodes=5, on=3)
    state = after(state, SetState(4, "decommissioning"))
    state = replace(state, placed_for=fingerprint(state))
    seen = look(state)
    found = decide(state, replace(seen, empty={4: False}))
    assert found.change is None and found.why == [
        "node 4 has not confirmed yet that it has no replicas"
    ]
    # It knows this best, so other shards may be silent.
    quiet = replace(seen, silent=frozenset({2}))
    assert decide(state, replace(quiet, empty={4: True})).change.change == SetState(4, "removed")
    # A node of an older release cannot say it.
    found = decide(state, quiet)
    assert found.change is None and found.why == [
        "node 4 may have data of shard 2, which has no leader"
    ]
    assert undecided(state, quiet) == found.why[0], "nobody is told why the node stays"
    split = after(state, BeginSplit(0))
    found = decide(split, replace(seen, empty={4: True}))
    assert found.change is None and "being split" in found.why[0]


def test_dead_after_the_time_and_not_by_a_minority():
    state = record(nodes=4)
    limit = state.settings.dead_after_s * 1_000_000
    seen = look(state, connected=frozenset({1, 2, 3}), away_us={4: limit - 1})
    assert not isinstance(decide(state, seen).change.change, SetState)
    seen = replace(seen, away_us={4: limit})
    assert decide(state, seen).change.change == SetState(4, "dead")
    alone = replace(seen, connected=frozenset({1}), away_us={2: limit, 3: limit, 4: limit})
    assert not isinstance(decide(state, alone).change.change, SetState)
    there = replace(seen, connected=frozenset({1, 2, 3, 4}))
    assert not isinstance(decide(state, there).change.change, SetState)


def test_a_node_that_joined_and_never_came_is_removed():
    state = after(record(nodes=1, on=1), Join(NodeRecord(id=0, name="n2")))
    limit = state.settings.dead_after_s * 1_000_000
    seen = look(state, connected=frozenset({1}), away_us={2: limit - 1})
    assert not isinstance(decide(state, seen).change.change, SetState)
    seen = replace(seen, away_us={2: limit})
    assert decide(state, seen).change.change == SetState(2, "removed")
    there = replace(seen, connected=frozenset({1, 2}))
    assert not isinstance(decide(state, there).change.change, SetState)


def test_the_preferred_leader_is_the_first_that_may_lead():
    state = record(nodes=3)
    shard = state.shards[0]
    one, two, three = shard.replicas
    members = Members(tuple(sorted(shard.replicas)))
    everyone = set(shard.replicas)
    assert preferred_leader(state, shard.id, members, everyone) == one
    assert preferred_leader(state, shard.id, members, everyone - {one}) == two
    assert preferred_leader(state, shard.id, Members((two, three)), everyone) == two
    drained = after(state, SetState(one, "draining"))
    assert preferred_leader(drained, shard.id, members, everyone) == two
    assert preferred_leader(drained, META_SHARD, Members((one, three)), everyone) == three


def test_hot_nodes_give_one_leadership_to_a_node_that_is_well():
    state = record(nodes=3)
    state = after(state, decide(state, look(state)).change)
    shard = state.shards[0]
    hot = shard.replicas[0]
    loads = {node: Load(1000, 1000) for node in (1, 2, 3)} | {hot: Load(900_000, 0)}
    seen = seen_as(look(state, loads=loads, hot_us={hot: 11_000_000}, may_cool=True), 0, ops=50.0)
    found = decide(state, seen)
    moved = after(state, found.change)
    assert found.cooled == 0 and moved.shards[0].replicas[0] != hot
    assert (
        set(moved.shards[0].replicas) == set(shard.replicas)
        and moved.shards[1:] == state.shards[1:]
    )
    for less in (
        replace(seen, hot_us={hot: 9_000_000}),
        replace(seen, may_cool=False),
        replace(seen, loads=dict.fromkeys((1, 2, 3), Load(150_000, 0))),
    ):
        assert decide(state, less).change is None


def test_a_hot_node_is_not_relieved_by_one_whose_disk_is_full():
    """A full node leads nothing, so it looks like the best choice. But it takes no leadership."""
    state = record(nodes=3)
    state = after(state, decide(state, look(state)).change)
    hot, *others = state.shards[0].replicas
    for full, well in (others, reversed(others)):
        loads = {hot: Load(900_000), full: Load(is_full=True), well: Load()}
        seen = look(state, loads=loads, hot_us={hot: 11_000_000}, may_cool=True)
        moved = after(state, decide(state, seen_as(seen, 0, ops=50.0)).change)
        assert moved.shards[0].replicas[0] == well


def test_the_learner_of_a_shard_without_a_leader_holds_up_no_other_shard():
    state = record(nodes=4, split_bytes=10)
    state = replace(state, placed_for=fingerprint(state))
    seen = look(state, silent=frozenset({0}))
    seen = seen_as(seen, 0, members=Members(state.shards[0].replicas, (4,)))
    assert decide(state, seen_as(seen, 1, bytes=1000)).change.change == BeginSplit(1)
    seen = seen_as(seen, 1, members=Members(state.shards[1].replicas, (4,)))
    assert decide(state, seen).requests == [OperationRequest("remove-replica", 1, 4, 0, 7)]


@pytest.mark.parametrize("rebalance", [True, False])
@pytest.mark.parametrize("news", [SetNode(4, weight=2.0), SetState(3, "decommissioning")])
def test_a_superseded_job_promises_a_new_plan_only_if_one_will_be_made(rebalance, news):
    state, seen = begun(record(rebalance=rebalance))
    state = after(state, news)
    state = after(state, decide(state, seen).change)
    follows = decide(state, seen).change is not None
    assert ("a new plan will be made" in state.jobs[-1].reason) == follows
    assert ("quoit ring apply" in state.jobs[-1].reason) != follows


@pytest.mark.parametrize("rebalance", [True, False])
def test_a_superseded_job_is_planned_anew_even_if_the_change_is_undone(rebalance):
    state, seen = begun(record(rebalance=rebalance))
    steps = state.running().steps
    state = after(state, SetNode(4, weight=2.0))
    state = after(state, decide(state, seen).change)
    state = after(state, SetNode(4, weight=1.0))
    change = decide(state, seen).change
    assert (change is not None) == rebalance
    assert not rebalance or len(change.change.job.steps) == len(steps)


@pytest.mark.parametrize(
    ("at_cancel", "at_plan", "wanted"),
    [
        ((1, 2, 3, 4), (2, 3, 4), {2, 3, 4}),
        ((1, 2, 3), (2, 3, 4), {2, 3, 4}),
        ((1, 2, 3), (1, 2, 3, 4), {1, 2, 3}),
        ((1, 2, 3, 4), (1, 2, 3, 4), {1, 2, 3}),
    ],
)
def test_a_revert_does_not_return_to_the_middle_of_an_earlier_move(at_cancel, at_plan, wanted):
    state, seen = begun()
    state = after(state, cancel_job(state, seen_as(seen, 0, members=Members(at_cancel)), 1, ""))
    moves = {0: OperationRequest("move", 0, 4, 1, 7)} if 1 in at_plan else {}
    seen = seen_as(replace(seen, moves=moves), 0, members=Members(at_plan))
    state = after(after(state, begin_plan(state, seen)), EndJob(2, "done"))
    state = after(state, begin_revert(state, look(state)))
    assert set(state.shards[0].replicas) == wanted


def test_a_job_can_be_gone_back_on():
    state, seen = begun()
    done = after(state, EndJob(1, "done"))
    seen = look(done)
    with pytest.raises(Refused, match="no job 9"):
        begin_revert(done, seen, 9)
    back = after(done, begin_revert(done, seen))
    job = back.running()
    assert job.kind == "revert" and job.copies == job.copies_min == len(job.steps) == 3
    assert {one.id: set(one.replicas) for one in back.shards} == {
        one.id: set(one.replicas) for one in state.jobs[0].before
    }
    assert back.placed_for == fingerprint(back)
    with pytest.raises(Refused, match="under way"):
        begin_plan(back, seen)
    gone = after(done, SetState(1, "dead"))
    with pytest.raises(Refused, match="n1"):
        begin_revert(gone, look(gone))


def test_a_job_that_made_the_missing_replicas_is_not_gone_back_on():
    state, _ = begun(record(nodes=3, on=1))
    done = after(state, EndJob(1, "done"))
    with pytest.raises(Refused, match="replication_factor 1"):
        begin_revert(done, look(done))
    lower = after(done, SetSettings(Settings(replication_factor=1)))
    assert after(lower, begin_revert(lower, look(lower))).running().kind == "revert"


def test_a_dead_replica_is_replaced_before_one_whose_node_is_decommissioned():
    """Only one new node is there. The shards then have three living replicas, not two."""
    state = after(record(nodes=4, on=3), SetState(1, "decommissioning"))
    state = after(state, SetState(2, "dead"))
    found = preview(state, look(state, connected=frozenset({1, 3, 4})))
    assert {(step.add, step.remove) for step in found.steps} == {(4, 2)}
    assert all(set(shard.replicas) == {1, 3, 4} for shard in found.after.shards)


def test_a_preview_has_no_step_that_only_loses():
    state = record(nodes=3)
    state = after(state, SetState(3, "dead"))
    found = preview(state, look(state))
    assert not found.steps
    assert all(3 in shard.replicas for shard in found.after.shards)
    lower = after(state, SetSettings(Settings(replication_factor=2)))
    found = preview(lower, look(lower))
    assert [(step.add, step.remove) for step in found.steps] == [(0, 3)] * 4
    with pytest.raises(Refused):
        preview(state, replace(look(state), complete=False))


def test_a_cancelled_job_leaves_a_shard_without_a_leader_where_it_was():
    state = after(record(), SetState(3, "decommissioning"))
    state, seen = begun(state)
    step = state.running().steps[0]
    known = {shard: report for shard, report in seen.shards.items() if shard != step.shard}
    mute = replace(seen, shards=known, silent=frozenset({step.shard}))
    ended = after(state, cancel_job(state, mute, 1, "cancelled by request"))
    assert set(ended.shard(step.shard).replicas) == {1, 2, 3}
    # It does not begin again by itself, and the node stays.
    assert decide(ended, replace(mute, empty={3: True})).change is None


def test_a_replica_on_a_node_that_leaves_is_found_although_the_nodes_were_judged():
    state = after(record(), SetState(3, "decommissioning"))
    state = after(state, begin_plan(state, look(state)))
    done = after(state, EndJob(1, "done"))
    seen = look(done)
    assert decide(done, replace(seen, empty={3: True})).change.change == SetState(3, "removed")
    left = seen_as(seen, 2, members=Members((1, 2, 3)))
    job = decide(done, left).change.change.job
    assert (job.kind, [(one.shard, one.add, one.remove) for one in job.steps]) == (
        "decommission", [(2, 4, 3)],
    )  # fmt: skip
    few = after(done, SetSettings(Settings(replication_factor=4)))
    few = replace(few, placed_for=fingerprint(few))
    everywhere = seen_as(left, 2, members=Members((1, 2, 3, 4)))
    change = decide(few, everywhere).change  # Nobody else could hold it.
    assert change is None or not isinstance(change.change, BeginJob)


def test_an_earlier_cancelled_job_does_not_stop_a_decommission():
    """The plan was made while shard 2 had no leader. It left nothing to do, so there is no newer job."""
    state, seen = begun()
    state = after(state, cancel_job(state, seen, 1, "cancelled by request"), 2_000)
    placed = [replace(shard, replicas=(1, 2, 4)) for shard in state.shards]
    state = after(state, SetState(3, "decommissioning"), 3_000)
    state = replace(state, shards=tuple(placed), placed_for=fingerprint(state))
    left = seen_as(look(state), 2, members=Members((1, 2, 3)))
    job = decide(state, left).change.change.job
    assert (job.kind, [(one.shard, one.add, one.remove) for one in job.steps]) == (
        "decommission", [(2, 4, 3)],
    )  # fmt: skip


def test_a_job_as_people_see_it():
    state, seen = begun()
    job = state.running()
    first, second, _ = job.steps
    ask = OperationRequest("move", second.shard, second.add, second.remove)
    state = after(state, Progress(job.id, (first,), 100, 80, ("step 1 of 3",)), 3000)
    job = state.running()
    seen = seen_as(seen, ask.shard, operation=ask, waits_for=f"node {ask.node} to catch up")
    seen = replace(
        seen, copied={(first.shard, 4): (100, 80), (second.shard, 4): (50, 0), (99, 4): (7, 7)}
    )
    view = job_view(state, job, 6000, seen, ["paused: something"])
    assert (view.steps, view.done, view.moved, view.bytes) == (3, 1, 150, 300)
    assert (view.rate, view.eta_s, view.bytes_min, view.over) == (30.0, 5, 80, 150 / 80)
    assert view.now == [
        f"shard {ask.shard}: node {ask.source} -> node 4, waiting for node 4 to catch up"
    ]
    assert view.limited_by[0] == "paused: something"
    assert view.limited_by[1].startswith("rebalance_bytes_per_s")
    assert view.log[-1] == (3000, "step 1 of 3")
    ended = after(state, cancel_job(state, seen, job.id, "no more"), 11_000)
    view = job_view(ended, ended.job(job.id), 99_000)
    assert (view.state, view.reason, view.rate, view.eta_s) == ("cancelled", "no more", 15.0, 0)
    assert (view.steps, view.done, view.moved) == (3, 1, 150)


def test_it_is_undecided_whether_a_job_begins_until_the_present_nodes_were_judged():
    state = record(nodes=3)
    assert "no plan" in undecided(state, look(state))
    judged = after(state, decide(state, look(state)).change)
    assert undecided(judged, look(judged)) == ""
    place = {"peer_port": 1, "resp_port": 2, "admin_port": 3}
    joining = after(judged, Join(NodeRecord(id=0, name="n4", **place)))
    assert "n4 joined" in undecided(joining, look(joining))
    live = after(joining, NodeSeen(joining.nodes[-1]))
    assert "no plan" in undecided(live, look(live))
    by_hand = after(live, SetSettings(replace(live.settings, rebalance=False)))
    assert undecided(by_hand, look(by_hand)) == ""


def test_a_job_ends_if_all_its_steps_would_remove_replicas_that_have_to_stay():
    """Operations of an earlier job have removed the third replicas after this one was planned."""
    state = record(nodes=3, on=3)
    state = after(state, SetSettings(Settings(replication_factor=2)))
    state = after(state, begin_plan(state, look(state)))
    steps = state.running().steps
    assert len(steps) > 1 and not any(step.add for step in steps)
    seen = look(state)
    for step in steps:
        other = next(one for one in state_before(state, step.shard) if one != step.remove)
        seen = seen_as(seen, step.shard, members=Members((other, step.remove)), leader=other)
    found = decide(state, seen)
    assert {one.shard for one in found.requests} <= {META_SHARD}
    assert after(state, found.change).running() is None


def test_no_node_gets_a_number_that_does_not_fit_into_a_ballot():
    state = after(record(nodes=3), Join(NodeRecord(id=65_535, name="last")))
    with pytest.raises(Refused, match="--node-id"):
        after(state, Join(NodeRecord(id=0, name="next", peer_port=9)))
    assert after(state, Join(NodeRecord(id=4, name="next", peer_port=9))).node(4)


def test_a_slow_learner_gets_another_chance_when_no_other_node_waits_for_a_copy():
    """Its move was ended for a new plan. It can catch up as soon as clients write less."""
    state, seen = begun(record(nodes=5, shards=2))
    slow, other = state.running().steps
    seen = replace(seen, loads={slow.add: Load(400_000)})
    alone = after(state, Progress(1, (other,), 0, 0, ()))
    assert not decide(alone, seen).requests
    voters = seen.shards[slow.shard].members.voters
    seen = seen_as(seen, slow.shard, members=Members(voters, (slow.add,)))
    assert slow.add not in [one.node for one in decide(state, seen).requests]
    assert [one.node for one in decide(alone, seen).requests] == [slow.add]
    assert not decide(alone, replace(seen, loads={slow.add: Load(11_000_000)})).requests


def test_a_slow_learner_does_not_wait_for_a_copy_that_cannot_go_on_either():
    state, seen = begun(record(nodes=5, shards=2))
    slow, other = state.running().steps
    seen = replace(seen, loads={slow.add: Load(400_000), other.add: Load(is_full=True)})
    for step in (slow, other):
        voters = seen.shards[step.shard].members.voters
        seen = seen_as(seen, step.shard, members=Members(voters, (step.add,)))
    (request,) = [one for one in decide(state, seen).requests if one.shard != META_SHARD]
    assert request.node == slow.add
    seen = seen_as(seen, slow.shard, operation=request)
    assert other.shard not in [one.shard for one in decide(state, seen).requests]


@pytest.mark.parametrize(
    ("moves", "third", "at_once"),
    [(2, 0, [4, 5]), (1, 0, [4]), (3, 4, [4, 5]), (2, 6, [4])],
    ids=["both", "rebalance_moves", "one for each pair", "room for a node that is away"],
)
def test_slow_learners_do_not_wait_for_each_other(moves, third, at_once):
    """The shard of the first one may stay busy for ever, and a leader of an older release does not say when
    it has copied the data."""
    state, seen = begun(record(nodes=6, shards=3))
    steps = tuple(Step(shard, node, 3, 0) for shard, node in enumerate((4, 5, third)) if node)
    settings = replace(state.settings, rebalance_moves=moves)
    state = replace(state, settings=settings, jobs=(replace(state.running(), steps=steps),))
    loads = dict.fromkeys((4, 5), Load(400_000))
    seen = replace(seen, loads=loads, connected=seen.connected - {6})
    for step in steps:
        seen = seen_as(seen, step.shard, members=Members((1, 2, 3), (step.add,)))

    def requests():
        return [one for one in decide(state, seen).requests if one.shard != META_SHARD]

    first, *others = requests()
    assert [one.node for one in (first, *others)] == at_once
    seen = seen_as(seen, first.shard, operation=first, waits_for="node 4 to catch up")
    assert requests() == others
    seen = seen_as(seen, first.shard, waits_for=KEEPING_UP)
    (second,) = requests()
    assert second.node == 5
    seen = seen_as(seen, second.shard, operation=second, waits_for=KEEPING_UP)
    assert not requests()


@pytest.mark.parametrize("states", [["dead"], ["dead", "removed"]])
def test_no_job_fails_while_a_node_makes_way_for_its_successor(states):
    state = record(nodes=3)
    seen = look(state, connected=frozenset({1, 2}), away_us={3: 20_000_000})
    for one in states:
        state = after(state, SetState(3, one))
    assert after(state, begin_plan(state, seen)).jobs[-1].state == "failed"  # quoit ring apply
    state = after(state, decide(state, seen).change)
    assert not state.jobs and decide(state, seen).change is None
    new = NodeRecord(id=4, name="n4", zone="z")
    state = after(after(state, Join(new)), NodeSeen(new))
    state = after(state, decide(state, replace(seen, connected=frozenset({1, 2, 4}))).change)
    assert [(step.add, step.remove) for step in state.running().steps] == [(4, 3)] * 4


@pytest.mark.parametrize("observer", [False, True])
@pytest.mark.parametrize("other", ["dead", "decommissioning"])
def test_a_node_without_replicas_fails_no_job_while_another_makes_way(other, observer):
    empty = NodeRecord(id=4, name="n4", observer=observer)
    state = after(after(replace(record(nodes=3), level=9), Join(empty)), NodeSeen(empty))
    seen = look(
        state, connected=frozenset({1, 2}), away_us={3: 20_000_000, 4: 10**9}, empty={4: False}
    )
    state = after(after(state, SetState(4, other)), SetState(3, "dead"))
    assert not after(state, decide(state, seen).change).jobs
    late = replace(seen, away_us={3: 10**9, 4: 10**9})
    assert after(state, decide(state, late).change).jobs[-1].state == "failed"
