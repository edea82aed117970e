"""A node whose `nodes.json` has counted fewer changes of its address than the cluster's record."""

from pathlib import Path

import pytest

from quoit.cluster.state import LIVE, ClusterState, NodeRecord
from quoit.runtime.directory import DirectoryLock
from quoit.runtime.disk import RealDisk
from quoit.runtime.opening import DataDirectory
from quoit.runtime.record_file import write_record
from quoit.runtime.seams import RealClock
from tests.unit.runtime.test_driver import options

pytestmark = pytest.mark.slow


def moves_at_start(tmp_path: Path) -> int:
    settings, lock = options(tmp_path, ports=(0, 0)), DirectoryLock(tmp_path / "n1")
    directory = DataDirectory(settings, lock, RealClock())
    try:
        directory.open()
        directory.log.close()
        directory.engine.close()
    finally:
        lock.release()
    return settings.node.own.moves


@pytest.mark.parametrize(("recorded_port", "moves"), [(0, 2), (9, 3)])
def test_a_node_that_has_lost_the_file_goes_on_counting(
    tmp_path: Path, recorded_port: int, moves: int
) -> None:
    """Otherwise its peers would prefer the recorded address to the next one."""
    assert moves_at_start(tmp_path) == 0
    own = NodeRecord(id=1, name="n1", state=LIVE, peer_port=recorded_port, moves=2)
    write_record(RealDisk(str(tmp_path / "n1")), ClusterState(nodes=(own,)))
    for file in (tmp_path / "n1").glob("nodes.json*"):
        file.unlink()
    assert [moves_at_start(tmp_path) for _ in range(2)] == [moves, moves]
