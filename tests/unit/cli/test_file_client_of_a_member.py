"""A `file:` client opens the directory of a member while that is gone, or while its disk is not mounted."""

from pathlib import Path

import pytest

import quoit
from quoit.cli.config import ServeConfig
from quoit.cli.empty_directory import check_empty
from quoit.cli.listening import Unusable
from quoit.cli.worker_settings import remember_workers
from quoit.client.errors import DirectoryUnusable
from tests.known_limits import beyond


def write_to(directory: Path) -> None:
    with quoit.connect(f"file:{directory}?idle_s=0") as client:
        client.set("key", "value")


@pytest.mark.slow
def test_it_creates_no_store_that_a_restarted_worker_would_serve(tmp_path: Path) -> None:
    remember_workers(ServeConfig(data_dir=str(tmp_path), workers=2))
    with pytest.raises(DirectoryUnusable, match="belongs to a worker"):
        write_to(tmp_path / "worker-2")
    assert not (tmp_path / "worker-2" / "node.json").exists()


@pytest.mark.slow
@pytest.mark.parametrize(("link", "target"), [("store", "worker-2"), ("worker-2", "disk")])
def test_a_symbolic_link_does_not_hide_the_emptied_directory_of_a_worker(
    tmp_path: Path, link: str, target: str
) -> None:
    remember_workers(ServeConfig(data_dir=str(tmp_path), workers=2))
    (tmp_path / target).mkdir()
    (tmp_path / link).symlink_to(target)
    with pytest.raises(DirectoryUnusable, match="belongs to a worker"):
        write_to(tmp_path / link)
    assert not (tmp_path / target / "node.json").exists()


@pytest.mark.slow
@pytest.mark.parametrize(
    "has_client",
    [False, beyond("a client cannot tell it from a new one", True, raises=pytest.fail.Exception)],
)
def test_a_node_that_no_member_calls_refuses_its_emptied_directory(
    tmp_path: Path, has_client: bool
) -> None:
    if has_client:
        write_to(tmp_path)
    with pytest.raises(Unusable, match="if_empty is refuse"):
        check_empty([ServeConfig(data_dir=str(tmp_path), if_empty="refuse")], str(tmp_path), {})


@pytest.mark.slow
def test_a_program_may_have_a_file_workers_json_of_its_own(tmp_path: Path) -> None:
    (tmp_path / "workers.json").write_text('{"workers": 2}')
    write_to(tmp_path / "worker-1")
    assert (tmp_path / "worker-1" / "node.json").exists()


@pytest.mark.slow
def test_it_creates_a_store_whose_name_only_begins_like_that_of_a_worker(tmp_path: Path) -> None:
    remember_workers(ServeConfig(data_dir=str(tmp_path), workers=2))
    write_to(tmp_path / "worker-cache")
    assert (tmp_path / "worker-cache" / "node.json").exists()
