"""How `?wait=` counts the time of a blocking command whose connection breaks again and again."""

import math

import pytest
import redis

from quoit.client.deadline import Deadline


@pytest.mark.parametrize(("waited_s", "goes_on"), [(7, False), (11, True)])
def test_a_wait_counts_if_it_breaks_within_a_third_of_the_limit(monkeypatch, waited_s, goes_on):
    """This limit is in errors.md."""
    now_s = 0
    monkeypatch.setattr("quoit.client.deadline.real_s", lambda: now_s)
    deadline, answers = Deadline(30), []
    deadline.begin()
    for _ in range(3):
        deadline.blocks(math.inf)
        now_s += waited_s
        answers.append(deadline.failed(redis.ConnectionError()))
    assert answers == [True, True, goes_on]
