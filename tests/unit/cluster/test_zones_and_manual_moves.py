"""The limit in docs/how-to/change-a-cluster.md: a move by hand may give one zone most voters of a shard."""

import msgspec
import pytest

from quoit.base.slots import META_SHARD
from quoit.cli.status import sentence
from quoit.cluster.observed import fingerprint
from quoit.cluster.planning import begin_plan
from tests.known_limits import beyond
from tests.unit.cluster.site import Site

pytestmark = pytest.mark.slow
ZONES = dict(enumerate("abca", 1))


@pytest.mark.parametrize(
    "applies", [True, beyond("a move by hand ignores zones, and makes no plan due", False)]
)
def test_the_zones_are_restored_after_a_move_by_hand(applies):
    site = Site(founders=tuple(ZONES), shards=1)
    site.settings(split=False)
    for number, zone in ZONES.items():
        site.command("set", f"n{number}", zone=zone)

    def zones():
        return sorted(ZONES[one] for one in site.members_of(0))

    site.until(lambda: site.state.placed_for == fingerprint(site.state) and not site.unrest())
    assert zones() == ["a", "b", "c"]
    site.settings(rebalance=False)
    (spare,) = ZONES.keys() - site.members_of(0)
    site.operate("move", 0, spare, source=2)
    site.settings(rebalance=True)
    if applies:
        leader = site.cluster.members[site.cluster.leader(META_SHARD)]
        seen = leader.rebalancer.observed(site.cluster.clock.us)
        leader.cluster.propose(begin_plan(site.state, seen), lambda outcome: None)
    site.wait(12)
    assert site.all_well()
    assert zones() == ["a", "b", "c"]


def test_the_status_counts_nodes_that_can_be_lost_even_if_they_share_a_zone():
    """The workers of a machine share its zone, and fail together."""
    site = Site(3, shards=1)
    for name in ("n1", "n2"):
        site.command("set", name, zone="machine")
    site.wait(2)
    healthy, text = sentence(msgspec.to_builtins(site.cluster.members[3].status()))
    assert healthy
    assert "you can lose 1 more node" in text
