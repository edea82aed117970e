"""The commands with which docs/how-to/run-a-cluster.md copies a store with one node."""

import re
import subprocess
from pathlib import Path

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
