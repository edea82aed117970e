"""The pause of a dead node's decommission can end by itself (docs/how-to/change-a-cluster.md)."""

import pytest

from tests.known_limits import beyond
from tests.unit.cluster.test_interruptions import cancel, has_replicas, with_spare_node


@pytest.mark.long
@pytest.mark.parametrize(
    "restarts", [False, beyond("the node seems to have died during the pause", True)]
)
def test_the_decommission_of_a_dead_node_stays_paused(restarts):
    site = with_spare_node()
    site.cluster.stop(3)
    site.until(lambda: site.state.node(3).state == "dead")
    site.wait(2)
    site.insist("decommission", "n3")
    cancel(site)
    for number in (1, 2, 4) if restarts else ():
        site.cluster.stop(number)
        site.cluster.start(number)
    site.wait(12)
    assert len(site.state.jobs) == 1 and has_replicas(site, 3)
