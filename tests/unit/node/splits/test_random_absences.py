"""A node that returns during a merge loses no key and keeps none too many, whatever it has missed."""

import pytest

from tests.unit.node.random_absences import check


@pytest.mark.slow
@pytest.mark.parametrize(("seed", "founders"), [(0, 1), (12, 1), (7, 3), (93, 3)])
def test_a_node_catches_up_with_the_splits_and_merges_that_it_has_missed(seed, founders):
    check(seed, founders)
