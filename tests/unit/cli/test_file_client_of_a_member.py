"""A `file:` client opens the directory of a member while that is gone, or while its disk is not mounted."""

from pathlib import Path

import pytest

import quoit
from quoit.cli.config import ServeConfig
from quoit.cli.worker_settings import remember_workers
from quoit.client.errors import DirectoryUnusable


def write_to(directory: Path) -> None:
    with quoit.connect(f"file:{directory}?idle_s=0") as client:
        client.set("key", "value")


@pytest.mark.slow
def test_it_creates_no_store_that_a_restarted_worker_would_serve(tmp_path: Path) -> None:
    remember_workers(ServeConfig(data_dir=str(tmp_path), workers=2))
    with pytest.raises(DirectoryUnusable, match="belongs to a worker"):
        write_to(tmp_path / "worker-2")
    assert not (tmp_path / "worker-2" / "node.json").exists()
