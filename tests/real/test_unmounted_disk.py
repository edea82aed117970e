"""`auto_join` cannot tell a disk that is not mounted from a lost one (docs/how-to/run-a-cluster.md)."""

import pytest

from tests.real import test_auto_join
from tests.real.nodes import PATIENCE_S, sure, until

pytestmark = [pytest.mark.real, pytest.mark.long]

machines = test_auto_join.machines


def test_a_start_without_the_disk_removes_the_node_whose_data_are_intact(machines):
    directory, disk = machines.place / "m3", machines.place / "disk"
    until((directory / "record.json").exists, "the copy of the record")
    machines.kill(3)
    directory.rename(disk)
    machines.start(3)
    machines.wait_whole(1, 2, 4)

    machines.lose(3)  # The mount hides the directory of node 4.
    disk.rename(directory)
    machines.start(3)
    assert machines.running[3].wait(PATIENCE_S) == 1
    machines.wait_for(3, "node 3 (m3) was removed")

    machines.lose(3)
    machines.start(3)
    machines.wait_whole(1, 2, 5)
    assert sure(lambda: machines.client(3).get("key")) == b"value"
