"""A node whose list of peers still names a node that the cluster has removed."""

import shutil
from pathlib import Path

import msgspec
import pytest

from quoit.base.errors import DataLost
from quoit.cluster.state import LIVE, REMOVED, NodeRecord
from quoit.runtime.directory import DirectoryLock
from quoit.runtime.disk import RealDisk
from quoit.runtime.driver import Driver
from quoit.runtime.nodes_file import read_view, view_of, write_view
from quoit.runtime.opening import DataDirectory
from quoit.runtime.record_file import write_record
from quoit.runtime.seams import RealClock
from tests.unit.runtime.test_driver import options, run, until


def leave_behind(tmp_path: Path, state: str, *, is_known: bool) -> None:
    """Make the directory of a node that has lost its log. Its copy of the record has a second node in this
    state. `is_known` says whether `nodes.json` has that node, too."""

    async def main() -> None:
        driver = Driver(options(tmp_path))
        await driver.start()
        await until(lambda: driver.member.cluster.state.nodes)
        await driver.stop()
        files, record = RealDisk(str(tmp_path / "n1")), driver.member.cluster.state
        nodes = (*record.nodes, NodeRecord(id=2, name="n2", state=state))
        write_record(files, msgspec.structs.replace(record, nodes=nodes))
        if is_known:
            both = options(tmp_path, ports=(0, 0)).node.nodes
            write_view(files, view_of(driver.options.node, both))

    run(main)
    shutil.rmtree(tmp_path / "n1" / "log")


def open_with_both(tmp_path: Path) -> list[int]:
    """Open the directory with settings that name both nodes, and return the nodes that count."""
    settings, lock = options(tmp_path, ports=(0, 0)), DirectoryLock(tmp_path / "n1")
    directory = DataDirectory(settings, lock, RealClock())
    try:
        directory.open()
        directory.log.close()
    finally:
        lock.release()
    return [node.id for node in settings.node.nodes]


def test_the_last_node_does_not_count_on_a_removed_one_to_repair_its_log(tmp_path: Path) -> None:
    """It would start as a damaged replica, and give up all records behind the damage."""
    leave_behind(tmp_path, REMOVED, is_known=False)
    with pytest.raises(DataLost, match="quoit repair"):
        open_with_both(tmp_path)
    view = read_view(RealDisk(str(tmp_path / "n1")))
    assert view is not None
    assert [node.id for node in view.nodes] == [1], "`quoit repair` refuses a node with peers"


@pytest.mark.parametrize(("state", "is_known"), [(REMOVED, True), (LIVE, False)])
def test_a_peer_counts_unless_both_files_say_that_it_has_left(
    tmp_path: Path, state: str, is_known: bool
) -> None:
    """Either file may be older than the peer's return to the cluster."""
    leave_behind(tmp_path, state, is_known=is_known)
    assert open_with_both(tmp_path) == [1, 2]


def test_the_last_node_knows_that_it_is_alone_from_the_copy_of_its_list(tmp_path: Path) -> None:
    leave_behind(tmp_path, REMOVED, is_known=False)
    (tmp_path / "n1" / "nodes.json").unlink()
    with pytest.raises(DataLost, match="quoit repair"):
        open_with_both(tmp_path)
