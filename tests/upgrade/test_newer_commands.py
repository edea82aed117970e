"""docs/how-to/upgrade.md: commands that an older release lacks work only when all nodes are upgraded."""

from types import SimpleNamespace

import pytest

from tests.known_limits import beyond
from tests.unit.node.messages.test_channels import Subscriber, publish
from tests.upgrade.releases import RELEASED, cluster_of, next_release, released


@pytest.mark.slow
@pytest.mark.parametrize("leader", [2, beyond("the older leader does not know BLPOP", 1)])
def test_a_blocking_pop_works_at_an_upgraded_node(leader):
    old = released(RELEASED[0])
    new = next_release(old.protocol)
    cluster = cluster_of({1: old, 2: new, 3: new}, way_back_us=1 << 50)
    cluster.lead(leader)
    client = cluster.client(3)
    ticket = client.send("BLPOP", "jobs", "1")
    cluster.pass_ms(3000)
    assert client.replies[ticket] == b"*-1\r\n"


@pytest.mark.slow
@pytest.mark.parametrize("publisher", [2, beyond("the older node answers PUBLISH by itself", 1)])
def test_a_subscriber_at_an_upgraded_node_gets_a_message(publisher):
    """f19666d accepts PUBLISH, but has no channels."""
    old = released("f19666d")
    old.load("gateways.resp.commands.pubsub")
    new = next_release(old.protocol)
    cluster = cluster_of({1: old, 2: new, 3: new}, way_back_us=1 << 50)
    subscriber = Subscriber(cluster, 3, b"cnews")
    cluster.pass_ms(2000)
    if publisher == 1:
        connection = SimpleNamespace(host=SimpleNamespace(member=cluster.members[1]))
        words = [b"PUBLISH", b"news", b"text"]
        old.part("gateways.resp.commands.pubsub").publish(connection, words, 0)
    else:
        publish(cluster, publisher, b"cnews")
    cluster.pass_ms(100)
    assert subscriber.got == [(b"cnews", b"text")]
