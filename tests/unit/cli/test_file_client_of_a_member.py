"""A `file:` client opens the directory of a member while that is gone, or while its disk is not mounted."""

import subprocess
import sys
from pathlib import Path

import msgspec
import pytest

import quoit
from quoit.base.errors import BadRequest
from quoit.cli import join
from quoit.cli.config import ServeConfig
from quoit.cli.empty_directory import check_empty
from quoit.cli.listening import Unusable, known_cluster
from quoit.cli.ports import choose
from quoit.cli.shared import FAILED
from quoit.cli.worker_settings import remember_workers
from quoit.client.errors import DirectoryUnusable
from quoit.node.config import NodeConfig, PeerAddress
from quoit.runtime.disk import RealDisk
from quoit.runtime.nodes_file import view_of, write_view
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
def test_it_does_not_advise_to_start_a_worker_without_its_supervisor(tmp_path: Path) -> None:
    """That node would serve its keys without the password and the TLS of the machine's directory."""
    remember_workers(ServeConfig(data_dir=str(tmp_path), workers=2))
    directory, nodes = tmp_path / "worker-2", (PeerAddress(1, "n1"), PeerAddress(2, "n2"))
    config = NodeConfig(node_id=2, cluster_id="local", nodes=nodes)
    write_view(RealDisk(str(directory)), view_of(config, nodes))
    with pytest.raises(DirectoryUnusable, match="belongs to a worker") as refusal:
        write_to(directory)
    assert f"--data-dir {directory}" not in str(refusal.value)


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


OPENS_ITS_DIRECTORY = """
import os, sys
import quoit
from quoit.cli import process, serve

step = process.run_node

def late(options, *arguments):
    with quoit.connect(f"file:{options.data_dir}?idle_s=0") as client:
        client.set("key", "value")
    return step(options, *arguments)

process.run_node = late
process.started = lambda: os._exit(0)
sys.exit(serve.main(sys.argv[1:]))
"""


@pytest.mark.slow
@pytest.mark.parametrize(
    ("founders", "if_empty", "serves"),
    [(2, "check", False), (2, "create", True), (1, "check", True)],
)
def test_a_founder_serves_a_store_that_appears_during_its_start_only_if_it_has_listened(
    tmp_path: Path, founders: int, if_empty: str, serves: bool
) -> None:
    """A node and a program start together when their machine boots without the disk."""
    resp, admin, peer = choose(5, 0)[0]
    words = ["--data-dir", str(tmp_path), "--node-id", "1", "--if-empty", if_empty]
    for k in range(founders):
        words += ["--peers", f"{k + 1}=127.0.0.1:{peer + 10 * k}/{resp + 10 * k}/{admin + 10 * k}"]
    command = [sys.executable, "-c", OPENS_ITS_DIRECTORY, *words]
    result = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert result.returncode == (0 if serves else FAILED), result.stderr
    if not serves:
        assert "during the start" in result.stderr
        # The next start recognizes the store by this, and listens for the other members.
        assert [node.peer_port for node in known_cluster(tmp_path).nodes] == [0]


@pytest.mark.slow
def test_nor_does_a_listed_node_serve_one_that_appears_before_it_joins(tmp_path: Path) -> None:
    """It would take the store for its own, and therefore not join."""
    resp, admin, peer = choose(5, 0)[0]
    words = ["--data-dir", str(tmp_path), "--join", f"127.0.0.1:{admin + 10}"]
    for k in range(2):
        words += ["--peers", f"{k + 1}=127.0.0.1:{peer + 10 * k}/{resp + 10 * k}/{admin + 10 * k}"]
    script = OPENS_ITS_DIRECTORY.replace("process.run_node", "serve.joined")
    command = [sys.executable, "-c", script, *words]
    result = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert result.returncode == FAILED
    assert "during the start" in result.stderr


@pytest.mark.slow
def test_a_store_that_appears_during_a_join_does_not_become_a_member(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """With the cluster's list of nodes, it would pass for the cluster's node 1 at the next start."""
    nodes = (PeerAddress(1, "n1", "127.0.0.1", 1, 2, 3),)
    view = view_of(NodeConfig(node_id=1, cluster_id="local", nodes=nodes, lease_us=300_000), nodes)

    def register(*arguments: object) -> dict[str, object]:
        write_to(tmp_path)
        return {"id": 2, "name": "n2"}

    monkeypatch.setattr(join, "ask_as_newcomer", lambda *arguments: msgspec.to_builtins(view))
    monkeypatch.setattr(join, "_register", register)
    with pytest.raises(BadRequest, match="during the start"):
        join.joined(ServeConfig(data_dir=str(tmp_path), join="127.0.0.1:3"))
    assert [node.peer_port for node in known_cluster(tmp_path).nodes] == [0]
