"""What the record learns from the reports of shards that split or merge."""

import pytest

from quoit.cluster.changes import BeginMerge, BeginSplit, EndMerge
from quoit.cluster.messages import Load, ShardReport
from quoit.cluster.observed import HANGS_US, Observed
from quoit.cluster.splits import needed_change, next_change
from quoit.cluster.state import LIVE, ClusterState, NodeRecord, Settings
from quoit.placement.shard_map import ShardRange
from quoit.quorum.members import Members


def test_only_a_report_from_after_the_merge_ends_it():
    """Before shard 1 was split off, shard 0 had the same slots as after the merge."""
    shards = (ShardRange(0, 0, 8191, (1,)), ShardRange(1, 8192, 16383, (1,)))
    state = ClusterState(shards=shards, merges=(1,), merge_epochs={1: 1})

    def change(slots, epoch):
        report = ShardReport(Members((1,)), slots=slots, epoch=epoch)
        return next_change(state, Observed(shards={0: report}))

    assert change((0, 16383), 0) is None
    assert change((0, 8191), 1) is None
    assert change((0, 16383), 3) == EndMerge(1)


@pytest.mark.parametrize(
    "fault",
    [
        {"loads": {2: Load(is_full=True)}},
        {"loads": {2: Load(sync_us=2 * HANGS_US)}},
        {"connected": frozenset({1, 3})},
    ],
    ids=["full", "hanging", "away"],
)
def test_no_calm_shard_is_merged_into_one_that_may_not_store_it(fault):
    shards = (
        ShardRange(0, 0, 99, (1, 2)),
        ShardRange(1, 100, 199, (1, 3)),
        ShardRange(2, 200, 16383, (1, 3)),
    )
    state, day_us = ClusterState(shards=shards), 86_400_000_000
    calm = {
        "quiet_us": day_us,
        "calm_us": {1: day_us, 2: day_us},
        "connected": frozenset({1, 2, 3}),
    }
    assert needed_change(state, Observed(**calm)) == BeginMerge(1)
    assert needed_change(state, Observed(**calm | fault)) == BeginMerge(2)


@pytest.mark.parametrize(("leader", "change"), [(1, BeginMerge(1)), (2, None)])
def test_no_merge_begins_by_itself_if_it_cannot_be_requested(leader, change):
    """It would hold up all splits and the removal of nodes."""
    state = ClusterState(shards=(ShardRange(0, 0, 99, (1,)), ShardRange(1, 100, 16383, (1, 2))))
    day_us = 86_400_000_000
    seen = Observed(
        shards={1: ShardReport(Members((leader,)), leader=leader)},
        connected=frozenset({1}),
        quiet_us=day_us,
        calm_us={1: day_us},
    )
    assert needed_change(state, seen) == change


@pytest.mark.parametrize(("split", "change"), [(True, BeginSplit(0)), (False, None)])
def test_two_nodes_split_their_shard_on_the_way_back_to_one_unless_splits_are_off(split, change):
    """The manual states this limit where it lowers the factor before a decommissioning."""
    state = ClusterState(
        nodes=tuple(NodeRecord(id=number, name=f"n{number}", state=LIVE) for number in (1, 2)),
        shards=(ShardRange(0, 0, 16383, (1, 2)),),
        settings=Settings(replication_factor=1, split=split),
    )
    report = ShardReport(Members((1, 2)), leader=1, slots=(0, 16383))
    seen = Observed(shards={0: report}, connected=frozenset({1, 2}))
    assert needed_change(state, seen) == change
