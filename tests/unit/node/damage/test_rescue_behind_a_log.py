"""A rescue from a node that is behind, and from one that has a later log but cannot use it."""

import pytest

from tests.unit.node.damage.test_rescue_after_lost_engine import losses, without_engine
from tests.unit.node.damage.test_survivors import KEYS, flush, rescued, survivor, write
from tests.unit.node.harness import Cluster

LATER = "the log of {} goes further than the rescued data, but its own data cannot be used"


def with_a_short_log():
    cluster = Cluster(log_tail_entries=1)
    for value in ("first", "second", "old"):
        write(cluster, value)
    flush(cluster)
    return cluster


def marked(cluster, number):
    return survivor(cluster, number, incomplete=True)


@pytest.mark.parametrize("unusable", [without_engine, marked])
def test_writes_that_only_a_log_without_data_has_count_as_a_loss(unusable):
    cluster = with_a_short_log()
    first, second = cluster.followers()
    behind = survivor(cluster, first)
    write(cluster, "new")
    node = unusable(cluster, second)
    assert rescued(behind, node) == dict.fromkeys(KEYS, "old")
    assert losses(behind, node) == [LATER.format(node.name)]


@pytest.mark.parametrize("unusable", [without_engine, marked])
def test_a_log_without_data_is_no_loss_beside_a_node_that_kept_up(unusable):
    cluster = with_a_short_log()
    first, second = cluster.followers()
    behind = survivor(cluster, first)
    write(cluster, "new")
    whole, node = survivor(cluster, cluster.leader()), unusable(cluster, second)
    assert rescued(behind, whole, node) == dict.fromkeys(KEYS, "new")
    assert not losses(behind, whole, node)
