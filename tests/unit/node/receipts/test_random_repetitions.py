"""Pipelines keep their order, whichever of their commands are repeated or arrive late."""

import pytest

from tests.mutants.hunt import find
from tests.mutants.patch import applied
from tests.unit.node.random_pops import Pops
from tests.unit.node.random_repetitions import check


@pytest.mark.slow
@pytest.mark.parametrize("seed", [0, 1])
def test_pipelines_keep_their_order(seed):
    check(seed)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(100, 150))
def test_pipelines_keep_their_order_with_more_seeds(seed):
    check(seed)


@pytest.mark.slow
def test_the_rounds_notice_a_repetition_that_undoes_a_later_write():
    with applied(find("xSameBatch")), pytest.raises(AssertionError, match="no order explains"):
        list(map(check, range(30)))


@pytest.mark.slow
@pytest.mark.parametrize("seed", [0, 1])
def test_each_job_reaches_one_worker(seed):
    check(seed, kind=Pops)


@pytest.mark.slow
def test_the_rounds_notice_a_job_that_does_not_go_back(monkeypatch):
    monkeypatch.setattr("quoit.node.services.returning.Return.put_back", lambda self, reply: None)
    with pytest.raises(AssertionError, match="came 0 times"):
        [check(seed, kind=Pops) for seed in range(30)]
