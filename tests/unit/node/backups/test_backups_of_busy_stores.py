"""A full backup reads the logs of the finished shards while it copies the others."""

import math
from types import SimpleNamespace

import pytest

from quoit.backup.archive import Archive
from quoit.backup.place import open_place
from tests.unit.node.backups.test_history import back_up, lose_history, state, values, write
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import key_in


@pytest.fixture
def archive(tmp_path, monkeypatch):
    # Each base counts as slow.
    monkeypatch.setattr("quoit.backup.create._CATCH_UP_S", -math.inf)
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


class SlowLink:
    """Is called before each command of a backup, and is its clock. A base takes 3 seconds, and an entry of
    shard 0 takes one. That shard gets `rate` entries a second.

    asked  the names of the commands that have taken time
    """

    def __init__(self, cluster, monkeypatch, rate):
        self.client, self.key, self.rate = Client(cluster, 1), key_in(cluster, 0), rate
        self.now_s = self.written = 0
        self.asked = []
        monkeypatch.setattr("quoit.node.services.history._PART_BYTES", 1)
        monkeypatch.setattr("quoit.backup.create._CATCH_UP_S", 2.0)
        clock = SimpleNamespace(monotonic=lambda: self.now_s)
        monkeypatch.setattr("quoit.backup.create.time", clock)

    def __call__(self, name, *numbers):
        if (name == "BASE" and len(numbers) == 1) or (name, *numbers[:1]) == ("LOG", 0):
            self.asked.append(name)
            self.now_s += 3 if name == "BASE" else 1
            assert self.now_s < 400, "the backup takes too long"
            while self.written < self.now_s * self.rate:
                self.written += 1
                self.client.ask("SET", self.key, "v")


def test_the_time_of_a_full_backup_does_not_double_with_each_shard(archive, monkeypatch):
    cluster = Cluster(1, shards=10)
    back_up(cluster, archive, before=SlowLink(cluster, monkeypatch, rate=2))


def test_a_log_that_is_read_faster_than_it_grows_is_read_between_all_bases(archive, monkeypatch):
    cluster = Cluster(1, shards=10)
    link = SlowLink(cluster, monkeypatch, rate=0.75)
    back_up(cluster, archive, before=link)
    assert "BASE BASE" not in " ".join(link.asked)
