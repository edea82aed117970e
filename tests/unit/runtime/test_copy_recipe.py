"""The commands with which docs/how-to/run-a-cluster.md copies a store with one node."""

import os
import re
import shutil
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


@pytest.fixture
def store(tmp_path, capsys):
    directory, nodes = tmp_path / "store", (PeerAddress(1, "n1"),)
    node = completed(NodeConfig(node_id=1, cluster_id="local", nodes=nodes), None)
    write_view(RealDisk(str(directory)), view_of(node, nodes))
    for _ in range(2):
        assert dispatch(["repair", str(directory)]) == 0
    assert "warning" not in capsys.readouterr().err
    return directory


@pytest.mark.parametrize("part", ["data", "log"])
def test_repair_warns_that_it_changes_the_files_behind_a_link(part, store, tmp_path, capsys):
    elsewhere = (store / part).rename(tmp_path / "elsewhere")
    (store / part).symlink_to(elsewhere)
    before = set(elsewhere.iterdir())
    assert dispatch(["repair", str(store)]) == 0
    assert set(elsewhere.iterdir()) != before
    warning = capsys.readouterr().err
    assert f"{part} is a link" in warning
    assert "--accept-loss can damage the original" in warning


def test_repair_warns_of_a_copy_that_consists_of_hard_links(store, tmp_path, capsys):
    """Both directories have the same mark, so writes to one look like lost writes to the other."""
    shutil.copytree(store, tmp_path / "copy", copy_function=os.link)
    assert dispatch(["repair", str(tmp_path / "copy")]) == 0
    assert "hard link" in capsys.readouterr().err
