"""Merging the sorted runs of millions of elements takes longer than reading and sorting them has."""

import random
from itertools import pairwise
from operator import itemgetter

import pytest

from quoit.data import deadline
from quoit.data.deadline import sorted_in_runs


@pytest.fixture(autouse=True)
def short_runs(monkeypatch):
    monkeypatch.setattr(deadline, "_RUN", 128)


@pytest.mark.slow
@pytest.mark.parametrize("reverse", [False, True])
def test_no_step_compares_more_than_a_part_of_the_items(reverse):
    compared = 0

    class Number(int):
        def __lt__(self, other):
            nonlocal compared
            compared += 1
            return int(self) < int(other)

    numbers = [Number(number) for number in range(8_000)]
    random.Random(1).shuffle(numbers)
    looks = [0]
    found = sorted_in_runs(numbers, lambda work: looks.append(compared), reverse=reverse)
    looks.append(compared)
    assert max(later - earlier for earlier, later in pairwise(looks)) < compared // 4
    assert found == sorted(range(8_000), reverse=reverse)


@pytest.mark.parametrize("reverse", [False, True])
@pytest.mark.parametrize("distinct", [1, 3, 100, 100_000])
@pytest.mark.parametrize("length", [0, 1, 128, 129, 256, 3_000])
def test_equal_items_keep_their_order(length, distinct, reverse):
    rng = random.Random(1)
    pairs = [(rng.randrange(distinct), place) for place in range(length)]
    found = sorted_in_runs(iter(pairs), lambda work: None, itemgetter(0), reverse=reverse)
    assert found == sorted(pairs, key=itemgetter(0), reverse=reverse)
