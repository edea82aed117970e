"""The Python processes that commands start do not import the files of the user's working directory."""

import asyncio
import io
import subprocess
from pathlib import Path

import pytest

import quoit
from quoit.cli import cluster as cluster_module
from quoit.cli import demo, workers
from quoit.cli.cluster import LocalCluster
from quoit.cli.config import ServeConfig
from quoit.cli.interpreter import python
from quoit.cli.worker_settings import Worker
from quoit.runtime.output import Output


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A working directory with modules that have common names."""
    for name in ("queue", "secrets", "redis"):
        (tmp_path / f"{name}.py").write_text("raise SystemExit(42)\n")
    monkeypatch.chdir(tmp_path)


@pytest.mark.slow
def test_a_local_node_starts(tmp_path: Path) -> None:
    cluster = LocalCluster(tmp_path / "c")
    cluster.create(1)
    words = [*cluster.command(cluster.nodes[0]), "--help"]
    assert subprocess.run(words, capture_output=True, check=False).returncode == 0


@pytest.mark.slow
def test_a_worker_starts() -> None:
    worker = Worker(config=ServeConfig(ready_file="ready"), words=["--help"])
    assert asyncio.run(workers._Process(worker, Output(io.StringIO())).run("json")) == 0


@pytest.mark.slow
def test_the_processes_of_the_demo_start(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(demo, "PROCESSES", 1)
    monkeypatch.setattr(demo, "COUNTS", 0)
    store = quoit.connect("memory:processes-of-the-demo")
    monkeypatch.setattr(quoit, "connect", lambda url: store)
    demo._show_directory(str(tmp_path / "store"))


def test_a_local_node_prefers_the_standard_library_to_a_package_beside_quoit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Backports such as `dataclasses` and `enum34` put such modules into site-packages."""
    site = tmp_path / "site-packages"
    site.mkdir()
    for name in ("dataclasses", "beside"):
        (site / f"{name}.py").touch()
    monkeypatch.setattr(cluster_module, "__file__", str(site / "quoit" / "cli" / "cluster.py"))
    code = "import beside; from dataclasses import dataclass"
    monkeypatch.setattr(LocalCluster, "command", lambda *_: [*python(), "-c", code])
    cluster = LocalCluster(tmp_path / "c")
    cluster.create(1)
    assert cluster._spawn(cluster.nodes[0]).wait() == 0
