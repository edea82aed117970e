"""A long text that is almost a number is refused after one pass over it."""

from tests.unit.data.conftest import Shard

from quoit.data import longdouble

ALMOST = b"1" * 300_000 + b"x"
"""A pattern that tries every division of these digits needs half an hour."""


def test_sort_refuses_an_element_with_many_digits(shard: Shard) -> None:
    shard.run("RPUSH", "list", ALMOST)
    assert shard.run("SORT", "list").startswith(b"-ERR One or more scores")


def test_the_pattern_of_incrbyfloat_refuses_many_digits() -> None:
    assert longdouble._NUMBER.match(ALMOST) is None
