"""A directory that has lost `nodes.json`, but not its copy."""

from pathlib import Path

from quoit.cluster.state import ClusterState
from quoit.runtime.directory import DirectoryLock
from quoit.runtime.disk import RealDisk
from quoit.runtime.opening import DataDirectory
from quoit.runtime.record_file import write_record
from quoit.runtime.seams import RealClock
from tests.unit.runtime.test_driver import options


def founders_after_start(tmp_path: Path, listed: int) -> tuple[int, ...]:
    """Open the directory of node 1 with settings that name so many nodes."""
    settings, lock = options(tmp_path, ports=(0,) * listed), DirectoryLock(tmp_path / "n1")
    directory = DataDirectory(settings, lock, RealClock())
    try:
        directory.open()
        directory.log.close()
    finally:
        lock.release()
    return settings.node.founders


def test_a_member_that_starts_without_peers_does_not_become_the_only_founder(
    tmp_path: Path,
) -> None:
    """It would be the only voter of all shards, and acknowledge writes that the others never get."""
    founders_after_start(tmp_path, 3)
    write_record(RealDisk(str(tmp_path / "n1")), ClusterState())
    (tmp_path / "n1" / "nodes.json").unlink()
    assert founders_after_start(tmp_path, 1) == (1, 2, 3)
    assert (tmp_path / "n1" / "nodes.json").exists()


def test_a_node_whose_cluster_has_never_begun_can_get_other_founders(tmp_path: Path) -> None:
    founders_after_start(tmp_path, 2)
    (tmp_path / "n1" / "nodes.json").unlink()
    assert founders_after_start(tmp_path, 3) == (1, 2, 3)
