"""Channels while some nodes run a release that does not know them."""

import pytest

from tests.unit.node.messages.test_channels import Subscriber, publish
from tests.upgrade.releases import cluster_of


@pytest.mark.slow
def test_nobody_subscribes_at_a_node_that_has_gone_back(old, new):
    cluster = cluster_of({1: new, 2: new, 3: new}, way_back_us=1 << 50, holding={1})
    Subscriber(cluster, 2, b"cnews")
    cluster.run()
    assert publish(cluster, 1, b"cnews") == 1
    cluster.replace(2, old)
    assert publish(cluster, 1, b"cnews") == 0
    client = Subscriber(cluster, 1, b"cnews")
    cluster.run()
    assert client.confirmed
    assert publish(cluster, 3, b"cnews") == 1
