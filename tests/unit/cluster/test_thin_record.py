"""The status check also counts the voters of the cluster's record."""

import msgspec
import pytest

from quoit.base.slots import META_SHARD
from quoit.cli.health import sentence
from tests.unit.cluster.site import Site

pytestmark = pytest.mark.slow


def test_the_check_fails_while_only_the_record_has_too_few_replicas():
    site = Site(size=3, shards=1)
    # The record follows the factor even if `rebalance` is off, and the other shards do not.
    site.settings(rebalance=False, split=False, replication_factor=2)
    site.until(lambda: len(site.members_of(META_SHARD)) == 2 and site.all_well(), 20)
    leader = site.cluster.members[site.cluster.leader(META_SHARD)]
    # Hold back the operation that adds the third voter.
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(leader.membership, "attempt", lambda request: None)
        site.settings(replication_factor=3)
        site.wait(1)
        is_healthy, text = sentence(msgspec.to_builtins(leader.status()))
    assert not is_healthy
    assert "The cluster's record has only 2 of 3 replicas." in text
    assert "ring apply" not in text
    site.until(site.all_well, 20)
