"""A run finds a base of an interrupted run, which is older than what the last backup has copied."""

import pytest

from quoit.backup.create import create
from quoit.backup.source import Source
from tests.unit.node.backups.test_feed_behind_damage import damage
from tests.unit.node.backups.test_history import Through, archive, back_up, values, write
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.splits.test_splitting import split

__all__ = ["archive"]


def leave_base(cluster, archive):
    def before(name, *_):
        if name == "LOG":
            raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        create(Source(Through(cluster, 1, before)), archive, full=True)


@pytest.mark.slow
def test_a_base_from_before_a_copied_split_does_not_undo_the_writes_of_the_new_half(archive):
    cluster = Cluster(1, segment_bytes=1 << 22)
    write(cluster, "old")
    back_up(cluster, archive)
    client, overlaps = Client(cluster, 1), [True]

    def before(name, *_):
        if name == "LOG" and overlaps and overlaps.pop():
            leave_base(cluster, archive)
            split(cluster)
            write(cluster, "new")
            assert client.ask("SET", "b", bytes(200_000)) == b"+OK\r\n"

    back_up(cluster, archive, before=before)
    # A part of the log reaches the damage if it begins at the tip, but not if it begins at the base.
    assert client.ask("SET", "b", bytes(100_000)) == b"+OK\r\n"
    assert client.ask("SET", "b", "<0>".ljust(300_000)) == b"+OK\r\n"
    damage(cluster, 0)
    assert values(archive, back_up(cluster, archive).moment) == {b"new"}
