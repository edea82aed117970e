"""Shards move, split and merge, and nodes crash, while consumers pause and change their nodes."""

import random

import pytest

from quoit.cluster.membership import Request
from quoit.cluster.state import ClusterState
from tests.unit.node.backups.test_feed import Consumer
from tests.unit.node.backups.test_history import end, lose_history, state
from tests.unit.node.backups.test_old_segments import restart, small
from tests.unit.node.harness import Client
from tests.unit.node.splits.test_splitting import keys

pytestmark = pytest.mark.slow


class Story:
    """shards     those that have slots; all have their copies on the same nodes
    consumers  each with the number of changes that were written before it began
    """

    def __init__(self, seed, copies, monkeypatch):
        self.rng = random.Random(seed)
        self.cluster = small(copies + 2, replication_factor=copies)
        self.shards, self.ended, self.written, self.consumers = [0], [], [], []
        monkeypatch.setattr(ClusterState, "has_ended", lambda _, shard: shard in self.ended)

    def holders(self):
        return [number for number, node in self.cluster.nodes.items() if 0 in node.replicas]

    def any_node(self):
        return self.rng.choice(sorted(self.cluster.nodes))

    def write(self, count=None):
        client = Client(self.cluster, self.cluster.leader())
        for key in self.rng.sample(keys(), count or self.rng.choice((1, 2, 8))):
            value = f"{len(self.written):0{self.rng.choice((1, 300))}}"
            assert client.ask("SET", key, value) == b"+OK\r\n"
            self.written.append((key, value))

    def move(self):
        cluster, holders = self.cluster, self.holders()
        source = self.rng.choice(holders)
        target = self.rng.choice([number for number in cluster.nodes if number not in holders])
        for shard in self.shards:
            for request in (
                Request(kind="move", shard=shard, node=target, source=source),
                Request(kind="remove-replica", shard=shard, node=source),
            ):
                leader = cluster.leader(shard)
                if source in cluster.nodes[leader].replicas[shard].core.members.everyone:
                    cluster.members[leader].membership.begin(request)
                    cluster.pass_s(2)
        assert not cluster.nodes[source].replicas

    def split_or_merge(self):
        cluster, shard = self.cluster, self.shards[-1]
        splitting, at = cluster.members[cluster.leader(shard)].splitting, state(cluster, shard)
        if len(self.shards) < self.rng.choice((2, 2, 3)):
            child = len(self.shards) + len(self.ended)
            assert splitting.begin(shard, (at.slot_low + at.slot_high) // 2, child, at.epoch) == ""
            self.shards.append(child)
            cluster.pass_s(2)
        else:
            assert splitting.give(shard, self.shards[-2], at.epoch) == ""
            cluster.pass_s(1)
            assert shard in state(cluster, self.shards[-2]).taken
            self.ended.append(self.shards.pop())
            end(cluster, shard)
            cluster.pass_s(1)

    def crash(self):
        cluster, victim = self.cluster, self.any_node()
        if len(self.holders()) < 3:
            restart(cluster, victim)
        else:
            cluster.power_off(victim)
            cluster.pass_s(2)
            for _ in range(3):
                self.write(8)
                cluster.pass_ms(200, tick_ms=50)
            cluster.start(victim)
        cluster.pass_s(2)
        for shard in self.ended:
            end(cluster, shard)

    def lose(self):
        lose_history(self.cluster, self.any_node())

    def subscribe(self):
        consumer = Consumer(self.cluster, self.any_node(), after="+")
        assert consumer.read() == [{"progress": "1"}]
        self.consumers.append((consumer, len(self.written)))

    def read(self, consumer, begun):
        """Read a few changes, check all so far, and return the reply."""
        consumer.node = self.rng.choice((consumer.node, self.any_node()))
        reply = consumer.read("COUNT", f"{self.rng.choice((1, 3, 30))}")
        assert consumer.seen == self.written[begun : begun + len(consumer.seen)]
        return reply


def tell(story, loses, steps):
    """Returns how many consumers end with GONE."""
    events = [story.write, story.move, story.split_or_merge] * 2 + [story.crash, story.subscribe]
    story.subscribe()
    for _ in range(steps):
        story.rng.choice(events + [story.lose] * loses)()
        if story.rng.random() < 0.5:
            story.write()
        if story.rng.random() < 0.3:
            reply = story.read(*story.rng.choice(story.consumers))
            assert loses or not isinstance(reply, str), reply
    gone = 0
    for consumer, begun in story.consumers:
        while isinstance(reply := story.read(consumer, begun), list):
            pass
        if reply is None:
            assert consumer.seen == story.written[begun:]
        else:
            assert loses, reply
            assert reply.startswith("GONE")
            gone += 1
    return gone


@pytest.mark.parametrize("loses", [False, True])
@pytest.mark.parametrize(("seed", "copies"), [(1, 1), (2, 1), (3, 3)])
def test_consumers_get_each_change_once_and_gone_only_after_a_loss(
    seed, copies, loses, monkeypatch
):
    tell(Story(seed, copies, monkeypatch), loses, steps=10)
