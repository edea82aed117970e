"""A plan for a shard without a leader starts from the record, which may not know the shard's voters."""

import pytest

from quoit.base.slots import META_SHARD
from tests.unit.cluster.site import Site

pytestmark = pytest.mark.slow


def test_a_job_is_planned_anew_if_it_has_overlooked_a_voter_on_a_lost_node():
    site = Site(6, founders=(1, 2, 3, 4, 5, 6), shards=3)
    cluster = site.cluster
    site.settings(split=False)
    site.wait(3)
    assert set(site.members_of(0)) == {2, 5, 6}
    site.operate("move", 0, 4, source=5)
    site.wait(0.5)
    cluster.stop(4)
    cluster.stop(6)
    recorder = cluster.leader(META_SHARD)
    cluster.stop(recorder)
    site.wait(1)
    cluster.start(recorder)
    site.wait(12)
    site.insist("decommission", "n4")
    site.insist("decommission", "n2")
    site.wait(6)
    assert [step.remove for step in site.state.running().steps if step.shard == 0] == [2]
    cluster.start(6)
    site.until(lambda: not site.unrest(), 30)
    site.check_whole()
