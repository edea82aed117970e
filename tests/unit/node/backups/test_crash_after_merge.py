"""The history gets the last entries of a shard that has ended only after the engine's next flush, with the
log write that clears the shard's log. Until then, only the process knows how far they are committed."""

import pytest

from quoit.backup.archive import Archive
from quoit.backup.place import open_place
from quoit.cluster.state import ClusterState
from tests.unit.node.backups.test_feed import Consumer, write
from tests.unit.node.backups.test_history import back_up, end, restorable
from tests.unit.node.harness import Cluster
from tests.unit.node.splits.test_splitting import merge

_LIMIT = pytest.mark.xfail(
    strict=True,
    raises=AssertionError,
    reason="a crash just after a merge can cost the history of the shard that has ended",
)
pytestmark = pytest.mark.parametrize(
    "durable", ["nothing", pytest.param("engine", marks=_LIMIT), "engine and log"]
)


def merge_and_crash(cluster, durable, monkeypatch):
    merge(cluster)
    if durable == "nothing":
        cluster.still.add(1)
    elif durable == "engine":
        cluster.held.add(1)
    monkeypatch.setattr(ClusterState, "has_ended", lambda _, shard: shard == 1)
    end(cluster, 1)
    cluster.power_off(1)
    cluster.still.clear()
    cluster.held.clear()
    cluster.start(1)
    cluster.pass_ms(500)
    end(cluster, 1)


@pytest.mark.slow
def test_a_consumer_gets_the_changes_before_the_merge(durable, monkeypatch):
    cluster = Cluster(1, shards=2)
    consumer, written = Consumer(cluster), write(cluster, "first")
    consumer.read_all()
    written += write(cluster, "second")
    merge_and_crash(cluster, durable, monkeypatch)
    assert consumer.read_all() == written


@pytest.mark.slow
def test_the_backups_have_no_gap(durable, monkeypatch, tmp_path):
    cluster, archive = Cluster(1, shards=2), Archive(open_place(str(tmp_path)))
    write(cluster, "first")
    back_up(cluster, archive)
    write(cluster, "second")
    merge_and_crash(cluster, durable, monkeypatch)
    back_up(cluster, archive)
    assert len(restorable(archive)) == 1
