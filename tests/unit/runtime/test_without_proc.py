"""What fails without /proc (docs/reference/limits.md). The tests hide it from the module that needs it."""

import subprocess
import sys
from pathlib import Path

import pytest

from quoit.cli import cluster
from quoit.runtime import certificates, directory
from quoit.runtime.certificates import Certificates, Sources
from quoit.runtime.directory import DirectoryLock
from tests.known_limits import beyond
from tests.unit.runtime.test_tls import SECRET, secured

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="needs /proc")


@pytest.fixture
def hide_proc(tmp_path, monkeypatch):
    def path(name):
        return Path(f"{tmp_path}{name}" if str(name).startswith("/proc/") else name)

    return lambda module: monkeypatch.setattr(module, "Path", path)


@pytest.mark.parametrize(
    "has_proc",
    [True, beyond("OpenSSL reads the key through /proc", False, raises=FileNotFoundError)],
)
def test_a_node_loads_its_certificate(tmp_path, hide_proc, has_proc):
    if not has_proc:
        hide_proc(certificates)
    made = secured(tmp_path)
    assert Certificates(made, made.tls, Sources(SECRET), 0).clients


@pytest.mark.parametrize("has_proc", [True, beyond("the command line is in /proc", False)])
def test_a_local_cluster_knows_that_its_node_runs(tmp_path, hide_proc, has_proc):
    local, data = cluster.LocalCluster(tmp_path), str(tmp_path / "n1")
    if not has_proc:
        hide_proc(cluster)
    command = [sys.executable, "-c", "import sys; sys.stdin.read()", data]
    with subprocess.Popen(command, stdin=subprocess.PIPE) as node:
        assert local.running({"pid": node.pid, "data": data})


@pytest.mark.parametrize("has_proc", [True, beyond("the node goes by the path", False)])
def test_a_node_writes_nothing_into_a_directory_that_has_replaced_its_own(
    tmp_path, hide_proc, has_proc
):
    if not has_proc:
        hide_proc(directory)
    data = tmp_path / "data"
    data.mkdir()
    lock = DirectoryLock(data)
    data.rename(tmp_path / "moved")
    data.mkdir()
    (lock.place / "file").touch()
    lock.release()
    assert not list(data.iterdir())


@pytest.mark.parametrize("size", [102, beyond("a longer path does not fit into an address", 103)])
def test_the_socket_of_a_directory_needs_no_proc(tmp_path, monkeypatch, size):
    """A relative path stands for the absolute one, because `tmp_path` may be too long already."""
    monkeypatch.chdir(tmp_path)
    data = Path("d" * size)
    data.mkdir()
    with directory._address(data) as address:
        assert not address.startswith("/proc/")
