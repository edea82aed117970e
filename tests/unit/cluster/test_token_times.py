"""A join token gets its end from a node's clock, but the record judges it by the meta shard's time."""

import pytest

from quoit.cluster.changes import AddToken, Join
from quoit.cluster.state import NodeRecord
from quoit.gateways.admin.nodes import _TOKEN_MINUTES_MAX
from tests.unit.node.harness import Cluster

HOUR_MS = 3_600_000
_AHEAD = pytest.mark.xfail(strict=True, reason="tokens expire early after a clock was ahead")


def was_ahead(ms):
    """A node whose clock was ahead by so much, and is right again."""
    cluster = Cluster(1, meta_shard=True)
    for shift_ms in 0, ms, 0:
        cluster.clock.wall_shift_ms = shift_ms
        cluster.pass_s(2)
    return cluster


def join_with_new_token(cluster, valid_ms):
    """Why the cluster refuses a node with a token that was just created; "" if it does not."""
    token = AddToken("digest", cluster.clock.wall_ms() + valid_ms)
    outcomes = []
    for change in token, Join(NodeRecord(id=0, name="n2"), "digest"):
        cluster.members[1].cluster.propose(change, outcomes.append)
        cluster.pass_ms(100)
    created, joined = outcomes
    assert created == ""
    return joined


@pytest.mark.slow
@pytest.mark.parametrize("hours", [pytest.param(1, marks=_AHEAD), 3])
def test_a_new_token_is_valid_after_the_clock_was_two_hours_ahead(hours):
    assert join_with_new_token(was_ahead(2 * HOUR_MS), hours * HOUR_MS) == ""


def test_no_token_is_valid_until_the_difference_has_shrunk_to_seven_days():
    """This pins a limit of docs/how-to/change-a-cluster.md. The difference loses an hour in 100 hours."""
    longest_ms = _TOKEN_MINUTES_MAX * 60_000
    cluster = was_ahead((7 * 24 + 1) * HOUR_MS)
    for hours, is_valid in (0, False), (99, False), (2, True):
        cluster.clock.us += hours * HOUR_MS * 1000
        cluster.pass_s(1)
        refusal = join_with_new_token(cluster, longest_ms)
        assert refusal == "" if is_valid else "has expired" in refusal
