"""A restore or rescue whose node fails must tell the reason."""

import itertools

import pytest

from quoit.backup import new_store
from quoit.backup.errors import BackupError
from quoit.base.errors import DiskFault
from quoit.cluster.state import ClusterState
from quoit.node.node import Node


@pytest.mark.slow
@pytest.mark.parametrize("failing", [1, 2], ids=["before the data", "after the data"])
def test_a_node_that_fails_while_it_stops_leaves_no_store(tmp_path, monkeypatch, failing):
    begin_stop, runs = Node.begin_stop, itertools.count(1)

    def fail_once(node):
        if next(runs) == failing:
            raise DiskFault("writing the log: Input/output error")
        begin_stop(node)

    monkeypatch.setattr(Node, "begin_stop", fail_once)
    with pytest.raises(BackupError, match="Input/output error"):
        new_store.build_store(tmp_path / "new", lambda engine: 0, 0, ClusterState())
    assert not list(tmp_path.iterdir())
