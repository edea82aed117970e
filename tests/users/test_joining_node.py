"""A joining node first hears from a peer that has missed the cluster's first password."""

from types import SimpleNamespace

import pytest

from quoit.base.slots import META_SHARD
from quoit.client.store import Pipe
from quoit.gateways.resp.gateway import RespGateway, RespSettings
from quoit.wire.handshake import PROTOCOL
from tests.unit.cluster.site import Site
from tests.unit.gateways.harness import encode

pytestmark = pytest.mark.slow

NEW = 4


class Line:
    """A client of one node of a `Site`. It has not logged in."""

    def __init__(self, site, number):
        self.site, self.pipe = site, Pipe()
        member = site.cluster.members[number]
        host = SimpleNamespace(member=member, commands=member.commands, kick=lambda: None)
        self.connection = RespGateway(RespSettings()).connect(host)
        self.connection.connection_made(self.pipe)

    def send(self, command):
        self.connection.data_received(encode(*command.split()))

    def take(self):
        """The next reply, or nothing if the node has closed the connection."""
        self.site.until(lambda: self.connection.flush() or self.pipe.replies or self.pipe.closed)
        return self.pipe.replies.pop(0) if self.pipe.replies else b""

    def __call__(self, command):
        self.send(command)
        return self.take()


@pytest.fixture
def site():
    """The new node has its number, but has not started."""
    site = Site(sealed=PROTOCOL, way_back_us=0)
    site.until(lambda: site.state.level == PROTOCOL)
    site.join(NEW)
    site.cluster.stop(NEW)
    site.wait(1)
    return site


def start_beside_an_outdated_peer(site):
    """The new node starts after `default` has got a password, and meets only a peer that has missed that."""
    cluster = site.cluster
    leader, (late, other) = cluster.leader(META_SHARD), cluster.followers(META_SHARD)
    for node in (leader, other):
        cluster.disconnect(late, node)
    assert Line(site, leader)("ACL SETUSER default >sesame") == b"+OK\r\n"
    cluster.start(NEW)
    for node in (leader, other):
        cluster.disconnect(NEW, node)
    site.wait(0.2)
    assert not cluster.members[NEW].users.all


def meet_the_others(site):
    for node in (1, 2, 3):
        site.cluster.connect(NEW, node)
    site.until(lambda: site.cluster.members[NEW].users.all)


def test_a_client_without_the_password_is_locked_out(site):
    start_beside_an_outdated_peer(site)
    early = Line(site, NEW)
    meet_the_others(site)
    assert early.pipe.closed


def test_a_client_without_the_password_changes_no_user(site):
    start_beside_an_outdated_peer(site)
    Line(site, NEW).send("ACL SETUSER late on nopass +@all")
    meet_the_others(site)
    site.wait(6)
    assert list(site.state.users) == ["default"]


def test_an_early_client_stays_if_the_password_comes_later(site):
    site.cluster.start(NEW)
    early = Line(site, NEW)
    site.wait(1)
    assert early("ACL SETUSER default >sesame") == b"+OK\r\n"
    assert early("PING") == b"+PONG\r\n"
