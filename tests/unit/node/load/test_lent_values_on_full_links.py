"""Many transactions on keys of their own, whose values a link cannot carry within the time for locking."""

from collections import deque

import pytest

from quoit.base import limits
from quoit.base.slots import slot_of
from tests.known_limits import beyond
from tests.unit.node.harness import Client, Cluster

pytestmark = pytest.mark.slow

SCALE = 100
"""Values, queues and the speed of the link are so many times smaller than real ones."""
VALUE = "v" * (1_000_000 // SCALE)
BYTES_PER_TICK = 125_000 // SCALE
"""This is 100 Mbit/s."""
HIGH_WATER = (1 << 20) // SCALE
SENT_AGAIN = "each attempt of a transaction gets its values anew, however full the link is"


class Link:
    """Carries the frames from the leader of shard 1 to that of shard 0, as a Dialer does.

    queue  [unsent bytes, payload] of each frame
    peak   the most bytes that it has had
    """

    def __init__(self):
        self.cluster = cluster = Cluster(3, shards=3)
        self.source, self.target = cluster.leader(1), cluster.leader(0)
        assert self.source != self.target
        self.queue = deque()
        self.peak = 0
        shard_of = cluster.nodes[1].commands.router.slot_to_shard
        self.tags = {shard_of[slot_of(tag.encode())]: f"{{{tag}}}" for tag in "abcdef"}

    def slow_down(self):
        node = self.cluster.nodes[self.source]
        turn = self.cluster.turn

        def slow_turn(number):
            if number != self.source:
                turn(number)
                return
            effects = node.end_turn()
            if effects.write is not None:
                self.cluster.writes[number] = effects.write
            self.cluster.frames += [(number, *frame) for frame in effects.urgent]
            for peer, payload in effects.frames:
                if peer == self.target:
                    self.queue.append([len(payload), payload])
                else:
                    self.cluster.frames.append((number, peer, payload))
            self.peak = max(self.peak, self.size())
            if self.size() > HIGH_WATER:
                node.on_busy(self.target, True)

        self.cluster.turn = slow_turn

    def size(self):
        return sum(left for left, _ in self.queue)

    def tick(self):
        room = BYTES_PER_TICK
        while self.queue and self.queue[0][0] <= room:
            left, payload = self.queue.popleft()
            room -= left
            self.cluster.deliver(self.source, self.target, payload)
        if self.queue:
            self.queue[0][0] -= room
        node = self.cluster.nodes[self.source]
        if self.target in node.links.busy and self.size() < HIGH_WATER // 4:
            node.on_busy(self.target, False)
        self.cluster.pass_ms(10)


def burst(count):
    """Send so many transactions at once, and a small read of another client after two seconds.
    Returns the link, the replies to the transactions, and that to the read."""
    link = Link()
    here, there = link.tags[0], link.tags[1]
    other, *clients = (Client(link.cluster, link.target) for _ in range(count + 1))
    for number in range(count):
        assert other.ask("SET", f"{there}{number}", VALUE) == b"+OK\r\n"
    link.slow_down()
    for number, client in enumerate(clients):
        client.send_exec(f"INCR {here}{number}", f"STRLEN {there}{number}")
    for _ in range(200):
        link.tick()
    read = other.send("GET", f"{there}other")
    for _ in range(1500):
        if read in other.replies and all(client.replies for client in clients):
            break
        link.tick()
    return link, [client.replies[1] for client in clients], other.replies[read]


@pytest.fixture(autouse=True)
def small_queue(monkeypatch):
    monkeypatch.setattr(limits, "PEER_QUEUE_BYTES_MAX", limits.PEER_QUEUE_BYTES_MAX // SCALE)


@pytest.mark.parametrize("count", [10, beyond(SENT_AGAIN, 60)])
def test_lent_values_do_not_fill_the_queue_to_the_coordinator(count):
    link, _, _ = burst(count)
    assert link.peak < limits.PEER_QUEUE_BYTES_MAX


@pytest.mark.parametrize("count", [10, beyond(SENT_AGAIN, 35)])
def test_a_burst_that_the_link_carries_in_three_seconds_lets_other_clients_read(count):
    _, _, reply = burst(count)
    assert reply == b"$-1\r\n"


@pytest.mark.parametrize("count", [10, beyond(SENT_AGAIN, 15)])
def test_some_transactions_of_a_burst_succeed(count):
    """The votes for the first ones wait behind the values for the others."""
    _, replies, _ = burst(count)
    assert any(reply.startswith(b"*2") for reply in replies)
