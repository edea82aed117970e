"""A store that was set back to before a split knows nothing of a shard that its backups have."""

import pytest

from quoit.backup.archive import Archive
from quoit.backup.create import create
from quoit.backup.errors import Conflict
from quoit.backup.source import Source
from tests.unit.node.backups.test_history import (
    Through,
    archive,
    back_up,
    lose_history,
    values,
    write,
)
from tests.unit.node.harness import Cluster
from tests.unit.node.splits.test_splitting import split

__all__ = ["archive"]


@pytest.fixture
def set_back(archive):
    """A source for such a store. It has written more since, and lacks the entry that would betray it."""
    cluster, older_copy = Cluster(1), Cluster(1)
    for one in (cluster, older_copy):
        write(one, "old")
    split(cluster)
    back_up(cluster, archive)
    older_copy.pass_s(2)
    for _ in range(20):
        write(older_copy, "new")
    lose_history(older_copy)
    return Source(Through(older_copy, 1), wait_s=0)


@pytest.mark.parametrize("full", [False, True])
def test_a_store_from_before_a_split_is_told_to_name_another_place(archive, set_back, full):
    with pytest.raises(Conflict, match="name another place"):
        create(set_back, archive, full=full)
    assert len(archive.moments()) == 1


def test_a_full_backup_that_has_missed_the_other_past_is_continued(archive, set_back, tmp_path):
    (path,) = tmp_path.glob("at-*")
    whole = path.read_bytes()
    path.write_bytes(b"damage")
    full = create(set_back, Archive(archive.place))
    path.write_bytes(whole)
    made = create(set_back, archive)
    assert (made.previous, values(archive, made.moment)) == (full.moment, {b"new"})
