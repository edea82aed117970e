"""The limit in docs/explanation/what-acknowledged-means.md: between three and five replicas, a shard has four
voters, and one zone may have half of them."""

import pytest

from tests.unit.cluster.test_observers import sealed_site
from tests.unit.node.harness import Client

pytestmark = pytest.mark.slow
ZONES = dict(enumerate("abcab", 1))


def test_the_loss_of_a_zone_stops_a_shard_that_waits_for_its_fifth_replica():
    site = sealed_site(size=5, founders=tuple(ZONES), shards=1)
    cluster = site.cluster
    for number, zone in ZONES.items():
        site.command("set", f"n{number}", zone=zone)
    site.until(lambda: len({ZONES[one] for one in site.members_of(0)}) == 3 and not site.unrest())
    site.settings(replication_factor=5)
    core = cluster.nodes[3].replicas[0].core
    site.until(lambda: len(core.members.voters) == 4)
    zones = [ZONES[one] for one in core.members.voters]
    lost = [number for number, zone in ZONES.items() if zones.count(zone) == 2]
    assert len(lost) == 2
    for number in lost:
        cluster.stop(number)
    site.wait(8)
    client = Client(cluster, 3)
    ticket = client.send("SET", "", "1")  # This key is in slot 0.
    site.until(lambda: ticket in client.replies)
    assert client.replies[ticket].startswith(b"-CLUSTERDOWN")
    for number in lost:
        cluster.start(number)
    site.check_whole()
