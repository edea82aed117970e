"""Consumers in a store in which nobody writes. Marks would keep their IDs within the history, but most of
these tests show what else such marks would do."""

import pytest

from tests.unit.node.backups.test_feed import Consumer, write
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


def outlast_history(cluster, *consumers):
    """These consumers keep reading while the history is erased. Then the node forgets its readers."""
    pass_hours(cluster, *consumers)
    lose_history(cluster)
    pass_hours(cluster, *consumers)
    cluster.members[1].feed.kept.clear()


@pytest.mark.xfail(
    strict=True,
    raises=AssertionError,
    reason="an ID grows older than the history even if nobody writes",
)
@pytest.mark.parametrize("pauses", [False, True])
@pytest.mark.parametrize("shards", [1, 3])
def test_a_consumer_that_has_read_everything_outlives_the_history(shards, pauses):
    cluster, consumer = caught_up(shards)
    outlast_history(cluster, *([] if pauses else [consumer]))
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


@pytest.mark.parametrize(("shards", "start"), [(1, "+"), (3, "time")])
def test_a_quiet_consumer_does_not_cost_a_stopped_one_its_place(shards, start):
    cluster, running = caught_up(shards)
    cluster.pass_ms(20)
    stopped = Consumer(cluster, after="+" if start == "+" else str(cluster.clock.wall_ms()))
    stopped.read()
    outlast_history(cluster, running)
    assert write(cluster, "new") == stopped.read_all()


@pytest.mark.slow
@pytest.mark.parametrize("trouble", ["stop", "hanging disk"])
@pytest.mark.parametrize("has_replica", [False, True])
def test_a_quiet_consumer_does_not_stop_the_reads_of_the_last_write_all_replica(
    has_replica, trouble
):
    cluster = Cluster(4, consensus="paxos", quorum="all")
    cluster.pass_ms(300)
    leader = cluster.leader()
    (outsider,) = (number for number, node in cluster.nodes.items() if not node.replicas)
    failed, last = (number for number in cluster.nodes if number not in (leader, outsider))
    consumer = Consumer(cluster, last if has_replica else outsider)
    assert write(cluster, "v") == consumer.read_all()
    if trouble == "stop":
        cluster.stop(failed)
    else:
        cluster.held.add(failed)
    pass_hours(cluster, consumer)
    cluster.pass_ms(500)
    cluster.stop(leader)
    cluster.pass_ms(3000)
    client = Client(cluster, last)
    client.send("GET", "k0")
    cluster.pass_ms(100)
    assert client.replies == {1: b"$1\r\nv\r\n"}


def test_a_cut_between_write_all_followers_does_not_stop_progress():
    cluster = Cluster(consensus="paxos", quorum="all")
    consumer = Consumer(cluster, cluster.follower(), "+", "__keyspace@0__:other")
    consumer.read()
    cluster.disconnect(*cluster.followers())
    pass_hours(cluster)
    write(cluster, "v", 1)
    assert consumer.read() == [{"progress": "1"}]
