"""A consumer can go on from an ID that it got in the middle of a merge."""

import pytest

from quoit.backup.archive import Archive
from quoit.backup.place import open_place
from quoit.cluster.state import ClusterState
from quoit.node.numbering import Claim, Counted
from tests.unit.node.backups.test_backup_merges import give, take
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
    assert cluster.nodes[1].replicas[1].drop_replies(0, cluster.clock.now_us())
    cluster.run()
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
