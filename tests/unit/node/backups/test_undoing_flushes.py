"""The manual's way to the moment before a flush, also after a clock was ahead."""

import pytest

from quoit.backup.archive import Archive
from quoit.backup.flushes import find_flushes
from quoit.backup.place import open_place
from tests.unit.node.backups.test_history import HOUR_MS, back_up, values, write
from tests.unit.node.harness import Client, Cluster


@pytest.mark.slow
@pytest.mark.parametrize("ahead_ms", [0, HOUR_MS])
def test_the_moment_before_a_flush_has_all_earlier_writes(ahead_ms, tmp_path):
    cluster, archive = Cluster(1), Archive(open_place(str(tmp_path)))
    write(cluster, "first")
    back_up(cluster, archive)
    cluster.clock.wall_shift_ms = ahead_ms
    for value in ("second", "third", "last"):
        cluster.pass_ms(10)
        write(cluster, value)
        cluster.clock.wall_shift_ms = 0
    Client(cluster, 1).ask("FLUSHALL")
    back_up(cluster, archive)
    [flush], _ = find_flushes(archive)
    assert values(archive, flush.before) == {b"last"}
