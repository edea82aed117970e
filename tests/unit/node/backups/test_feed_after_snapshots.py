"""Each node in turn was away for so long that it caught up from a snapshot. So each history has a gap, but
every entry is still on two nodes."""

import pytest

from quoit.backup.archive import Archive
from quoit.backup.place import open_place
from quoit.node.services.history import SEEK
from tests.unit.node.backups.test_feed import Consumer, write
from tests.unit.node.backups.test_history import back_up, lose_history, restorable, state
from tests.unit.node.backups.test_old_segments import GONE, ask, small
from tests.unit.node.splits.test_splitting import merge, split

pytestmark = pytest.mark.slow


def write_without(cluster, number, meanwhile=lambda: None):
    """Return the changes that the node misses."""
    written = []
    cluster.stop(number)
    cluster.settle()
    meanwhile()
    for count in range(4):
        written += write(cluster, f"{number}{count:200}")
        cluster.pass_ms(300)
    cluster.start(number)
    cluster.pass_ms(1000)
    return written


def restart_each_node(cluster):
    return [change for number in (1, 2, 3) for change in write_without(cluster, number)]


def test_a_backup_joins_the_histories_of_the_nodes(tmp_path):
    cluster, archive = small(), Archive(open_place(str(tmp_path)))
    back_up(cluster, archive)
    restart_each_node(cluster)
    back_up(cluster, archive)
    assert len(restorable(archive)) == 1


def limit(value, reason):
    return pytest.param(value, marks=pytest.mark.xfail(strict=True, reason=reason))


@pytest.mark.parametrize("has_id", [True, limit(False, "0 begins after the oldest snapshot")])
def test_a_consumer_joins_the_histories_of_the_nodes(has_id):
    cluster = small()
    consumer, written = Consumer(cluster), write(cluster, "first")
    if has_id:
        consumer.read_all()
    written += restart_each_node(cluster)
    assert consumer.read_all() == written


def history_with_a_gap(meanwhile=lambda cluster: None):
    """Only node 3 has a history. Return the cluster, a moment before its gap, and one at its beginning."""
    cluster = small()
    write(cluster, "first")
    early = state(cluster).moment
    for _ in range(4):
        write(cluster, "v" * 200)
        cluster.pass_ms(300)
    late = state(cluster).moment
    write_without(cluster, 3, lambda: meanwhile(cluster))
    lose_history(cluster, 1, 2)
    return cluster, early, late


def test_a_consumer_does_not_pass_a_gap_that_no_node_can_fill():
    cluster, early, late = history_with_a_gap()
    assert ask(cluster, SEEK, late) is GONE
    consumer = Consumer(cluster, after=str(early // 1000 + 1))
    while isinstance(reply := consumer.read(), list):
        pass
    assert reply.startswith("GONE")
    assert {value for _, value in consumer.seen} == {"v" * 200}


def test_a_node_that_has_missed_a_merge_names_no_start_before_it():
    """The reader would leave out the changes of the shard that has ended."""
    cluster, early, _ = history_with_a_gap(lambda cluster: (split(cluster), merge(cluster)))
    assert ask(cluster, SEEK, early) is GONE


def test_a_consumer_joins_the_histories_of_a_shard_that_has_ended():
    cluster = small()
    split(cluster)
    consumer, written = Consumer(cluster), write(cluster, "first")
    consumer.read_all()
    written += restart_each_node(cluster)
    merge(cluster)
    assert consumer.read_all() == written
