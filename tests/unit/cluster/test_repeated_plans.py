"""A placement of many shards holds up the record's leader, so it must not compute the same one again."""

import pytest

from quoit.cluster.changes import SetNode
from quoit.cluster.messages import Load
from quoit.cluster.planning import preview
from quoit.placement import shard_map
from tests.unit.cluster.model import SIZE, Model


@pytest.fixture
def placements(monkeypatch):
    """The arguments of each placement that is computed."""
    shard_map._balanced.cache_clear()
    calls, assign = [], shard_map.assign
    monkeypatch.setattr(shard_map, "assign", lambda *given: calls.append(given) or assign(*given))
    return calls


@pytest.fixture
def model():
    """Four nodes, whose leader gets no answer to its proposals."""
    model = Model(0, nodes=4, zones=9)
    model.until_settled()
    model.propose = lambda change, done: None
    return model


def plan_of(model):
    model.run(1)
    return preview(model.state, model.rebalancer.observed(model.now_us))


def test_a_placement_is_computed_once_while_the_shards_grow(model, placements):
    model.join()
    for size in (SIZE, 2 * SIZE, 3 * SIZE):
        for shard in model.shards.values():
            shard.bytes = size
        assert {step.bytes for step in plan_of(model).steps} == {size}
    assert len(placements) == 1


def test_a_repeated_plan_avoids_a_disk_only_while_it_is_full(model, placements):
    new = model.join()
    model.decommission(1)
    first = plan_of(model)
    assert any((step.add, step.remove) == (new, 1) for step in first.steps)
    model.loads = {new: Load(is_full=True)}
    assert not any((step.add, step.remove) == (new, 1) for step in plan_of(model).steps)
    model.loads = {}
    assert plan_of(model) == first
    assert len(placements) == 1


def test_a_placement_is_computed_anew_for_other_weights_zones_or_voters(model, placements):
    new = model.join()
    plan_of(model)
    model.weigh(new, 2)
    plan_of(model)
    model.change(SetNode(new, zone="z1"))
    plan_of(model)
    shard = model.shards[0]
    model.set(shard, shard.members.with_learner(new).with_voter(new))
    plan_of(model)
    assert len(placements) == 4


def test_a_preview_during_a_job_computes_another_placement(model, placements):
    """docs/explanation/placement.md states this limit."""
    del model.propose
    model.join()
    plan_of(model)
    assert model.state.running() and len(placements) == 2
