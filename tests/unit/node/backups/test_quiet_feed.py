"""The ID of a consumer must stay within the history while nobody writes, at the cost of few entries."""

import pytest

from quoit.node.services.history import PASS
from tests.unit.node.backups.test_feed import Consumer, entries, write
from tests.unit.node.backups.test_history import lose_history
from tests.unit.node.backups.test_old_segments import small
from tests.unit.node.harness import Client, Cluster

OVER_AN_HOUR_MS = 3_700_000


def caught_up(shards):
    cluster = small(1, shards=shards)
    consumer = Consumer(cluster)
    assert write(cluster, "old") == consumer.read_all()
    consumer.seen.clear()
    return cluster, consumer


def pass_hours(cluster, *consumers):
    for _ in range(3):
        cluster.clock.wall_shift_ms += OVER_AN_HOUR_MS
        for consumer in consumers:
            consumer.read_all()


@pytest.mark.parametrize("shards", [1, 3])
def test_a_consumer_that_has_read_everything_outlives_the_history(shards):
    cluster, consumer = caught_up(shards)
    pass_hours(cluster, consumer)
    lose_history(cluster)
    pass_hours(cluster, consumer)
    cluster.members[1].feed.kept.clear()
    assert write(cluster, "new") == consumer.read_all()


@pytest.mark.parametrize("forgets", [False, True])
@pytest.mark.parametrize("shards", [1, 3])
def test_a_quiet_consumer_does_not_pass_an_erased_change(shards, forgets):
    cluster, consumer = caught_up(shards)
    pass_hours(cluster, consumer)
    write(cluster, "missed", 1)
    lose_history(cluster)
    pass_hours(cluster)
    if forgets:
        cluster.members[1].feed.kept.clear()
    assert consumer.read().startswith("GONE")


@pytest.mark.parametrize(("shards", "marks"), [(1, 1), (3, 9)])
def test_consumers_share_their_marks_and_need_none_behind_the_last_entry(shards, marks):
    cluster, consumer = caught_up(shards)
    before = entries(cluster)
    pass_hours(cluster, consumer, Consumer(cluster, after=consumer.after))
    assert entries(cluster) == before + marks


def test_a_read_does_not_fail_for_a_mark_that_only_renews_its_id():
    cluster, consumer = caught_up(2)
    history = cluster.members[1].history
    ask = history.ask
    history.ask = lambda one, done: done(b"-TRYAGAIN\r\n") if one.kind == PASS else ask(one, done)
    pass_hours(cluster)
    assert consumer.read() is None
    history.ask = ask
    cluster.clock.wall_shift_ms += 61_000
    assert consumer.read() == [{"progress": "1"}]


@pytest.mark.slow
def test_a_quiet_consumer_does_not_stop_the_reads_of_the_last_write_all_replica():
    cluster = Cluster(consensus="paxos", quorum="all")
    leader, (dead, last) = cluster.leader(), cluster.followers()
    consumer = Consumer(cluster, last)
    assert write(cluster, "v") == consumer.read_all()
    cluster.stop(dead)
    pass_hours(cluster, consumer)
    cluster.pass_ms(500)
    cluster.stop(leader)
    cluster.pass_ms(3000)
    client = Client(cluster, last)
    client.send("GET", "k0")
    cluster.pass_ms(100)
    assert client.replies == {1: b"$1\r\nv\r\n"}
