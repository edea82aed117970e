"""Why `data/` must not be a link to another disk (docs/explanation/storage-and-damage.md)."""

import contextlib
import os
import shutil
from functools import partial
from pathlib import Path

import pytest

from tests.chaos.disks import LoopDisk, loop_disks_missing
from tests.real.nodes import Cluster, client_at, port_of, sure

pytestmark = [pytest.mark.real, pytest.mark.slow]


def test_a_node_accepts_more_than_the_disk_of_a_linked_engine_can_take(tmp_path: Path) -> None:
    if reason := loop_disks_missing(tmp_path):
        pytest.skip(reason)
    with contextlib.ExitStack() as stack:
        disk = LoopDisk(tmp_path / "small", 32)
        stack.callback(disk.remove)
        cluster = stack.enter_context(Cluster(tmp_path / "cluster").started(1))
        (node,) = cluster.nodes
        cluster.kill(node)
        data = tmp_path / "cluster" / node["name"] / "data"
        data.symlink_to(shutil.move(data, disk.place))
        cluster.revive()
        client = client_at(port_of(node))
        for number in range(80):
            assert sure(partial(client.set, f"k{number}", os.urandom(1 << 20)))
        assert sure(client.dbsize) == 80
