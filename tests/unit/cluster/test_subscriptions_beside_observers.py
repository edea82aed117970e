"""A subscription waits for an observer unless that one is overdue on its present connection."""

import pytest

from tests.unit.cluster.test_observers import observed_site
from tests.unit.node.messages.test_channels import Subscriber, publish


@pytest.mark.slow
@pytest.mark.parametrize("frozen", [2, 4])
def test_a_subscription_waits_for_an_observer_that_has_just_connected_again(frozen):
    site = observed_site()
    cluster = site.cluster
    cluster.slow = {(1, frozen)}
    earlier = Subscriber(cluster, 1, b"cearlier")
    site.until(lambda: earlier.confirmed, seconds=2)
    cluster.release()
    site.tick()

    cluster.disconnect(1, 4)
    cluster.slow = {(1, 4)}
    cluster.connect(1, 4)
    client = Subscriber(cluster, 1, b"cnews")
    cluster.run()
    assert not client.confirmed
    cluster.release()
    cluster.run()
    assert client.confirmed
    publish(cluster, 4, b"cnews")
    assert client.got == [(b"cnews", b"text")]
