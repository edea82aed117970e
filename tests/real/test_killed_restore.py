"""A restore that is killed cannot clean up (docs/how-to/back-up-and-restore.md)."""

import signal
import subprocess
import sys

import pytest

from quoit.backup.archive import Archive
from quoit.backup.place import open_place
from tests.unit.node.backups.test_history import back_up, write
from tests.unit.node.harness import Cluster

pytestmark = pytest.mark.slow

IS_KILLED = """
import signal, sys
from quoit.backup import new_store
from quoit.cli.main import dispatch

new_store._index = lambda engine: signal.raise_signal(signal.SIGKILL)
dispatch(["backup", "restore", *sys.argv[1:]])
"""


def test_a_killed_restore_leaves_its_unfinished_store_beside_the_target(tmp_path):
    cluster, place, parent = Cluster(1), tmp_path / "backups", tmp_path / "parent"
    write(cluster, "v")
    back_up(cluster, Archive(open_place(str(place), create=True)))
    words = [sys.executable, "-c", IS_KILLED, place, parent / "then"]
    assert subprocess.run(words, capture_output=True, check=False).returncode == -signal.SIGKILL
    (left,) = parent.iterdir()
    assert left.name.startswith(".then.restoring-")
