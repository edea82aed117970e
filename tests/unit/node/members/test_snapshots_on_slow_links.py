"""Snapshots over a link that needs seconds for each chunk."""

from collections import deque

import pytest

from quoit.cluster.membership import Request
from quoit.node.frames import encode_frame
from tests.unit.node.harness import Client, Cluster

pytestmark = pytest.mark.slow

MIB = 1 << 20


class SlowLink:
    """Delivers the frames of node 1 to node 2 in order, and needs `seconds_per_mib` for them."""

    def __init__(self, cluster, seconds_per_mib):
        self.cluster = cluster
        self.us_per_byte = seconds_per_mib * 1e6 / MIB
        self.queue = deque()
        self.free_us = 0
        cluster.edit = self

    def __call__(self, source, target, frame):
        if target != 2:
            return frame
        payload = encode_frame(frame)
        self.free_us = max(self.free_us, self.cluster.clock.us) + len(payload) * self.us_per_byte
        self.queue.append((self.free_us, payload))
        return None

    def tick(self):
        self.cluster.pass_ms(100, tick_ms=100)
        while self.queue and self.queue[0][0] <= self.cluster.clock.us:
            self.cluster.nodes[2].on_frame(1, self.queue.popleft()[1])
        if self.queue:
            self.cluster.nodes[2].links.sign_of_life(1, self.cluster.clock.us)


def copy(mibs, seconds_per_mib):
    """Copy values of these sizes. Returns how many MiB were sent, or None if the copy begins again."""
    cluster = Cluster(2, founders=(1,), replication_factor=1)
    client = Client(cluster, 1)
    for number, size in enumerate(mibs):
        assert client.ask("SET", f"{{a}}{number}", "v" * size * MIB) == b"+OK\r\n"
    link = SlowLink(cluster, seconds_per_mib)
    cluster.members[1].membership.begin(Request(kind="add-replica", shard=0, node=2))
    counters = cluster.nodes[1].counters
    for _ in range(5000):
        link.tick()
        if cluster.nodes[2].counters["snapshots_installed"]:
            return counters["snapshot_bytes"] // MIB
        if counters["snapshots_sent"] > 1:
            return None
    raise AssertionError("the copy neither ends nor begins again")


def test_only_the_first_chunks_are_repeated_while_they_are_on_their_way():
    assert copy([1] * 8, seconds_per_mib=4.5) <= 10


def test_repetitions_of_a_large_value_do_not_keep_the_next_chunk_waiting_until_the_copy_ends():
    assert copy([10, 1, 1], seconds_per_mib=2.5) == 12


def test_a_copy_begins_again_if_a_chunk_needs_a_minute():
    """docs/reference/limits.md states this limit."""
    assert copy([2, 1], seconds_per_mib=31) is None
