"""`quoit rescue` meets a node that stopped between the two renames of a salvage."""

from contextlib import closing

import pytest

from quoit.cli.main import dispatch
from quoit.data.keys import physical_key
from quoit.node.config import NodeConfig, PeerAddress
from quoit.runtime.disk import RealDisk
from quoit.runtime.nodes_file import completed, view_of, write_view
from quoit.runtime.own_records import read_log
from quoit.runtime.quarantine import Quarantine
from quoit.storage.engine import RocksEngine

KEY = physical_key(0, b"key")


@pytest.mark.slow
def test_a_failed_rescue_does_not_keep_the_node_from_completing_its_salvage(tmp_path, capsys):
    old, nodes = tmp_path / "old", (PeerAddress(1, "n1"),)
    node = completed(NodeConfig(node_id=1, cluster_id="local", nodes=nodes), None)
    write_view(RealDisk(str(old)), view_of(node, nodes))
    with closing(RocksEngine(str(old / "data.new"))) as engine:
        engine.write([([], {KEY: b"value"})])
        engine.flush()
    (old / "data.damaged-1").mkdir()
    (old / "damage.json").write_text('{"salvages": "a bad block", "copied": 1}')

    assert dispatch(["rescue", str(old), "--into", str(tmp_path / "new")]) == 1
    assert "completes the salvage" in capsys.readouterr().err

    log = RealDisk(str(old / "log"))
    Quarantine(str(old), alone=True, node=1).repair(lambda: read_log(log), 1)
    with closing(RocksEngine(str(old / "data"))) as engine:
        assert engine.get(KEY) == b"value"
