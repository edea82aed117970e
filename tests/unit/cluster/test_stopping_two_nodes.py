"""Two nodes get SIGTERM together, as the workers of one machine do, or the pods that a manifest omits."""

import pytest

from quoit.cluster.membership import Request
from tests.known_limits import beyond
from tests.unit.cluster.site import Site

pytestmark = [pytest.mark.slow, pytest.mark.parametrize("consensus", ["raft", "paxos"])]


class ShardStopped(Exception):
    """The shard accepts no write while the two nodes are away."""


def _grown_to_five(consensus: str) -> Site:
    site = Site(size=5, shards=1, consensus=consensus)
    site.settings(rebalance=False, split=False)
    site.join(4)
    site.join(5)
    site.wait(3)
    return site


def _restart(site: Site, *numbers: int) -> None:
    """Raises ShardStopped, but only after checking that the shard has recovered and lost nothing."""
    cluster, written = site.cluster, site.writer.written
    for number in numbers:
        cluster.nodes[number].begin_stop()
    cluster.run()
    for number in numbers:
        cluster.stop(number)
    site.wait(1)
    before = len(written)
    site.wait(6)
    has_stopped = len(written) == before
    for number in numbers:
        cluster.start(number)
    site.settings(rebalance=True)
    site.check_whole()
    if has_stopped:
        raise ShardStopped


@pytest.mark.parametrize(
    "role", ["learners", beyond("both workers are voters", "voters", raises=ShardStopped)]
)
def test_a_shard_outlives_the_machine_between_whose_workers_it_moves(
    consensus: str, role: str
) -> None:
    """docs/how-to/run-a-cluster.md states this limit."""
    site = _grown_to_five(consensus)
    cluster = site.cluster
    leader = cluster.leader()
    cluster.members[leader].membership.begin(Request(kind="move", shard=0, node=4, source=leader))
    site.until(lambda: 4 in getattr(cluster.nodes[leader].replicas[0].core.members, role))
    _restart(site, leader, 4)


@pytest.mark.parametrize(
    "moved", [(4,), beyond("the added pods have two of three voters", (4, 5), raises=ShardStopped)]
)
def test_a_shard_outlives_added_pods_that_stop_without_a_decommission(
    consensus: str, moved: tuple[int, ...]
) -> None:
    """`kubectl apply` does that after `kubectl scale`, as docs/how-to/kubernetes.md says."""
    site = _grown_to_five(consensus)
    for target in moved:
        site.operate("move", 0, target, source=target - 3)
    _restart(site, 4, 5)
