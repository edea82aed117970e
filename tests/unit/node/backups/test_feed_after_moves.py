"""After the only copy of a shard has moved, its former node still has the earlier changes."""

import pytest

from quoit.cluster.membership import Request
from quoit.cluster.state import ClusterState
from quoit.node.services.history import PASS, SEEK
from tests.known_limits import beyond
from tests.unit.node.backups.test_feed import Consumer, write
from tests.unit.node.backups.test_history import end, lose_history, state
from tests.unit.node.backups.test_old_segments import GONE, ask, restart, small
from tests.unit.node.harness import Client
from tests.unit.node.splits.test_splitting import split

pytestmark = pytest.mark.slow


def move(cluster, meanwhile=lambda: None):
    """Move the only copy of shard 0 to the other node."""
    source, target = cluster.leader(), cluster.follower()
    for node, request in (
        (source, Request(kind="move", shard=0, node=target, source=source)),
        (target, Request(kind="remove-replica", shard=0, node=source)),
    ):
        cluster.members[node].membership.begin(request)
        cluster.pass_s(2)
        meanwhile()
    assert not cluster.nodes[source].replicas


def split_write_and_merge(cluster, monkeypatch):
    """Returns the changes, some of which are in the log of the shard that ends."""
    split(cluster)
    written = write(cluster, "in two shards")
    cluster.members[cluster.leader(1)].splitting.give(1, 0, state(cluster, 1).epoch)
    cluster.pass_ms(500)
    assert state(cluster).taken == (1,)
    monkeypatch.setattr(ClusterState, "has_ended", lambda _, shard: shard == 1)
    end(cluster, 1)
    return written


@pytest.mark.parametrize("pauses", [False, True])
def test_a_consumer_gets_the_changes_from_before_a_move(pauses):
    cluster = small(2, replication_factor=1)
    consumer, written = Consumer(cluster), write(cluster, "first")
    consumer.read_all()
    written += write(cluster, "v" * 500)
    move(cluster)
    if pauses:
        cluster.members[1].feed.kept.clear()
    assert consumer.read_all() == written


def test_a_consumer_gets_the_changes_from_before_a_merge_and_a_move(monkeypatch):
    cluster = small(2, replication_factor=1)
    consumer, written = Consumer(cluster), write(cluster, "first")
    consumer.read_all()
    written += split_write_and_merge(cluster, monkeypatch) + write(cluster, "last")
    move(cluster)
    cluster.members[1].feed.kept.clear()
    assert consumer.read_all() == written


@pytest.mark.parametrize("is_lost", [False, True])
def test_a_former_node_that_has_not_seen_a_merge_names_no_start_before_it(is_lost, monkeypatch):
    """The reader would leave out the changes of the shard that has ended. Only the new node can name that."""
    cluster = small(2, replication_factor=1)
    consumer, written = Consumer(cluster), write(cluster, "first")
    consumer.read_all()
    moment = state(cluster).moment
    written += write(cluster, "second")
    move(cluster)
    written += split_write_and_merge(cluster, monkeypatch)
    cluster.members[1].feed.kept.clear()
    if is_lost:
        lose_history(cluster, cluster.leader())
        assert ask(cluster, SEEK, moment) is GONE
        assert consumer.read().startswith("GONE")
    else:
        assert consumer.read_all() == written


@pytest.mark.parametrize(("count", "has_merged"), [(2, False), (1, True), (2, True)])
def test_consumers_that_wait_at_the_same_id_go_on_after_a_move(count, has_merged, monkeypatch):
    cluster = small(2, replication_factor=1)
    if has_merged:
        split_write_and_merge(cluster, monkeypatch)
        lose_history(cluster, cluster.leader())
    consumers = [Consumer(cluster, after="+", stream="__keyspace@0__:order") for _ in range(count)]

    def wait_together():
        for consumer in consumers:
            consumer.send("BLOCK", "300")
        for consumer in consumers:
            assert not isinstance(consumer.take(), str)

    wait_together()
    Client(cluster, 1).ask("SET", "order", "first")
    wait_together()
    write(cluster, "does not match")
    move(cluster, wait_together)
    Client(cluster, 1).ask("SET", "order", "second")
    for consumer in consumers:
        assert consumer.read_all() == [("order", "first"), ("order", "second")]


@pytest.mark.parametrize("writes_first", [True, False])
def test_an_id_from_plus_outlasts_a_move_and_a_restart(writes_first):
    cluster = small(2, replication_factor=1)
    write(cluster, "too early")
    consumer = Consumer(cluster, after="+")
    consumer.read()
    written = write(cluster, "before the move", count=1) if writes_first else []
    move(cluster)
    for _ in range(3):
        written += write(cluster, "v" * 300)
    restart(cluster, cluster.leader())
    assert consumer.read_all() == written


@pytest.mark.parametrize(
    "crashes",
    [False, beyond("a crash just after a move can cost the history of the former node", True)],
)
def test_a_former_node_keeps_the_last_changes_before_its_removal(crashes):
    cluster = small(2, replication_factor=1)
    consumer, written = Consumer(cluster), write(cluster, "first")
    consumer.read_all()
    written += write(cluster, "second")
    source, target = cluster.leader(), cluster.follower()
    cluster.members[source].membership.begin(
        Request(kind="move", shard=0, node=target, source=source)
    )
    cluster.pass_s(2)
    cluster.still.add(source)
    cluster.members[target].membership.begin(Request(kind="remove-replica", shard=0, node=source))
    cluster.pass_ms(200)
    # The engine saves the removal, but the log has not handed its entries over yet.
    if crashes:
        cluster.held.add(source)
    cluster.still.clear()
    cluster.pass_ms(200)
    cluster.held.clear()
    restart(cluster, source)
    assert consumer.read_all() == written


def test_a_former_node_gives_its_changes_while_the_shard_moves_back():
    cluster = small(2, replication_factor=1)
    consumer, written = Consumer(cluster), write(cluster, "first")
    consumer.read_all()
    written += write(cluster, "v" * 500)
    move(cluster)
    source, target = cluster.leader(), cluster.follower()
    cluster.still.add(target)  # Its new replica stays empty.
    cluster.members[source].membership.begin(
        Request(kind="move", shard=0, node=target, source=source)
    )
    cluster.pass_ms(200)
    assert cluster.nodes[target].replicas[0].state.applied_index == 0
    cluster.members[1].feed.kept.clear()
    assert consumer.read_all() == written


def write_first_to_the_upper_half():
    """A store in which only shard 1 has a change from a client, and a consumer that has read all."""
    cluster = small(2, wanted=False, replication_factor=1)
    split(cluster)
    assert Client(cluster, 1).ask("SET", "a", "in the upper half") == b"+OK\r\n"
    cluster.pass_ms(10)
    consumer = Consumer(cluster)
    consumer.read_all()
    assert state(cluster, 1).origin < state(cluster).origin
    return cluster, consumer


def end_the_upper_half(cluster, monkeypatch, moves=True):
    """Returns the changes that it makes before and after the merge."""
    written = write(cluster, "in two shards")
    cluster.members[cluster.leader(1)].splitting.give(1, 0, state(cluster, 1).epoch)
    cluster.pass_ms(500)
    monkeypatch.setattr(ClusterState, "has_ended", lambda _, shard: shard == 1)
    end(cluster, 1)
    written += write(cluster, "last")
    if moves:
        move(cluster)
    cluster.members[1].feed.kept.clear()
    return written


@pytest.mark.parametrize("moves", [False, True])
def test_the_first_id_of_a_store_outlasts_the_end_of_its_shard(moves, monkeypatch):
    cluster, consumer = write_first_to_the_upper_half()
    written = consumer.seen + end_the_upper_half(cluster, monkeypatch, moves)
    assert consumer.read_all() == written


def test_the_first_id_from_plus_outlasts_a_merge_and_a_move(monkeypatch):
    cluster = small(2, wanted=False, replication_factor=1)
    split(cluster)
    ask(cluster, PASS, shard=1)
    cluster.pass_ms(10)
    consumer = Consumer(cluster, after="+")
    consumer.read()
    written = end_the_upper_half(cluster, monkeypatch)
    assert consumer.read_all() == written


@pytest.mark.parametrize("reason", ["foreign", "lost"])
def test_an_early_id_is_gone_after_a_merge_and_a_move_unless_a_log_shows_it(reason, monkeypatch):
    cluster, consumer = write_first_to_the_upper_half()
    former = cluster.leader()
    if reason == "foreign":
        consumer.after = f"{state(cluster, 1).origin // 1000 - 1}-0"
    end_the_upper_half(cluster, monkeypatch)
    if reason == "lost":
        lose_history(cluster, former)
    assert consumer.read().startswith("GONE")


@pytest.mark.parametrize(
    "moves", [False, beyond("a new copy does not show when the store's history began", True)]
)
def test_an_early_time_outlasts_the_end_of_its_shard(moves, monkeypatch):
    cluster, consumer = write_first_to_the_upper_half()
    consumer.after = str(state(cluster, 1).origin // 1000 + 1)
    written = consumer.seen + end_the_upper_half(cluster, monkeypatch, moves)
    assert consumer.read_all() == written
