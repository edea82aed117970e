"""A clock that was ahead moves the IDs of changes, and the times that a restore goes by."""

import time
from contextlib import closing

import pytest

import quoit
from quoit.backup.archive import Archive
from quoit.backup.place import open_place
from quoit.backup.restore import restore
from tests.known_limits import beyond
from tests.unit.node.backups.test_feed import Consumer
from tests.unit.node.backups.test_history import HOUR_MS, back_up, values, write
from tests.unit.node.expiry.test_clock_errors import Cluster as SkewedCluster
from tests.unit.node.harness import Cluster

pytestmark = pytest.mark.slow


@pytest.fixture
def archive(tmp_path):
    return Archive(open_place(str(tmp_path / "backups"), create=True))


@pytest.mark.parametrize("ahead_ms", [0, beyond("an ID does not name its store", 2 * HOUR_MS)])
def test_a_restored_store_refuses_the_ids_of_a_store_that_has_stopped(archive, tmp_path, ahead_ms):
    cluster = Cluster(1)
    clock = cluster.clock
    clock.wall_shift_ms = time.time_ns() // 1_000_000 - HOUR_MS - clock.wall_ms()
    write(cluster, "kept")
    back_up(cluster, archive)
    clock.wall_shift_ms += ahead_ms
    write(cluster, "lost")
    consumer = Consumer(cluster)
    consumer.read_all()

    restore(archive, tmp_path / "restored")
    with closing(quoit.connect(f"file:{tmp_path}/restored")) as db:
        db.set("new", 1)
        try:
            outcome = list(quoit.changes(db, start=consumer.after, block=False))
        except quoit.ChangesGone:
            outcome = "GONE"
    assert outcome == "GONE"


@pytest.mark.parametrize("is_in_use", [False, beyond("an ID does not name its store", True)])
def test_a_restored_store_refuses_the_ids_of_the_old_store(archive, tmp_path, is_in_use):
    """No clock is ahead: the old store's is an hour behind, and at most catches up."""
    cluster = Cluster(1)
    clock = cluster.clock
    clock.wall_shift_ms = time.time_ns() // 1_000_000 - HOUR_MS - clock.wall_ms()
    write(cluster, "kept")
    back_up(cluster, archive)
    restore(archive, tmp_path / "restored")
    with closing(quoit.connect(f"file:{tmp_path}/restored")) as db:
        db.set("new", 1)
        if is_in_use:
            clock.wall_shift_ms += time.time_ns() // 1_000_000 - clock.wall_ms()
        write(cluster, "lost")
        consumer = Consumer(cluster)
        consumer.read_all()
        try:
            outcome = list(quoit.changes(db, start=consumer.after, block=False))
        except quoit.ChangesGone:
            outcome = "GONE"
    assert outcome == "GONE"


@pytest.mark.parametrize("after", ["0", "+", beyond("`$` takes its node's time", "$")])
def test_a_consumer_on_a_follower_whose_clock_is_ahead_does_not_change_a_restore(archive, after):
    cluster = SkewedCluster()
    write(cluster, "old")
    back_up(cluster, archive)
    follower = cluster.follower()
    cluster.clocks[follower].ahead_ms = HOUR_MS
    Consumer(cluster, follower, after).read()
    cluster.clocks[follower].ahead_ms = 0
    write(cluster, "new")
    cluster.pass_ms(500)
    noted_us = cluster.clock.wall_ms() * 1000
    back_up(cluster, archive)
    assert values(archive, noted_us) == {b"new"}
