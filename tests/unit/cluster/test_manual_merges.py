"""`quoit shard merge` while the shard below is in trouble."""

import pytest

from quoit.cluster.changes import BeginMerge
from tests.unit.cluster.site import Site
from tests.unit.node.harness import Client

pytestmark = pytest.mark.slow


def apart(lower, **settings):
    """Shard 0 is on the nodes `lower`. Shard 1, which has the key `a`, and the record are on n1 to n3."""
    site = Site(size=max(lower), **settings)
    site.settings(rebalance=False, split=False)
    for new, old in zip(sorted(lower - {1, 2, 3}), sorted({1, 2, 3} - lower), strict=True):
        site.join(new)
        site.wait(1)
        site.operate("move", 0, new, source=old)
    assert Client(site.cluster, 1).ask("SET", "a", "1") == b"+OK\r\n"
    return site


def merge(site):
    site.wait(2)
    site.cluster.members[1].cluster.propose(BeginMerge(1), lambda outcome: None)
    site.wait(3)


@pytest.mark.parametrize(
    ("away", "settings"),
    [((4, 5), {}), ((4,), {"consensus": "paxos", "quorum": "all"})],
    ids=["majority", "all"],
)
def test_a_merge_waits_until_the_shard_below_has_its_quorum(away, settings):
    site = apart({1, 4, 5}, **settings)
    for number in away:
        site.cluster.stop(number)
    merge(site)
    assert Client(site.cluster, 1).ask("INCR", "a") == b":2\r\n"
    for number in away:
        site.cluster.start(number)
    site.until(lambda: len(site.state.shards) == 1, 20)
    site.check_whole()


def test_a_merge_waits_until_the_shard_below_has_room():
    site = apart({4, 5, 6})
    for number in (4, 5, 6):
        site.cluster.disks[number].full()
    merge(site)
    assert Client(site.cluster, 2).ask("INCR", "a") == b":2\r\n"
    for disk in site.cluster.disks.values():
        disk.full(False)
    site.until(lambda: len(site.state.shards) == 1, 20)
    site.check_whole()


def test_a_merge_does_not_wait_for_a_minority():
    site = apart({1, 2, 4})
    site.cluster.stop(4)
    merge(site)
    assert len(site.state.shards) == 1
