"""A full backup reads the logs of the finished shards while it copies the others."""

import pytest

from quoit.backup.archive import Archive
from quoit.backup.place import open_place
from tests.unit.node.backups.test_history import back_up, lose_history, state, values, write
from tests.unit.node.harness import Cluster


@pytest.fixture
def archive(tmp_path, monkeypatch):
    # Each base counts as slow.
    monkeypatch.setattr("quoit.backup.create._CATCH_UP_S", -1.0)
    return Archive(open_place(str(tmp_path)))


@pytest.mark.parametrize("shards", [1, 2])
def test_a_full_backup_ends_although_a_log_grows_as_fast_as_it_is_read(
    archive, monkeypatch, shards
):
    monkeypatch.setattr("quoit.node.services.history._PART_BYTES", 1)
    cluster, asked = Cluster(1, shards=shards), []

    def before(name, *numbers):
        asked.append(name)
        assert len(asked) < 300, "the backup does not end"
        if name == "BASE" or (name, *numbers[:1]) == ("LOG", 0):
            write(cluster, "new")

    write(cluster, "old")
    made = back_up(cluster, archive, before=before)
    assert values(archive, made.moment) == {b"new"}


def test_a_full_backup_needs_no_entries_from_before_its_last_base(archive):
    cluster, copied = Cluster(1, shards=3), []

    def before(name, *numbers):
        if name == "BASE":
            copied.append(numbers[0])
            if numbers == (1,):
                write(cluster, "new")
                cluster.pass_ms(300)  # The home forgets its decision.
            elif numbers == (2,):
                lose_history(cluster)

    made = back_up(cluster, archive, before=before)
    assert copied == [0, 1, 2]
    assert values(archive, made.moment) == {b"new"}


def test_an_idle_shard_gets_no_marks_while_others_are_copied(archive):
    cluster, indexes = Cluster(1, shards=3), set()

    def before(name, *numbers):
        if name == "BASE":
            indexes.add(state(cluster).applied_index)

    back_up(cluster, archive, before=before)
    assert len(indexes) == 1
