"""Users are changed while a node of an older release leads the record."""

import pytest

from quoit.base.slots import META_SHARD
from quoit.cluster.state import SECURITY_LEVEL
from tests.upgrade.releases import cluster_of


@pytest.mark.slow
def test_catching_up_works_or_says_that_the_upgrade_is_not_finished(old, new):
    cluster = cluster_of({1: new, 2: old, 3: old})
    cluster.pass_ms(4000)
    cluster.lead(2, META_SHARD)
    outcomes = []
    cluster.members[1].users.catch_up(outcomes.append)
    cluster.pass_ms(2000)
    (outcome,) = outcomes
    assert "finish the upgrade" in outcome if old.protocol < SECURITY_LEVEL else not outcome
