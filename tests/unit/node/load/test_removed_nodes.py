"""A node frees what it has kept for another one once that is removed."""

import pytest

from quoit.node.services import peers
from tests.unit.cluster.site import Site
from tests.unit.node.harness import Client

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def short_silence(monkeypatch):
    monkeypatch.setattr(peers, "_LEFT_US", 6_000_000)


class Listener:
    """A subscriber with a cache."""

    def receive(self, pattern, name, text):
        """Nobody publishes."""

    def miss(self):
        """It subscribes again at once."""

    def forget(self, keys):
        """Its cache is empty."""


def with_listener():
    site, listener = Site(size=4, shards=1), Listener()
    site.settings(rebalance=False, split=False)
    site.join(4)
    site.wait(1)
    member = site.cluster.members[4]
    member.channels.subscribe(listener, [b"cnews"], lambda: None)
    member.tracking.begin(listener, None)
    assert Client(site.cluster, 4).ask("SET", "k", "v") == b"+OK\r\n"
    return site


def test_nothing_is_kept_for_the_clients_of_a_removed_node():
    site = with_listener()
    site.cluster.stop(4)
    site.wait(3)
    site.insist("remove", "n4")
    site.cluster.pass_ms(8_000, tick_ms=100)
    for member in site.cluster.members.values():
        assert not member.links._kept
        assert member.channels._peers[4].names is None
        assert not member.tracking.peers


def test_the_subscriptions_of_an_absent_member_are_kept():
    site = with_listener()
    site.cluster.stop(4)
    site.cluster.pass_ms(8_000, tick_ms=100)
    assert site.cluster.members[1].channels._peers[4].names.receivers(b"cnews") == 1


def test_a_node_that_is_taken_back_tells_what_it_wants_again():
    site = with_listener()
    cluster = site.cluster
    for other in (1, 2, 3):
        cluster.disconnect(4, other)
    frozen = cluster.nodes.pop(4)
    site.wait(3)
    site.insist("remove", "n4")
    cluster.pass_ms(8_000, tick_ms=100)
    site.insist("recommission", "n4")
    site.wait(1)
    cluster.nodes[4] = frozen
    for other in (1, 2, 3):
        cluster.connect(4, other)
    site.wait(1)
    assert cluster.members[1].channels.receivers(b"cnews") == 1
    assert 4 in cluster.members[1].tracking.peers
