"""A moving shard has four voters for a moment. docs/explanation/what-acknowledged-means.md says so."""

from itertools import product

import pytest

from quoit.cluster.membership import Request
from tests.unit.cluster.site import Site


@pytest.mark.slow
@pytest.mark.parametrize("consensus", ["raft", "paxos"])
@pytest.mark.parametrize(("role", "stops"), [("learners", False), ("voters", True)])
@pytest.mark.parametrize("cut_off", ["leader and source", "source and target"])
def test_a_partition_stops_a_moving_shard_only_while_it_has_four_voters(
    consensus: str, role: str, stops: bool, cut_off: str
) -> None:
    site = Site(size=5, shards=1, consensus=consensus)
    cluster, written = site.cluster, site.writer.written
    site.settings(rebalance=False, split=False)
    site.join(4)
    site.join(5)
    site.wait(3)
    leader = cluster.leader()
    source, other = sorted({1, 2, 3} - {leader})
    sides = (leader, source), (other, 4, 5)
    if cut_off == "source and target":  # As when the zone of both is lost.
        source, sides = leader, ((leader, 4), (source, other, 5))
    cluster.members[leader].membership.begin(Request(kind="move", shard=0, node=4, source=source))
    site.until(lambda: 4 in getattr(cluster.nodes[leader].replicas[0].core.members, role))
    links = list(product(*sides))
    for link in links:
        cluster.disconnect(*link)
    before = len(written)
    site.wait(6)
    assert (len(written) == before) == stops
    for link in links:
        cluster.connect(*link)
    site.until(lambda: len(written) > before)
    site.settings(rebalance=True)
    site.check_whole()
