"""A consumer can go on from an ID that it got in the middle of a merge."""

import pytest

from quoit.backup.archive import Archive
from quoit.backup.place import open_place
from quoit.cluster.state import ClusterState
from quoit.node.numbering import Claim, Counted
from quoit.node.services.history import LOG
from tests.unit.node.backups.test_backup_merges import drop_given_replies, give, take
from tests.unit.node.backups.test_feed import Consumer, write
from tests.unit.node.backups.test_history import back_up, end, restorable, state
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.splits.test_merging import with_popped_jobs
from tests.unit.node.splits.test_splitting import merge


def test_an_id_between_two_entries_behind_the_end_of_a_shard_is_not_gone(monkeypatch):
    cluster = Cluster(1, shards=2)
    client = Client(cluster, 1)
    client.session.numbering = Counted(Claim(b"a secret", 1, again=0), 1)
    assert client.ask("INCR", "a") == b":1\r\n"
    consumer = Consumer(cluster)
    consumer.read_all()
    give(cluster, 1, 0, marks=True)
    client.ask("SET", "b", "in the taker")
    consumer.read_all()
    drop_given_replies(cluster, 1)
    take(cluster, 0)
    monkeypatch.setattr(ClusterState, "has_ended", lambda _, shard: shard == 1)
    end(cluster, 1)
    changes = write(cluster, "new")
    cluster.members[1].feed.kept.clear()  # This happens after a minute.
    assert Consumer(cluster, after=consumer.after).read_all() == changes


@pytest.mark.slow
@pytest.mark.parametrize("crashes", [False, True])
def test_the_deletion_of_receipts_before_a_merge_is_no_change_and_no_gap(
    monkeypatch, tmp_path, crashes
):
    cluster, archive = with_popped_jobs(monkeypatch), Archive(open_place(str(tmp_path)))
    back_up(cluster, archive)
    consumer = Consumer(cluster)
    consumer.read_all()
    cluster.pass_ms(1_200)
    leader = cluster.leader(1)
    replica = cluster.nodes[leader].replicas[1]
    cluster.members[leader].splitting.give(1, 0, replica.state.epoch)
    assert replica.inflight
    if crashes:
        cluster.step()
        cluster.power_off(leader)
        cluster.start(leader)
        cluster.settle()
    merge(cluster)
    assert state(cluster).taken == (1,)
    changes = write(cluster, "new")
    assert Consumer(cluster, after=consumer.after).read_all() == changes
    made = back_up(cluster, archive)
    assert [last for _, last in restorable(archive)] == [made.moment]


@pytest.mark.slow
def test_shards_that_end_while_a_reader_waits_for_another_one_are_not_gone(monkeypatch):
    cluster, ended = Cluster(shards=4), set()
    monkeypatch.setattr(ClusterState, "has_ended", lambda _, shard: shard in ended)
    for shard, leader in enumerate((2, 1, 1, 1)):
        if cluster.leader(shard) != leader:
            core = cluster.nodes[cluster.leader(shard)].replicas[shard].core
            core.transfer(leader, cluster.clock.us)
            cluster.pass_ms(100)
    consumer = Consumer(cluster, after="+", stream="__keyspace@0__:orders:*")
    consumer.read()
    cluster.clock.wall_shift_ms += 61_000  # The consumer is due to get a newer ID.
    asked = cluster.members[1].history.asked

    def delay_the_log(source, target, frame):
        if any(question.kind == LOG and node == 2 for _, question, _, node in asked.values()):
            cluster.slow.add((2, 1))
        return frame

    for giver in (3, 2):
        assert Client(cluster, 2).ask("SET", "b", "in shard 0") == b"+OK\r\n"
        cluster.edit = delay_the_log
        if giver == 3:
            consumer.send("BLOCK", "2000")
        cluster.pass_ms(120)
        cluster.members[1].splitting.give(giver, giver - 1, state(cluster, giver).epoch)
        cluster.pass_ms(150)
        assert state(cluster, giver - 1).taken == (giver,)
        ended.add(giver)
        end(cluster, giver)
        cluster.edit = None
        cluster.release()
        cluster.run()
    assert consumer.take() == [{"progress": "1"}]
