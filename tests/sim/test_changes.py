"""The check FEED fails for each broken rule. The scenario `changes-through-everything` uses it."""

import pytest

from quoit.sim.checkers.changes import Offset, Writes
from quoit.sim.history import FAIL, OK, UNKNOWN


def problems_of(outcomes: list[str], got: list[int], stored: int, since_us: int = 0) -> list[str]:
    """What the check says if a consumer gets these writes of one key, and then nothing more."""
    problems: list[str] = []
    writes, offset = Writes(problems.append), Offset(b"1-1", since_us)
    for now_us, outcome in enumerate(outcomes, 1):
        writes.end(writes.begin(b"k", now_us, is_joint=False), outcome, now_us)
    for number in got:
        writes.got(offset, b"k", b"%d" % number)
    writes.decide(lambda key, value: int(value) == stored, 100)
    writes.got_nothing(offset, 100, is_final=True)
    return problems


@pytest.mark.parametrize(
    ("outcomes", "got", "stored", "problem"),
    [
        ([OK, OK], [1], 1, "is missing"),
        ([OK, OK], [0], 1, "is missing"),
        ([OK, UNKNOWN], [0], 1, "is missing"),
        ([OK, OK], [0, 0, 1], 1, "again or out of order"),
        ([OK, OK], [0, 1, 0], 1, "again or out of order"),
        ([OK], [0, 1], 0, "never happened"),
        ([OK, FAIL], [0, 1], 0, "never happened"),
        ([OK, UNKNOWN], [0, 1], 0, "never happened"),
    ],
)
def test_a_wrong_feed_fails(outcomes: list[str], got: list[int], stored: int, problem: str) -> None:
    assert problem in problems_of(outcomes, got, stored)[0]


def test_a_consumer_is_owed_only_the_writes_that_happened_after_its_start() -> None:
    assert not problems_of([OK, OK, FAIL, OK, UNKNOWN], [1, 3], stored=3, since_us=1)
