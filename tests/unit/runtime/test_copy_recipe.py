"""The commands with which docs/how-to/run-a-cluster.md copies a store with one node."""

import re
import subprocess
from pathlib import Path

import pytest

from quoit.cli.main import dispatch
from quoit.node.config import NodeConfig, PeerAddress
from quoit.runtime.disk import RealDisk
from quoit.runtime.nodes_file import completed, view_of, write_view

GUIDE = Path(__file__).parents[3] / "docs" / "how-to" / "run-a-cluster.md"


def test_a_copy_does_not_share_a_linked_engine_with_the_original(tmp_path):
    (commands,) = re.findall(r"(?s)(mkdir -p copy/log\n.*?)quoit repair copy", GUIDE.read_text())
    for name in ("data/log/synced.mark", "data/log/1.log", "data/node.json", "elsewhere/table"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
    (tmp_path / "data" / "data").symlink_to(tmp_path / "elsewhere")
    subprocess.run(["sh", "-ec", commands], cwd=tmp_path, check=True)
    (tmp_path / "copy" / "data" / "table").unlink()
    assert (tmp_path / "elsewhere" / "table").exists()


@pytest.mark.parametrize("part", ["data", "log"])
def test_repair_warns_of_a_link(part, tmp_path, capsys):
    copy, nodes = tmp_path / "copy", (PeerAddress(1, "n1"),)
    node = completed(NodeConfig(node_id=1, cluster_id="local", nodes=nodes), None)
    write_view(RealDisk(str(copy)), view_of(node, nodes))
    assert dispatch(["repair", str(copy)]) == 0
    assert "is a link" not in capsys.readouterr().err
    (copy / part).symlink_to((copy / part).rename(tmp_path / "elsewhere"))
    assert dispatch(["repair", str(copy)]) == 0
    assert f"{part} is a link" in capsys.readouterr().err
