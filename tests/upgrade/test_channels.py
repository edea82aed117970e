"""Channels while some nodes run a release that does not know them."""

import pytest

from tests.known_limits import beyond
from tests.unit.node.messages.test_channels import Subscriber, publish
from tests.upgrade.releases import PROJECT, Release, cluster_of, released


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


@pytest.mark.slow
@pytest.mark.parametrize("commit", ["8e21b0b2", beyond("it trusts any high number", "410f855e")])
def test_a_late_answer_for_a_newer_release_confirms_no_subscription(commit):
    new = Release(PROJECT)
    cluster = cluster_of({1: new, 2: new, 3: new}, way_back_us=1 << 50)
    cluster.pass_ms(2000)
    cluster.slow = {(2, 1), (3, 1)}
    Subscriber(cluster, 1, b"cnews")
    cluster.run()
    late, cluster.waiting, cluster.slow = cluster.waiting, [], set()
    cluster.stop(1)
    cluster.start_with(1, released(commit))
    for source, target, payload in late:
        cluster.nodes[target].on_frame(source, payload)
    cluster.pass_ms(2000)
    assert not Subscriber(cluster, 1, b"cother").confirmed
