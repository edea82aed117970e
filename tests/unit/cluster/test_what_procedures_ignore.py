"""A decommission ignores jobs on their way back (docs/explanation/what-acknowledged-means.md), and a plan
ignores that a node is slow (docs/explanation/placement.md)."""

import pytest
from msgspec.structs import replace

from quoit.cluster.changes import SetState
from quoit.cluster.messages import Load
from quoit.cluster.observed import HANGS_US
from tests.known_limits import beyond
from tests.unit.cluster.test_conditions import replacements
from tests.unit.cluster.test_decide import after, look, record
from tests.unit.cluster.test_observers import sealed_site
from tests.unit.node.blocking.test_late_returns import abandon, length


@pytest.mark.slow
@pytest.mark.parametrize(
    "leaves", [False, beyond("a decommission does not wait for jobs on their way back", True)]
)
def test_a_job_goes_back_when_its_push_gets_through(leaves):
    """The worker's node has no replica, so only the job could keep it."""
    site = sealed_site(founders=(1, 2, 3, 4), shards=1)
    site.settings(split=False)
    site.wait(2)
    cluster = site.cluster
    (node,) = cluster.nodes.keys() - site.members_of(0)
    abandon(cluster, node)
    cluster.edit = lambda source, _, frame: replace(frame, forwards=[]) if source == node else frame
    cluster.release()
    if leaves:
        site.insist("decommission", f"n{node}")
    site.wait(15)
    cluster.edit = None
    site.wait(6)
    assert length(cluster) == 1


@pytest.mark.parametrize(
    "sync_us", [HANGS_US + 1, beyond("a plan avoids only a disk that hangs", HANGS_US)]
)
def test_a_missing_replica_goes_to_the_node_with_the_quicker_disk(sync_us):
    state = record(nodes=5, shards=1)
    without = after(state, SetState(3, "dead"))

    def taker(loads):
        seen = look(state, loads=loads, connected=frozenset({1, 2, 4, 5}))
        (node,), _ = replacements(without, seen)
        return node

    usual = taker({})
    assert taker({usual: Load(sync_us=sync_us)}) != usual
