"""One node of three starts from an older copy, and meets a peer that has been away since it was made."""

import pytest

from quoit.base.errors import InvariantViolated
from tests.known_limits import beyond
from tests.unit.node.damage.test_survivors import flush
from tests.unit.node.harness import Client, Cluster

pytestmark = pytest.mark.slow

UNKNOWN = "the peer that was away cannot know that the copy is old"


@pytest.mark.parametrize(
    ("meets_the_absent_one_first", "is_flushed"),
    [
        (False, False),
        (False, True),
        beyond(UNKNOWN, True, False),
        beyond(UNKNOWN, True, True, raises=InvariantViolated),
    ],
)
def test_one_older_copy_costs_no_acknowledged_write(meets_the_absent_one_first, is_flushed):
    cluster = Cluster()
    intact, (copied, absent) = cluster.leader(), cluster.followers()
    client = Client(cluster, intact)
    client.ask("SET", "k", "old")
    cluster.power_off(absent)
    image, engine = cluster.disks[copied].image(), cluster.engines[copied].crash(0)
    client.ask("SET", "k", "new")
    if is_flushed:
        flush(cluster)
    guard, own = client.node.links.guard, cluster.nodes[copied].links.guard.own
    guard.met(copied, own)
    guard.heard(copied, own.synced)
    cluster.power_off(copied)
    cluster.power_off(intact)

    cluster.disks[copied].restore(image)
    cluster.engines[copied] = engine
    cluster.start(copied)
    if meets_the_absent_one_first:
        cluster.start(absent)
        cluster.pass_s(2)
    assert guard.refusal(copied, cluster.nodes[copied].links.guard.own)
    cluster.power_off(copied)
    cluster.start(intact)
    if not meets_the_absent_one_first:
        cluster.start(absent)
    cluster.pass_s(2)
    assert Client(cluster, absent).ask("GET", "k") == b"$3\r\nnew\r\n"
