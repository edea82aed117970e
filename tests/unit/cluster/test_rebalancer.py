"""The rebalancer at work on a model: whatever happens, it ends where the plan says, and repeats nothing."""

import random
from contextlib import suppress

import pytest

from quoit.base.slots import META_SHARD
from quoit.cluster.changes import BeginMerge, BeginSplit, EndMerge, Refused
from quoit.cluster.messages import Load, NodeReport, OperationRequest, ShardReport
from quoit.cluster.reports import middle
from quoit.cluster.splits import SplitRequest
from quoit.quorum.members import Members
from tests.seeds import seeds
from tests.unit.cluster.model import SIZE, Model


def test_a_node_that_joins_gets_its_share_by_a_job_of_the_least_size():
    model = Model(1, nodes=3, shards=8)
    model.until_settled()
    assert not model.state.jobs and not model.asks
    four = model.join()
    model.until_settled()
    (job,) = model.state.jobs
    assert (job.kind, job.state, job.copies, job.moved) == ("rebalance", "done", 6, 6 * SIZE)
    assert sum(four in one.members.voters for one in model.shards.values()) in (6, 7)
    model.check_jobs()
    model.check_placement()


def test_a_decommissioned_node_gives_everything_away_and_is_removed():
    model = Model(2, nodes=4, shards=8)
    model.until_settled()
    model.decommission(1)
    model.until_settled()
    model.run(5)
    assert model.state.node(1).state == "removed"
    assert [(job.kind, job.node, job.state) for job in model.state.jobs] == [
        ("decommission", 1, "done")
    ]
    model.check_jobs()
    model.check_placement()


def test_a_node_without_a_substitute_keeps_its_replicas_and_a_joining_one_takes_them():
    model = Model(3, nodes=3, shards=4)
    model.until_settled()
    model.decommission(2)
    model.until_settled()
    (job,) = model.state.jobs
    assert job.state == "failed" and "replicas stay on n2 (4 shards)" in job.reason
    assert all(2 in one.members.voters for one in model.shards.values())
    assert model.state.node(2).state == "decommissioning"
    model.join()
    model.until_settled()
    model.run(5)
    assert model.state.node(2).state == "removed"
    model.check_jobs()
    model.check_placement()


@pytest.mark.slow
def test_unreachable_is_not_dead_until_the_time_is_over_then_it_is_rebuilt_elsewhere():
    model = Model(4, nodes=4, shards=8, dead_after_s=60)
    model.until_settled()
    model.kill(3)
    model.run(58)
    assert model.state.node(3).state == "live" and not model.state.jobs
    model.run(6)
    assert model.state.node(3).state == "dead"
    model.until_settled()
    assert [(job.kind, job.node, job.state) for job in model.state.jobs] == [("rebuild", 3, "done")]
    model.check_jobs()
    model.check_placement()


@pytest.mark.slow
def test_a_leader_that_sees_few_nodes_declares_nobody_dead():
    model = Model(5, nodes=5, shards=8, dead_after_s=10)
    model.until_settled()
    model.cut = {one for one in model.up if one != model.rebalancer.own} - {4}
    model.run(60)
    assert all(node.state == "live" for node in model.state.nodes)


@pytest.mark.slow
def test_no_more_moves_at_once_than_allowed_one_for_each_pair_of_nodes():
    model = Model(6, nodes=4, shards=32, rebalance_moves=3)
    model.until_settled()
    model.join()
    most = 0
    for _ in range(3000):
        model.step()
        running = [
            one.operation.ask
            for one in model.shards.values()
            if one.operation is not None and one.id < 65535
        ]
        most = max(most, len(running))
        assert len({ask.pair for ask in running}) == len(running)
    assert most == 3
    model.until_settled()
    model.check_jobs()


@pytest.mark.slow
def test_it_pauses_while_a_node_suffers():
    model = Model(7, nodes=3, shards=8)
    model.until_settled()
    model.loads = {2: Load(0, 300_000), 3: Load(300_000, 0)}
    model.run(3)
    model.join()
    model.run(30)
    job = model.state.running()
    led = {one.leader for one in model.shards.values()}
    assert not [ask for ask in model.asks if ask.source in (2, 3)] and job is not None and led
    assert any("paused: node" in line for line in model.rebalancer.why)
    model.loads = {}
    model.until_settled()
    model.check_jobs()


def test_a_leadership_moves_away_from_a_hot_node_one_at_a_time():
    model = Model(8, nodes=3, shards=6)
    model.until_settled()
    hot = 2 if model.rebalancer.own != 2 else 3
    before = {one.id: one.replicas[0] for one in model.state.shards}
    mine = sum(leader == hot for leader in before.values())
    model.loads = {hot: Load(500_000, 0)}
    model.run(9)
    assert {one.id: one.replicas[0] for one in model.state.shards} == before
    model.run(4)
    after = {one.id: one.replicas[0] for one in model.state.shards}
    assert sum(leader == hot for leader in after.values()) == mine - 1
    model.loads = {hot: Load(150_000, 0)}  # better, but no heir for others either
    model.run(30)
    assert model.state.running() is None and not model.asks


def test_a_node_that_was_well_in_between_is_not_hot():
    model = Model(12, nodes=3, shards=6)
    model.until_settled()
    hot = 2 if model.rebalancer.own != 2 else 3
    before = model.state.shards
    for _ in range(5):
        model.loads = {hot: Load(500_000, 0)}
        model.run(8)
        model.loads = {}
        model.run(2)
    assert model.state.shards == before


def test_what_an_earlier_leader_says_late_is_not_believed():
    model = Model(13, nodes=3, shards=1)
    model.until_settled()
    shard = model.shards[0]
    now = (Members((1, 2, 3)), 5, 1)
    for term, index, members, leader in (
        (3, *now[1:2], now[0], 1),
        (2, 9, Members((1, 2)), 2),
        (3, 4, Members((2, 3)), 1),
    ):
        report = NodeReport(Load(), {shard.id: ShardReport(members, index, leader, term)})
        model.rebalancer.take(leader, report, model.now_us)
    seen = model.rebalancer.observed(model.now_us).shards[0]
    assert (seen.members, seen.index, seen.leader) == now


@pytest.mark.slow
def test_a_cancelled_job_stays_as_it_is_and_is_not_begun_again():
    model = Model(9, nodes=3, shards=16)
    model.until_settled()
    model.join()
    while not (model.state.running() and model.state.running().finished >= 3):
        model.step()
    model.cancel()
    model.until_settled()
    model.run(30)
    (job,) = model.state.jobs
    assert job.state == "cancelled" and 3 <= model.made[job.id] <= 6
    for shard in model.state.shards:
        assert len(model.shards[shard.id].members.voters) == 3
    model.join()
    model.until_settled()
    model.check_jobs()
    model.check_placement()


@pytest.mark.slow
def test_a_job_is_planned_anew_when_the_nodes_change():
    model = Model(10, nodes=3, shards=16)
    model.until_settled()
    model.join()
    while not (model.state.running() and model.state.running().finished >= 3):
        model.step()
    model.join()
    model.until_settled()
    first, second = model.state.jobs
    assert first.state == "cancelled" and first.reason.startswith("superseded")
    assert second.state == "done"
    assert model.made[first.id] >= first.finished
    model.check_jobs()
    model.check_placement()


@pytest.mark.parametrize("crash_at", range(1, 37))
def test_a_crash_of_the_leader_at_any_point_repeats_and_loses_nothing(crash_at):
    model = Model(11, nodes=3, shards=8)
    model.until_settled()
    model.events = 0
    model.crash_at = crash_at
    model.join()
    model.until_settled()
    assert model.crashes == 1
    (job,) = model.state.jobs
    assert job.state == "done" and model.made[job.id] == job.copies
    assert job.moved == job.copies * SIZE
    model.check_jobs()
    model.check_placement()


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(6, 60))
def test_whatever_happens_it_ends_as_planned(seed):
    rng = random.Random(seed)
    model = Model(
        seed, nodes=rng.randrange(3, 6), shards=rng.choice((4, 8, 16)), zones=rng.randrange(1, 4),
        dead_after_s=20,
    )  # fmt: skip
    model.trouble = rng.choice((0.0, 0.05, 0.2))
    for _ in range(4):
        live = [node.id for node in model.state.nodes if node.state == "live"]
        act = rng.randrange(6)
        if act <= 1 or len(live) <= 4:
            model.join(rng.choice((1.0, 2.0)))
        elif act == 2:
            model.decommission(rng.choice(live))
        elif act == 3:
            model.weigh(rng.choice(live), rng.choice((0.5, 3.0)))
        elif act == 4:
            model.until_settled()  # or two at once could take a quorum
            model.kill(rng.choice([node for node in live if node in model.up]))
            model.run(25)
            model.until_settled()
        else:
            model.cancel()
        for _ in range(rng.randrange(3)):
            model.run(rng.random() * 10)
            if rng.random() < 0.4:
                model.crash()
    model.trouble = 0.0
    model.join()
    model.until_settled()
    model.run(10)
    model.until_settled()
    model.check_placement()
    model.check_jobs(near=False)


def test_a_shard_splits_and_its_halves_spread():
    model = Model(5, nodes=4, shards=1, split=False)
    model.until_settled()
    model.change(BeginSplit(0, 5000))
    model.until_settled()
    assert not model.state.splits
    places = [(one.id, one.slot_low, one.slot_high) for one in model.state.shards]
    assert places == [(0, 0, 4999), (1, 5000, 16383)]
    nodes = {node for shard in model.shards.values() for node in shard.members.voters}
    assert nodes == {1, 2, 3, 4}
    model.check_jobs()
    model.check_placement()
    model.change(BeginSplit(1))
    model.until_settled()
    assert [one.id for one in model.state.shards] == [0, 1, 2]


@pytest.mark.slow
@pytest.mark.parametrize("seed", seeds(4, 20))
def test_splits_and_merges_end_whatever_happens(seed):
    model = Model(seed, nodes=3 + seed % 3, shards=1 + seed % 2)
    model.trouble = 0.1
    for _ in range(4):
        model.run(model.rng.randrange(20))
        for change in (BeginSplit, BeginSplit, BeginMerge):
            with suppress(Refused):
                model.change(change(model.rng.choice(model.state.shards).id))
        if model.rng.random() < 0.3:
            model.join()
    model.trouble = 0.0
    model.until_settled()
    model.run(30)
    model.until_settled()
    shards = {
        one.id: one.slots
        for one in model.shards.values()
        if one.id != META_SHARD and not model.state.has_ended(one.id)
    }
    assert not model.state.splits and not model.state.merges
    assert {one.id: (one.slot_low, one.slot_high) for one in model.state.shards} == shards
    model.check_placement()


def test_a_node_that_joins_a_default_cluster_gets_something_to_do():
    model = Model(6, nodes=3, shards=1)
    model.until_settled()
    model.run(30)
    assert len(model.state.shards) == 1
    four = model.join()
    model.until_settled()
    assert len(model.state.shards) == 4
    assert {one.replicas[0] for one in model.state.shards} == {1, 2, 3, four}
    model.check_placement()


@pytest.mark.slow
def test_a_cluster_that_grows_splits_first_and_copies_as_little_as_possible():
    model = Model(6, nodes=3, shards=1)
    model.until_settled()
    for _ in range(9):
        model.join()
    model.until_settled()
    assert sorted(one.replicas[0] for one in model.state.shards) == list(range(1, 13))
    # Each of 12 nodes has three of the 36 replicas, and only the first three nodes had theirs already.
    assert sum(job.finished for job in model.state.jobs) <= 27
    model.check_placement()


@pytest.mark.parametrize("stuck", [False, True])
def test_nothing_moves_to_a_new_node_before_the_splits_end(stuck, monkeypatch):
    """It does if a split cannot end."""
    model = Model(6, nodes=3, shards=2)
    model.until_settled()
    if stuck:
        monkeypatch.setattr(model, "split", lambda shard, ask: None)
    model.join()
    for _ in range(2000):
        model.step()
        if model.state.running() is not None:
            break
    assert model.state.running() is not None
    assert bool(model.state.splits) is stuck
    assert len(model.state.shards) == (2 if stuck else 4)


@pytest.mark.slow
def test_a_merge_holds_up_a_new_node_for_a_minute_at_most(monkeypatch):
    model = Model(6, nodes=3, shards=2)
    model.until_settled()
    monkeypatch.setattr(model, "asked", lambda node, ask: None)
    model.change(BeginMerge(1))
    model.join()
    model.run(70)
    assert model.state.merges and model.state.running() is not None


@pytest.mark.slow
def test_large_and_busy_shards_split():
    model = Model(7, nodes=3, shards=1, split_bytes=10 * SIZE, split_ops=500)
    model.until_settled()
    model.shards[0].bytes = 11 * SIZE
    model.until_settled()
    assert [one.id for one in model.state.shards] == [0, 1]
    model.shards[0].bytes = SIZE
    model.shards[1].ops, model.shards[1].middle = 600.0, 0
    model.run(60)
    assert [one.id for one in model.state.shards] == [0, 1]  # one slot has all the load
    model.shards[1].middle = 9000
    model.until_settled()
    assert model.state.shard(2).slot_low == 9000


def test_the_middle_of_the_load():
    assert middle([5] * 100) == 0
    assert middle([5] * 10) == 0
    assert middle(list(range(100))) == 50
    assert middle([1] * 60 + [9] * 40) == 2
    assert middle([1] * 40 + [9] * 60) == 9
    assert middle([1] * 10 + [5] * 80 + [9] * 10) == 0


@pytest.mark.slow
def test_calm_neighbours_merge_until_each_node_still_leads_one(monkeypatch):
    monkeypatch.setattr("tests.unit.cluster.model.TICK_US", 1_000_000)  # Four hours pass.
    model = Model(8, nodes=4, shards=6)
    model.until_settled()
    model.run(3500)
    assert len(model.state.shards) == 6
    for _ in range(3):
        model.run(3700)
    model.until_settled()
    assert len(model.state.shards) == 4
    model.check_placement()


@pytest.fixture
def calm_minute(monkeypatch):
    """A minute stands for the calm hour."""
    monkeypatch.setattr("tests.unit.cluster.model.TICK_US", 500_000)
    monkeypatch.setattr("quoit.cluster.splits._CALM_US", 60_000_000)


def test_a_split_in_a_calm_cluster_is_not_undone_at_once(calm_minute):
    model = Model(1, shards=1)
    model.run(100)
    model.change(BeginSplit(0))
    model.run(50)
    assert len(model.state.shards) == 2
    model.run(20)
    assert len(model.state.shards) == 1


def test_busy_shards_do_not_merge_in_a_short_lull(calm_minute):
    """A new leader reports no load at first, either."""
    model = Model(1, shards=2)
    for ops, seconds in ((40_000, 100), (0, 50), (40_000, 2), (0, 50)):
        model.shards[0].ops = model.shards[1].ops = ops
        model.run(seconds)
        assert len(model.state.shards) == 2
    model.run(20)
    assert len(model.state.shards) == 1


def test_a_refused_merge_is_not_repeated_at_once_and_does_not_hold_up_others(calm_minute):
    """Shard 1 has large values that its sample has missed."""
    model = Model(1, shards=4)
    asked = model.asked

    def refuse(node, ask):
        if ask.shard != 1:
            asked(node, ask)
        elif ask.epoch == model.shards[1].epoch:
            model.shards[1].epoch += 1
        elif 1 in model.state.merges:
            model.change(EndMerge(1, "too much data", ask.epoch))

    model.asked = refuse
    model.run(100)
    assert model.shards[1].epoch <= 2
    assert len(model.state.shards) == 3


@pytest.mark.slow
def test_a_shard_below_its_factor_replaces_a_dead_replica_before_it_grows():
    model = Model(0, nodes=4, shards=6, factor=5, zones=3, dead_after_s=8)
    model.until_settled()
    model.kill(1)
    model.until_settled()
    model.join()
    model.join()
    for _ in range(400):
        model.step()
        assert all(len(shard.members.voters) >= 4 for shard in model.shards.values())
    model.until_settled()
    model.check_placement()


def test_a_merged_shard_does_not_keep_a_decommissioned_node():
    model = Model(0, nodes=4, shards=6)
    model.until_settled()
    model.change(BeginMerge(1))
    model.until_settled()
    node = model.shards[1].leader
    model.decommission(node)
    model.until_settled()
    assert model.state.has_ended(1) and model.state.node(node).state == "removed"


@pytest.mark.parametrize("factor", [3, 5])
def test_the_model_notices_a_voter_that_leaves_without_a_replacement(factor):
    model = Model(0, nodes=4, factor=factor)
    shard = model.shards[0]
    model.asked(shard.leader, OperationRequest("remove-replica", 0, shard.members.voters[-1], 0))
    with pytest.raises(AssertionError, match="remove-replica"):
        model.advance(shard)


def test_the_model_gives_a_new_half_a_leader_that_runs():
    model = Model(0, nodes=3, shards=1)
    model.kill(3)
    for child in range(1, 11):
        model.split(model.shards[0], SplitRequest(0, child, 0, 0))
        assert model.shards[child].leader != 3
