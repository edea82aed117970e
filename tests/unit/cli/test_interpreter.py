"""The Python processes that commands start do not import the files of the user's working directory."""

import asyncio
import io
import subprocess
from pathlib import Path

import pytest

import quoit
from quoit.cli import demo, workers
from quoit.cli.cluster import LocalCluster
from quoit.cli.config import ServeConfig
from quoit.cli.worker_settings import Worker
from quoit.runtime.output import Output


@pytest.fixture(autouse=True)
def project(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A working directory with modules that have common names."""
    for name in ("queue", "secrets", "redis"):
        (tmp_path / f"{name}.py").write_text("raise SystemExit(42)\n")
    monkeypatch.chdir(tmp_path)


def test_a_local_node_starts(tmp_path: Path) -> None:
    cluster = LocalCluster(tmp_path / "c")
    cluster.create(1)
    words = [*cluster.command(cluster.nodes[0]), "--help"]
    assert subprocess.run(words, capture_output=True, check=False).returncode == 0


def test_a_worker_starts() -> None:
    worker = Worker(config=ServeConfig(ready_file="ready"), words=["--help"])
    assert asyncio.run(workers._Process(worker, Output(io.StringIO())).run("json")) == 0


def test_the_processes_of_the_demo_start(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(demo, "PROCESSES", 1)
    monkeypatch.setattr(demo, "COUNTS", 0)
    store = quoit.connect("memory:processes-of-the-demo")
    monkeypatch.setattr(quoit, "connect", lambda url: store)
    demo._show_directory(str(tmp_path / "store"))
