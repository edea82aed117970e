"""Gaps in the backups although the logs have everything (docs/how-to/back-up-and-restore.md)."""

import pytest

from quoit.backup.archive import Archive
from quoit.backup.create import create
from quoit.backup.place import open_place
from quoit.backup.source import Source
from quoit.node.services import history
from tests.unit.node.backups.test_backup_merges import give, take
from tests.unit.node.backups.test_history import (
    HOUR_MS,
    Through,
    back_up,
    end,
    restorable,
    state,
    values,
    write,
)
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.splits.test_splitting import split


@pytest.fixture
def archive(tmp_path, monkeypatch):
    # Otherwise a run on a busy machine would ask other questions.
    monkeypatch.setattr("quoit.backup.create._CATCH_UP_S", float("inf"))
    return Archive(open_place(str(tmp_path)))


def test_a_shard_that_ends_between_two_questions_leaves_no_gap(archive):
    cluster, asked, moments = Cluster(1, shards=3), [()], []
    back_up(cluster, archive)
    began = write(cluster, "old")

    def before(*words):
        if asked[-1][:2] == ("LOG", 1) and words == ("PASS", 1):
            moments.append(write(cluster, "between"))
            write(cluster, "new")
            cluster.pass_ms(500)
            give(cluster, 1, 0)
            take(cluster, 0)
            end(cluster, 1)
        asked.append(words)

    made = back_up(cluster, archive, before=before)
    [(_, newest)] = restorable(archive)
    assert began <= newest == made.moment
    assert values(archive, began) == {b"old"}
    back_up(cluster, archive)
    [(_, newest)] = restorable(archive)
    assert values(archive, moments[0]) == {b"between"}
    assert values(archive, newest) == {b"new"}


def test_a_merge_just_before_a_full_backup_leaves_a_gap_while_time_stands_still(archive):
    cluster = Cluster(1, shards=2)
    cluster.clock.wall_shift_ms = HOUR_MS
    write(cluster, "old")
    cluster.pass_ms(500)
    cluster.clock.wall_shift_ms = 0
    first = back_up(cluster, archive)
    give(cluster, 1, 0)
    take(cluster, 0)
    full = create(Source(Through(cluster, 1)), archive, full=True)
    (_, until), (again, newest) = restorable(archive)
    assert (until, again, newest) == (first.moment, first.moment + 2, full.moment)
    assert values(archive, until) == values(archive, again) == {b"old"}


def test_a_split_after_an_interrupted_first_run_leaves_a_gap_before_the_first_backup(archive):
    cluster = Cluster(1)
    write(cluster, "old")

    def before(name, *numbers):
        if name == "LOG":
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        back_up(cluster, archive, before=before)
    split(cluster)
    between = write(cluster, "new")
    first = back_up(cluster, archive)
    (_, until), (again, newest) = restorable(archive)
    assert until < between < again <= newest == first.moment
    assert values(archive, until) == {b"old"}
    assert values(archive, again) == {b"new"}


def test_a_merge_into_a_new_shard_during_a_full_backup_leaves_a_gap(archive, monkeypatch):
    monkeypatch.setattr(history, "_PART_BYTES", 1)
    cluster = Cluster(1, shards=2)
    write(cluster, "old")
    first = back_up(cluster, archive)

    def before(*words):
        if words == ("BASE", 0):
            cluster.pass_ms(500)
            assert Client(cluster, 1).ask("SET", "b", "in the lower half") == b"+OK\r\n"
        elif words == ("BASE", 1):
            split(cluster, at=1, child=2)
        elif words == ("SHARDS",) and 2 in cluster.nodes[1].serving and not state(cluster, 2).taken:
            give(cluster, 1, 2)
            take(cluster, 2)

    full = create(Source(Through(cluster, 1, before)), archive, full=True)
    (_, until), (again, newest) = restorable(archive)
    assert first.moment < until < again <= newest == full.moment
    assert values(archive, until) == values(archive, again) == {b"old"}


def test_a_first_run_that_two_others_overtake_leaves_a_gap_before_them(archive):
    cluster, others = Cluster(1), []
    write(cluster, "old")

    def before(name, *numbers):
        if name == "LOG" and not others:
            write(cluster, "new")
            others.append(create(Source(Through(cluster, 1)), archive, full=True))
            others.append(back_up(cluster, archive))

    slow = back_up(cluster, archive, before=before)
    last = back_up(cluster, archive)
    (_, until), (again, newest) = restorable(archive)
    assert slow.moment == until < again <= others[0].moment < newest == last.moment
    assert values(archive, until) == {b"old"}
    assert values(archive, again) == {b"new"}
