"""A connection between nodes whose queue moves but is never empty, as when many clients upload values."""

from unittest.mock import Mock

import pytest

from quoit.base import limits
from quoit.node.frames import Frame, encode_frame
from quoit.node.runner import Runner
from quoit.runtime.connections import PeerConnections
from quoit.runtime.dialer import Dialer
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.messages.test_channels import Subscriber, publish
from tests.unit.node.messages.test_tracking import Cache
from tests.unit.runtime.test_transport import address

UPLOAD = encode_frame(Frame())
"""Stands for a frame with a large value."""


class Link:
    """The leader's connection to a follower, with a real dialer. Each upload fills the socket."""

    def __init__(self):
        self.cluster = cluster = Cluster()
        self.leader, self.follower = cluster.leader(), cluster.follower()
        self.events = PeerConnections.__new__(PeerConnections)
        self.events._node, self.events._turns = cluster.nodes[self.leader], Mock()
        self.events._runner = Runner(lambda error: pytest.fail(repr(error)))
        self.dialer = Dialer(self.events, address(self.follower))
        self.events.dialers = {self.follower: self.dialer}
        self.dialer.current = Mock(write=self._write)
        self._deliver, cluster.deliver = cluster.deliver, self._send

    def _send(self, source, target, payload):
        if (source, target) == (self.leader, self.follower):
            self.dialer.send(payload)
        else:
            self._deliver(source, target, payload)

    def _write(self, payload):
        self._deliver(self.leader, self.follower, payload)
        if payload is UPLOAD:
            self.dialer.paused = True
            self.events.peer_busy(self.follower, True)

    def fill(self):
        self.cluster.run()
        for _ in range(4):
            self.dialer.send(UPLOAD)

    def move(self, uploads=12):
        """So many uploads arrive, and as many new ones begin to wait."""
        for _ in range(uploads):
            self.dialer.send(UPLOAD)
            self.dialer.paused = False
            self.dialer.pump()
            self.cluster.run()


@pytest.fixture
def link():
    return Link()


def test_a_write_gets_its_reply(link):
    link.fill()
    client = Client(link.cluster, link.follower)
    ticket = client.send("INCR", "n")
    link.move()
    assert client.replies == {ticket: b":1\r\n"}


def test_large_replies_do_not_pile_up_in_the_queue(link, monkeypatch):
    monkeypatch.setattr(limits, "REPLIES_TURN_BYTES_MAX", 1000)
    clients = [Client(link.cluster, link.follower) for _ in range(5)]
    clients[0].ask("SET", "a", "v" * 10_000)
    link.fill()
    for client in clients:
        client.send("GET", "a")
    for _ in range(40):
        link.move(1)
        assert link.dialer.waiting_bytes < 20_000
    assert all(client.ticket in client.replies for client in clients)


def test_messages_that_have_arrived_do_not_count_as_waiting(link, monkeypatch):
    monkeypatch.setattr("quoit.node.services.channels._LATE_BYTES_MAX", 250)
    client = Subscriber(link.cluster, link.follower, b"cnews")
    link.fill()
    for _ in range(20):
        publish(link.cluster, link.leader, b"cnews")
        link.move(4)
    assert (len(client.got), client.missed) == (20, 0)


def test_a_cache_goes_on_hearing_of_changes(link, monkeypatch):
    monkeypatch.setattr("quoit.node.services.tracking._LATE_BYTES_MAX", 10)
    cache = Cache(link.cluster, link.follower)
    link.cluster.run()
    cache.read("a")
    link.fill()
    cache.news()
    for key in ("first key", "second key", "third key", "a"):
        Client(link.cluster, link.leader).ask("SET", key, "1")
        link.move()
    assert cache.news() == [[b"a"]]


def test_a_write_whose_entry_waits_too_can_take_three_times_as_long_as_the_queue(link):
    """The manual states this limit. The queue has three uploads, besides the one in the socket."""
    link.cluster.held = {link.cluster.followers()[1]}
    link.fill()
    client = Client(link.cluster, link.follower)
    waits = []
    for pause in range(5):
        link.move(pause)
        client.ask("INCR", "n")
        waits.append(0)
        while client.ticket not in client.replies and waits[-1] < 20:
            link.move(1)
            waits[-1] += 1
    assert round(max(waits) / 4) == 3
