"""A node is replaced because its flushes hang. The new node causes a split, whose upper half never begins
on the old one, but counts as a replica there."""

import pytest

from quoit.cluster.state import REMOVED
from tests.unit.cluster.site import Site

pytestmark = pytest.mark.slow


@pytest.fixture
def site():
    site = Site(4, shards=1)
    site.cluster.still.add(3)
    site.join(4)
    site.until(lambda: site.cluster.nodes[3].shards.unborn)
    site.insist("decommission", "n3")
    site.until(lambda: not site.cluster.nodes[3].replicas)
    return site


@pytest.mark.xfail(strict=True, reason="A half that waits for a flush holds up its node's removal.")
def test_it_is_removed_while_it_runs(site):
    site.until(lambda: site.state.node(3).state == REMOVED, 20)


def test_it_is_removed_once_it_is_stopped(site):
    site.cluster.stop(3)
    site.until(lambda: site.state.node(3).state == REMOVED, 20)
    site.wait(5)
    site.check_whole()
