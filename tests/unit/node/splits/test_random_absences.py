"""A node that returns during a merge loses no key and keeps none too many, whatever it has missed."""

import pytest

from tests.unit.node.random_absences import check


@pytest.mark.slow
@pytest.mark.parametrize("seed", [0, 6, 17, 69])
def test_a_node_catches_up_with_the_splits_and_merges_that_it_has_missed(seed):
    check(seed, 3 if seed % 2 else 1)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(100))
def test_a_node_catches_up_after_many_other_absences(seed):
    check(seed, 3 if seed % 2 else 1)
