"""No write is lost and nothing is left over, whatever the order of commands, faults and changes of shards."""

import pytest

from tests.unit.node.random_orders import check


@pytest.mark.slow
@pytest.mark.parametrize("seed", [0, 2])
def test_no_write_is_lost_in_a_random_order(seed):
    check(seed, steps=30)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(100, 400))
def test_no_write_is_lost_in_long_random_orders(seed):
    check(seed, steps=120)
