"""Decisions while a node's disk is full or a shard has no leader."""

import pytest

from quoit.base.slots import META_SHARD
from quoit.cluster.changes import BeginSplit, EndJob, SetNode, SetSettings, SetState
from quoit.cluster.decide import begin_plan, decide, preview
from quoit.cluster.messages import UNCOMMITTED, Load
from quoit.cluster.observed import fingerprint
from tests.unit.cluster.test_decide import after, look, record, replace, seen_as

FULL = Load(is_full=True)


def without_node_3(state, full, how="dead", away=()):
    """The record and a look at it, after node 3 has gone and the disk of node `full` has filled up."""
    seen = look(state, loads={full: FULL})
    seen = replace(seen, connected=seen.connected - {3, *away})
    return after(state, SetState(3, how)), seen


def replacements(state, seen):
    """The nodes that get the replicas of node 3, and the one that is asked to take that of the record."""
    steps = preview(state, seen).steps
    (meta,) = [one for one in decide(state, seen).requests if one.shard == META_SHARD] or [None]
    return {step.add for step in steps if step.remove == 3}, meta and meta.node


@pytest.mark.parametrize("how", ["dead", "decommissioning"])
@pytest.mark.parametrize(("full", "well"), [(4, 5), (5, 4)])
@pytest.mark.parametrize("on", [3, 4])
def test_a_missing_replica_does_not_go_to_a_full_node_if_another_has_room(on, full, well, how):
    state, seen = without_node_3(record(nodes=5, shards=8, on=on), full, how)
    nodes, meta = replacements(state, seen)
    assert full not in nodes and well in nodes and meta == well
    found = preview(state, seen)
    assert found.copies_min <= found.copies and found.bytes_min <= found.bytes


@pytest.mark.parametrize("how", ["dead", "decommissioning"])
def test_a_replica_that_needs_no_replacement_goes_without_waiting_for_a_full_node(how):
    """The steps of a shard run in their order, so a move for the balance would hold up the removal."""
    state = record(nodes=4, shards=6)
    state = after(state, SetSettings(replace(state.settings, replication_factor=2)))
    state, seen = without_node_3(state, 4, how)
    assert {(step.add, step.remove) for step in preview(state, seen).steps} == {(0, 3)}


@pytest.mark.parametrize(("full", "well"), [(4, 5), (5, 4)])
def test_a_missing_replica_waits_for_a_node_that_is_away_rather_than_for_a_full_one(full, well):
    """That node returns, or its death causes a new plan. Nothing limits the wait for a full one."""
    state, seen = without_node_3(record(nodes=5, shards=8, on=4), full, away=[well])
    nodes, _ = replacements(state, seen)
    assert full not in nodes and well in nodes


@pytest.mark.parametrize(("away", "well"), [(5, 6), (6, 5)])
def test_a_substitute_that_is_there_comes_before_one_that_is_away(away, well):
    state, seen = without_node_3(record(nodes=6, shards=8), 4, away=[away])
    usual = preview(state, replace(seen, loads={})).after.shards
    for old, new in zip(usual, preview(state, seen).after.shards, strict=True):
        if 4 in old.replicas and well not in old.replicas:
            assert away not in set(new.replicas) - set(old.replicas)


@pytest.mark.parametrize(("away", "well"), [(2, 3), (3, 2)])
def test_of_two_missing_replicas_that_on_a_node_that_is_away_comes_last(away, well):
    state = record(nodes=3, shards=1, on=1)
    seen = look(state, connected=frozenset({1, well}))
    seen = seen_as(seen, META_SHARD, members=seen.shards[0].members)
    state = after(state, decide(state, seen).change)
    asked = {one.shard: one.node for one in decide(state, seen).requests}
    assert asked == {0: well, META_SHARD: well}


def test_a_full_node_is_not_avoided_against_the_rule_for_zones():
    state = record(nodes=5)
    for node, zone in enumerate("abcca", 1):
        state = after(state, SetNode(node, zone=zone))
    state, seen = without_node_3(state, 4)
    assert all(4 in shard.replicas for shard in preview(state, seen).after.shards)
    assert replacements(state, seen)[1] == 4


@pytest.mark.parametrize(("full", "well"), [(2, 3), (3, 2)])
def test_of_two_missing_replicas_that_on_a_full_node_comes_last(full, well):
    state = record(nodes=3, shards=1, on=1)
    seen = look(state, loads={full: FULL})
    seen = seen_as(seen, META_SHARD, members=seen.shards[0].members)
    state = after(state, decide(state, seen).change)
    asked = {one.shard: one.node for one in decide(state, seen).requests}
    assert asked == {0: well, META_SHARD: well}


def test_a_new_node_with_a_full_disk_keeps_its_share_in_the_plan():
    """No further plan would be made when it has room."""
    state = record(nodes=4)
    assert preview(state, look(state, loads={4: FULL})) == preview(state, look(state))


@pytest.mark.parametrize("settings", [{"split_bytes": 10}, {"split_ops": 10}, {}])
def test_a_shard_without_a_leader_is_not_chosen_for_a_split(settings):
    """No other shard could split until it has a leader again, and no node could be removed."""
    state = record(nodes=4 if settings else 5, **settings)
    state = replace(state, placed_for=fingerprint(state))
    seen = look(state, silent=frozenset({0}))
    for shard, size in ((0, 1000), (1, 500)):
        middle = state.shards[shard].slot_high
        seen = seen_as(seen, shard, bytes=size, ops=100.0, middle=middle)
    change = decide(state, seen).change.change
    assert isinstance(change, BeginSplit) and change.shard == 1


def test_a_hot_node_is_not_relieved_of_a_shard_that_has_no_leader():
    state = record(nodes=3, shards=6)
    state = after(state, decide(state, look(state)).change)
    lost, led = [shard.id for shard in state.shards if shard.replicas[0] == 1]
    loads = {1: Load(900_000), 2: Load(), 3: Load()}
    seen = look(state, loads=loads, hot_us={1: 11_000_000}, may_cool=True, silent=frozenset({lost}))
    assert decide(state, seen_as(seen, lost, ops=50.0)).cooled == led


def waiting_for_a_full_node():
    """A job whose steps all wait for node 4, while node 5 leaves and has no replicas."""
    state = after(record(nodes=5), SetState(5, "decommissioning"))
    seen = look(state, loads={4: FULL})
    return after(state, begin_plan(state, seen)), seen


def test_an_empty_node_is_removed_although_the_job_waits_for_a_full_one():
    state, seen = waiting_for_a_full_node()
    change = decide(state, seen).change
    assert change is not None
    state = after(state, change)
    assert state.node(5).state == "removed" and state.running() is not None
    assert decide(state, seen).why[0] == "node 4's disk is full"


@pytest.mark.parametrize("how", [{"quiet_us": 0}, {"empty": {5: False}}])
def test_a_node_stays_while_the_job_moves_or_the_node_has_replicas(how):
    state, seen = waiting_for_a_full_node()
    assert decide(state, replace(seen, **how)).change is None


def test_a_shard_that_commits_nothing_waits_for_the_others():
    """A few that fail after half a minute, again and again, would leave no time for the rest."""
    state = after(record(nodes=4, shards=8, rebalance_moves=1), SetState(3, "dead"))
    seen = look(state)
    state = after(state, begin_plan(state, seen))
    first, second, *_ = (step.shard for step in state.running().steps)
    for failure, shard in (("node 4 does not answer", first), (UNCOMMITTED, second)):
        requests = decide(state, seen_as(seen, first, failure=(1, failure))).requests
        assert [one.shard for one in requests if one.shard != META_SHARD] == [shard]


@pytest.mark.parametrize(("hangs", "well"), [(4, 5), (5, 4)])
def test_a_missing_replica_does_not_go_to_a_node_whose_disk_hangs(hangs, well):
    state, seen = without_node_3(record(nodes=5, shards=8, on=4), hangs)
    nodes, meta = replacements(state, replace(seen, loads={hangs: Load(sync_us=60_000_000)}))
    assert hangs not in nodes and well in nodes and meta == well
    slow = replace(seen, loads={hangs: Load(sync_us=2_000_000)})
    assert preview(state, slow) == preview(state, replace(seen, loads={}))


@pytest.mark.parametrize(("away", "well"), [(4, 5), (5, 4)])
def test_a_missing_replica_does_not_wait_for_a_node_that_is_away(away, well):
    state = record(nodes=5)
    seen = look(state, connected=frozenset({1, 2, well}))
    state = after(state, SetState(3, "dead"))
    assert {step.add for step in preview(state, seen).steps} == {well}
    assert [one.node for one in decide(state, seen).requests] == [well]


def test_nodes_that_are_away_do_not_stand_in_for_each_other():
    state = after(record(nodes=6, shards=1), SetState(3, "dead"))
    seen = look(state, connected=frozenset({1, 2}))
    assert preview(state, seen).after == preview(state, look(state)).after


@pytest.mark.parametrize(
    ("there", "end", "is_due"),
    [({4}, "done", True), ({4}, "cancelled", False), ({4, 5}, "done", False)],
)
def test_another_plan_is_due_after_a_job_that_has_avoided_a_node(there, end, is_due):
    state = after(record(nodes=5), SetState(3, "dead"))
    state = after(state, decide(state, look(state, connected=frozenset({1, 2, *there}))).change)
    assert (not after(state, EndJob(1, end)).placed_for) == is_due
