"""The change feed of a restored store while some of its shards have had no write."""

import pytest

from quoit.node.services import history
from quoit.node.services.splitting import Splitting
from quoit.shard.state import encode_state, state_key
from tests.unit.node.backups.test_feed import Consumer, now
from tests.unit.node.backups.test_history import lose_history, state
from tests.unit.node.backups.test_old_segments import restart
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.splits.test_splitting import merge, split


@pytest.fixture
def cluster():
    """A node whose state record is as backup/new_store.py leaves it."""
    cluster = Cluster(1)
    restored = state(cluster)
    cluster.stop(1)
    restored.moment = cluster.clock.wall_ms() * 1000
    restored.applied_index += 1
    cluster.engines[1].write([([], {state_key(0): encode_state(restored)})])
    cluster.engines[1].flush()
    cluster.start(1)
    cluster.settle()
    cluster.pass_ms(100)
    return cluster


def compact(cluster):
    """Compact all logs. If the feed was read, old segments keep the entries."""
    disk, replicas = cluster.nodes[1].disk, cluster.nodes[1].replicas
    disk.end_segment()
    cluster.pass_ms(10)
    disk.when_flushed(lambda now_us: None)
    cluster.pass_ms(10)
    disk.forget_entries(replicas, {shard: disk.log.reach(shard) for shard in replicas}, waits=True)
    cluster.pass_ms(100)


@pytest.mark.parametrize("after", ["0", "$"])
@pytest.mark.parametrize("question_ms", [0, 1])
def test_a_waiting_consumer_gets_the_first_write(cluster, after, question_ms, monkeypatch):
    service = cluster.members[1].history
    ask = service.ask

    def ask_later(question, done):
        cluster.clock.wall_shift_ms += question_ms
        ask(question, done)

    monkeypatch.setattr(service, "ask", ask_later)
    consumer = Consumer(cluster, after=after)
    consumer.send("BLOCK", "0")
    if question_ms:
        assert consumer.take(300) is ...
    Client(cluster, 1).ask("SET", "a", "1")
    consumer.take(300)
    assert consumer.seen == [("a", "1")]


@pytest.mark.parametrize(
    "troubles",
    [(restart,), (merge,), (merge, restart), (compact, restart), (merge, compact, restart)],
)
def test_a_shard_without_writes_hides_no_changes_of_another(cluster, troubles):
    split(cluster)
    time_ms = now(cluster)
    for value in "12":
        Client(cluster, 1).ask("SET", "a", value)  # The upper shard has this key.
        cluster.pass_ms(10)
    written = [("a", "1"), ("a", "2")]
    assert Consumer(cluster).read_all() == written
    for trouble in troubles:
        cluster.engines[1].flush()
        trouble(cluster)
    assert Consumer(cluster).read_all() == Consumer(cluster, after=time_ms).read_all() == written


@pytest.mark.parametrize("suffix", ["", "-1"])
def test_what_the_old_store_may_have_written_since_the_backup_is_gone(cluster, suffix):
    consumer = Consumer(cluster, after=now(cluster) + suffix)
    for step in (restart, split, lambda _: Client(cluster, 1).ask("SET", "a", "1"), merge):
        step(cluster)
        assert consumer.read().startswith("GONE")


def test_zero_does_not_wait_for_a_merged_shard_whose_log_is_gone(cluster, monkeypatch):
    split(cluster)
    with monkeypatch.context() as patch:
        # The segment with GIVE is deleted, and the next one has TAKE.
        patch.setattr(Splitting, "_take", lambda self, offer: None)
        cluster.members[1].splitting.give(1, 0, state(cluster, 1).epoch)
        lose_history(cluster)
    merge(cluster)
    Client(cluster, 1).ask("SET", "a", "1")
    assert Consumer(cluster).read_all() == [("a", "1")]


def test_zero_does_not_get_the_moment_of_the_backup_as_its_id(cluster, monkeypatch):
    monkeypatch.setattr(history, "_PART_BYTES", 1)
    split(cluster)
    merge(cluster)
    Client(cluster, 1).ask("SET", "a", "1")
    consumer = Consumer(cluster)
    consumer.read()
    cluster.members[1].feed.kept.clear()
    assert consumer.read_all() == [("a", "1")]


def test_a_flush_is_found_from_a_later_time_or_from_zero_if_the_answer_is_gone(cluster):
    before_restore = str(int(now(cluster)) - 600_000)
    Client(cluster, 1).ask("SET", "a", "1")
    cluster.pass_ms(100)
    later = now(cluster)
    cluster.pass_ms(100)
    Client(cluster, 1).ask("FLUSHALL")

    def flushes(after):
        return Consumer(cluster, after=after, stream="__keyspace@0__:no-such-key").read()

    assert flushes(before_restore).startswith("GONE")
    assert flushes(later) == flushes("0") == [{"type": "flush", "slots": "0-16383"}]
