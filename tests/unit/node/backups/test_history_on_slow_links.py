"""Consumers of changes and backups at a node whose link needs seconds for the parts that they ask for."""

from collections import Counter, deque

import pytest

from quoit.base import limits
from quoit.node.services.history import BASE, LOG, History, Question
from tests.unit.node.agreement.test_old_reads import isolate
from tests.unit.node.backups.test_feed import Consumer
from tests.unit.node.harness import Client, Cluster

FAR = 4
KEYS = 40
VALUE = "v" * 10_000


class FarSite:
    """The link to the node FAR needs `seconds` for all values, which nodes 1 to 3 have."""

    def __init__(self, seconds, shards=1, keys=KEYS // 2):
        self.cluster = cluster = Cluster(4, shards=shards, founders=(1, 2, 3))
        client = Client(cluster, 1)
        for number in range(keys):
            assert client.ask("SET", f"k{number}", VALUE) == b"+OK\r\n"
        cluster.pass_ms(200)
        self.us_per_byte = seconds * 1e6 / (keys * len(VALUE))
        self.queue = deque()
        self.free_us = 0
        self.deliver, cluster.deliver = cluster.deliver, self.send

    def send(self, source, target, payload):
        if target != FAR:
            self.deliver(source, target, payload)
            return
        self.free_us = max(self.free_us, self.cluster.clock.us) + len(payload) * self.us_per_byte
        self.queue.append((self.free_us, source, target, payload))

    def wait(self, seconds, until=()):
        """Let time pass, but only while the collection `until` is empty."""
        for _ in range(seconds * 10):
            if until:
                return
            self.cluster.pass_ms(100, tick_ms=100)
            while self.queue and self.queue[0][0] <= self.cluster.clock.us:
                self.deliver(*self.queue.popleft()[1:])

    def ask(self, kind, seconds=20):
        """The first byte of the reply to a backup's question, or None if it does not come in time."""
        replies = []
        self.cluster.members[FAR].history.ask(Question(kind, 0), replies.append)
        self.wait(seconds, replies)
        return replies[0][:1] if replies else None


@pytest.mark.slow
@pytest.mark.parametrize("block", ["0", "2000"])
def test_a_consumer_catches_up_if_the_parts_of_all_shards_need_four_seconds(block):
    site = FarSite(seconds=4, shards=4, keys=KEYS)
    consumer = Consumer(site.cluster, FAR)
    for _ in range(3):
        consumer.send("BLOCK", block)
        site.wait(20, consumer.client.replies)
        if consumer.take(0):
            break
    assert [key for key, _ in consumer.seen] == [f"k{number}" for number in range(KEYS)]


@pytest.mark.slow
@pytest.mark.parametrize("kind", [BASE, LOG])
def test_a_backup_gets_a_slow_part_when_it_asks_again(kind):
    site = FarSite(seconds=4)
    assert [site.ask(kind) for _ in range(3)] == [b"-", b"$", b"$"]


@pytest.mark.slow
def test_a_part_that_needs_over_fifteen_seconds_never_counts():
    """docs/reference/limits.md states this limit."""
    site = FarSite(seconds=16)
    assert site.ask(LOG) == b"-"
    site.wait(20)
    assert site.ask(LOG) == b"-"


@pytest.mark.slow
def test_nobody_waits_longer_for_a_slow_leader_that_was_replaced():
    site = FarSite(seconds=4)
    assert [site.ask(LOG) for _ in range(2)] == [b"-", b"$"]
    isolate(site.cluster, site.cluster.leader())
    assert site.ask(LOG, seconds=4) == b"-"


@pytest.mark.slow
def test_a_leader_counts_as_slow_only_for_a_minute():
    site = FarSite(seconds=4)
    assert site.ask(LOG) == b"-"
    site.wait(62)
    isolate(site.cluster, FAR)
    assert site.ask(LOG, seconds=4) == b"-"


@pytest.mark.slow
@pytest.mark.parametrize(("count", "is_answered"), [("200", False), ("10", True)])
def test_one_read_fetches_several_parts_even_beyond_its_time_out(count, is_answered):
    """docs/reference/limits.md states this limit."""
    site = FarSite(seconds=8, keys=100)
    consumer = Consumer(site.cluster, FAR)
    consumer.send("COUNT", count, "BLOCK", "1000")
    site.wait(6, consumer.client.replies)
    assert bool(consumer.client.replies) == is_answered
    site.wait(6, consumer.client.replies)
    assert consumer.take(0)


@pytest.fixture
def large_parts(monkeypatch):
    """A cluster whose shards have parts of which only a few fit into the queue to the node FAR."""
    cluster = Cluster(4, shards=12, founders=(1, 2, 3))
    for number in range(KEYS):
        assert Client(cluster, 1).ask("SET", f"k{number}", VALUE) == b"+OK\r\n"
    cluster.pass_ms(200)
    monkeypatch.setattr(limits, "PEER_QUEUE_BYTES_MAX", 100_000)
    return cluster


@pytest.mark.slow
def test_the_parts_of_many_shards_never_fill_the_queue_to_a_consumers_node(large_parts):
    cluster, deliver, sent = large_parts, large_parts.deliver, Counter()

    def count(source, target, payload):
        sent[source, target, cluster.clock.us] += len(payload)
        deliver(source, target, payload)

    cluster.deliver = count
    consumer = Consumer(cluster, FAR)
    consumer.send()
    cluster.pass_ms(500)
    assert consumer.take(0)
    assert [key for key, _ in consumer.seen] == [f"k{number}" for number in range(KEYS)]
    assert max(sent.values()) < limits.PEER_QUEUE_BYTES_MAX


@pytest.mark.slow
@pytest.mark.parametrize(("seconds", "parts"), [(1, 2), (16, 1)])
def test_a_part_waits_for_a_full_connection_as_long_as_its_node_may_wait(
    large_parts, seconds, parts
):
    cluster, sizes = large_parts, []
    leader = cluster.leader()

    def note(source, target, frame):
        sizes.extend(len(letter) for number, letter in frame.services if number == History.number)
        return frame

    cluster.edit = note
    cluster.nodes[leader].on_busy(FAR, True)
    for _ in range(3):
        cluster.members[FAR].history.ask(Question(LOG, 0), lambda reply: None)
    cluster.pass_s(seconds)
    cluster.nodes[leader].on_drained(FAR)
    cluster.run()
    assert sum(size > len(VALUE) for size in sizes) == parts
