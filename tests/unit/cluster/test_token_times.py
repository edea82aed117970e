"""A join token gets its end from a node's clock, but the record judges it by the meta shard's time."""

import pytest

from quoit.cluster.changes import AddToken, Join
from quoit.cluster.state import NodeRecord
from tests.unit.node.harness import Cluster

HOUR_MS = 3_600_000
_AHEAD = pytest.mark.xfail(strict=True, reason="tokens expire early after a clock was ahead")


@pytest.mark.slow
@pytest.mark.parametrize("hours", [pytest.param(1, marks=_AHEAD), 3])
def test_a_new_token_is_valid_after_the_clock_was_two_hours_ahead(hours):
    cluster = Cluster(1, meta_shard=True)
    for shift_ms in 0, 2 * HOUR_MS, 0:
        cluster.clock.wall_shift_ms = shift_ms
        cluster.pass_s(2)
    token = AddToken("digest", cluster.clock.wall_ms() + hours * HOUR_MS)
    outcomes = []
    for change in token, Join(NodeRecord(id=0, name="n2"), "digest"):
        cluster.members[1].cluster.propose(change, outcomes.append)
        cluster.pass_ms(100)
    assert outcomes == ["", ""]
