"""Shards split and merge while clients write, although all nodes are far from each other."""

from collections import deque

import pytest

from tests.unit.node.harness import Client, Cluster

STEP_MS = 10
FIRST, MIDDLE, LAST = "{b}", "{c}", "{a}"
"""Hash tags of the shards 0, 1 and 2."""


class Sites:
    """Three nodes with three shards. Each frame takes `one_way_ms`. Ten clients repeat `command`, in which
    `#` stands for the client's number."""

    def __init__(self, one_way_ms, command, **settings):
        self.cluster = cluster = Cluster(shards=3, **settings)
        cluster.pass_ms(100)
        cluster.slow = {(one, other) for one in cluster.nodes for other in cluster.nodes}
        self.under_way = deque([] for _ in range(one_way_ms // STEP_MS))
        self.command = command
        self.clients = deque(Client(cluster, cluster.leader()) for _ in range(10))
        self.pass_ms(1_000)

    def step(self):
        cluster = self.cluster
        for source, target, payload in self.under_way.popleft():
            cluster.nodes[target].on_frame(source, payload)
        self.clients.rotate()
        client = self.clients[0]
        if len(client.replies) == client.ticket:
            client.send(*self.command.replace("#", str(client.session.id)).split())
        cluster.pass_ms(STEP_MS)
        self.under_way.append(cluster.waiting)
        cluster.waiting = []

    def pass_ms(self, milliseconds, until=lambda: False):
        for _ in range(milliseconds // STEP_MS):
            if until():
                break
            self.step()
        return until()

    def splitting(self, shard):
        return self.cluster.members[self.cluster.leader(shard)].splitting

    def has_shards(self, count):
        nodes = self.cluster.nodes.values()
        return all(len(node.commands.router.all_shards) == count for node in nodes)

    def errors(self):
        replies = [reply for client in self.clients for reply in client.replies.values()]
        return [reply for reply in replies if reply.startswith(b"-")]


@pytest.mark.slow
def test_a_busy_shard_splits_although_its_lock_takes_long():
    sites = Sites(60, f"MSET {MIDDLE}# v {LAST}# v")
    assert sites.splitting(1).begin(1, 7_000, 3, 0) == ""
    assert sites.pass_ms(8_000, until=lambda: sites.has_shards(4))
    sites.pass_ms(1_500)
    assert not sites.errors()


@pytest.mark.slow
def test_a_busy_shard_takes_the_slots_of_its_neighbour_although_its_lock_takes_long():
    """Until then, nobody serves these slots."""
    sites = Sites(180, f"INCR {FIRST}#", election_timeout_us=1_500_000)
    assert sites.splitting(1).give(1, 0, 0) == ""
    assert sites.pass_ms(8_000, until=lambda: sites.has_shards(2))
    assert not sites.errors()


@pytest.mark.slow
@pytest.mark.parametrize("one_way_ms", [10, 40])
def test_a_shard_merges_although_it_is_the_home_of_one_transaction_after_another(one_way_ms):
    sites = Sites(one_way_ms, f"MSET {MIDDLE}# v {LAST}# v")
    assert sites.splitting(1).give(1, 0, 0) == ""
    assert sites.pass_ms(8_000, until=lambda: sites.has_shards(2))
    sites.pass_ms(1_500)
    assert not sites.errors()
