"""A node follows a symbolic link before `..` in its `data_dir`, but not all other code does."""

import os
from pathlib import Path

import pytest

from quoit.cli.serve_config import ServeConfig
from quoit.cli.server import _node_in
from quoit.cli.worker_settings import remember_workers
from tests.known_limits import beyond

pytestmark = pytest.mark.parametrize(
    "spelling", [os.path.realpath, beyond("`..` removes the name of a symbolic link here", str)]
)


@pytest.fixture
def data_dir(tmp_path: Path) -> Path:
    """A path that leads to releases/data."""
    (tmp_path / "releases" / "one").mkdir(parents=True)
    (tmp_path / "releases" / "data").mkdir()
    (tmp_path / "current").symlink_to("releases/one")
    return tmp_path / "current" / ".." / "data"


def test_the_list_of_workers_is_written_where_the_next_start_reads_it(data_dir, spelling):
    remember_workers(ServeConfig(data_dir=spelling(data_dir), workers=2, node_id=1))
    assert (data_dir / "workers.json").exists()


def test_a_command_finds_the_node_by_its_data_dir(data_dir, spelling):
    (data_dir / "node.json").touch()
    assert _node_in(spelling(data_dir))
