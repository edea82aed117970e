"""Splits of shards that run more commands than `split_ops`."""

import itertools

import pytest

from quoit.cluster.changes import BeginSplit
from quoit.shard import replica
from tests.unit.cluster.site import Site
from tests.unit.node.harness import Client

pytestmark = pytest.mark.slow


@pytest.fixture
def site(monkeypatch):
    """One node with one shard, which gets 250 reads per second, spread evenly over its slots."""
    # The sample of slots is then renewed within a second, as on a node that is really busy.
    monkeypatch.setattr(replica, "_SAMPLE_EVERY", 1)
    site = Site(size=1, founders=(1,), shards=1)
    client, numbers = Client(site.cluster, 1), itertools.count()

    def read():
        for number in itertools.islice(numbers, 20):
            client.send("GET", f"key{number}")

    site.writer.write = read
    site.wait(20)
    return site


def test_the_load_before_a_split_is_no_reason_for_another_one(site):
    site.settings(split_ops=160)
    site.wait(10)
    assert len(site.state.shards) == 2


def test_the_middle_of_a_shards_load_leaves_out_the_slots_that_it_has_lost(site):
    site.writer.write = lambda: None
    member = site.cluster.members[1]
    member.cluster.propose(BeginSplit(0, 10_000), lambda outcome: None)
    site.until(lambda: len(site.state.shards) == 2)
    assert 4000 < member.rebalancer.shards[0].middle < 6000


def test_commands_that_reach_every_shard_are_no_reason_for_a_split(site):
    client, numbers = Client(site.cluster, 1), itertools.count()

    def count():
        for _ in range(20):
            client.ask("DBSIZE")
        for number in itertools.islice(numbers, 4):
            client.ask("GET", f"key{number}")

    site.writer.write = count
    site.wait(3)
    site.settings(split_ops=160)
    site.wait(2)
    assert len(site.state.shards) == 1
