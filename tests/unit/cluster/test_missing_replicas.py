"""Monitoring shows lost replicas, even if the cluster's record does not call their node dead."""

from pathlib import Path

import msgspec
import pytest

from quoit.cli.health import sentence
from quoit.cluster.changes import SetState
from quoit.cluster.state import DEAD, REMOVED
from quoit.gateways.admin.metrics import StatusCollector
from tests.unit.cluster.site import Site
from tests.unit.cluster.test_interruptions import with_spare_node

METRIC = "quoit_shard_missing_replicas"
SHORTFALL = "quoit_shard_voter_shortfall"
ALERTS = Path(__file__).resolve().parents[3] / "deploy" / "alerts.yaml"


def missing(site, metric=METRIC):
    """(shard, number of missing replicas) for each value above 0 that some node exports."""
    return {
        (sample.labels["shard"], sample.value)
        for member in site.cluster.members.values()
        for family in StatusCollector(member.status).collect()
        for sample in family.samples
        if sample.name == metric and sample.value
    }


@pytest.mark.slow
def test_the_replicas_of_a_removed_node_are_missing_until_they_are_replaced():
    site = Site(shards=1)
    site.settings(rebalance=False)
    site.cluster.stop(3)
    site.wait(6)
    assert not missing(site), "the node may only be restarting"
    for state in (DEAD, REMOVED):  # These are the steps of auto_join.
        site.cluster.members[1].cluster.propose(SetState(3, state), lambda outcome: None)
        site.until(lambda state=state: site.state.node(3).state == state)
    assert missing(site) == {("0", 1), ("record", 1)}
    site.join(4)
    site.wait(3)
    assert missing(site) == {("0", 1)}
    site.settings(rebalance=True)
    site.until(lambda: not missing(site), 10)


@pytest.mark.slow
def test_the_replicas_of_a_node_that_dies_during_its_decommission_are_missing():
    site = with_spare_node(shards=1)
    site.wait(2)
    site.cluster.held.add(4)
    site.insist("decommission", "n3")
    site.cluster.stop(3)
    site.until(lambda: ("0", 1) in missing(site), 30)
    assert site.state.node(3).state == "decommissioning"


@pytest.mark.slow
def test_a_gauge_shows_a_replica_that_was_removed_without_a_replacement():
    site = Site(size=3, shards=1)
    site.settings(rebalance=False, split=False)
    site.until(site.all_well)
    site.operate("remove-replica", 0, 1 if site.cluster.leader(0) == 3 else 3)
    site.wait(1)
    assert missing(site, SHORTFALL) == {("0", 1)}
    assert not missing(site), "no voter is on a dead or removed node"
    site.settings(rebalance=True, replication_factor=5)
    site.until(site.all_well, 20)
    assert not missing(site, SHORTFALL), "three nodes can hold only three replicas"


@pytest.mark.parametrize("metric", [METRIC, SHORTFALL])
def test_an_alert_wakes_somebody_if_replicas_stay_missing(metric):
    alerts = ALERTS.read_text().split("- alert: ")
    assert any(metric in one and "severity: page" in one for one in alerts)


@pytest.mark.slow
def test_the_check_fails_while_a_shard_has_fewer_replicas_than_the_nodes_could_hold():
    site = Site(size=3, shards=1)
    site.settings(rebalance=False, split=False)
    site.until(site.all_well)
    site.operate("remove-replica", 0, 1 if site.cluster.leader(0) == 3 else 3)
    site.wait(6)
    for member in site.cluster.members.values():
        is_healthy, text = sentence(msgspec.to_builtins(member.status()))
        assert not is_healthy
        assert "A shard has only 2 of 3 replicas." in text
    site.settings(rebalance=True)
    site.until(site.all_well, 20)


@pytest.mark.slow
def test_the_check_asks_for_no_more_replicas_than_there_are_nodes():
    site = Site(size=3, shards=1)
    site.settings(replication_factor=5)
    site.wait(3)
    assert site.all_well()
