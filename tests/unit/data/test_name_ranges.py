"""Ranges of names in a sorted set need equal scores (docs/reference/commands.md)."""

import pytest
from tests.known_limits import beyond

from quoit.wire import resp

pytestmark = pytest.mark.parametrize(
    "step", [0, beyond("members above the lowest score count as greater than any name", 1)]
)


@pytest.fixture(autouse=True)
def members(shard, step):
    for rank, name in enumerate("abcd"):
        shard.run("ZADD", "z", rank * step, name)


def test_a_range_has_the_members_between_its_names(shard):
    assert shard.run("ZRANGEBYLEX", "z", "[b", "[c") == resp.bulk_array([b"b", b"c"])


def test_a_removal_keeps_the_members_before_its_range(shard):
    shard.run("ZREMRANGEBYLEX", "z", "[d", "+")
    assert shard.run("ZRANGE", "z", 0, -1) == resp.bulk_array([b"a", b"b", b"c"])
