"""A machine goes back to an older release after one of its workers was removed."""

import contextlib
import os
import subprocess
import sys

import pytest

from quoit.cli import ports
from tests.known_limits import beyond
from tests.real.nodes import PATIENCE_S, until
from tests.upgrade.releases import PROJECT, unpack

pytestmark = [pytest.mark.real, pytest.mark.long, pytest.mark.usefixtures("unused_ports")]


def environment_of(root):
    kept = {name: text for name, text in os.environ.items() if not name.startswith("QUOIT_")}
    return kept | {"PYTHONPATH": str(root / "src")}


@contextlib.contextmanager
def machine(root, folder, port):
    """Run two workers of this release. Yields whether they became ready without a crash."""
    ready, log = folder / "ready", folder / "log.txt"
    command = [
        sys.executable, "-m", "quoit", "serve", "--workers", "2", "--data-dir", folder / "data",
        "--resp-port", port, "--admin-port", port + 1, "--peer-port", port + 2, "--ready-file", ready,
    ]  # fmt: skip
    with open(log, "wb") as output:
        process = subprocess.Popen(
            list(map(str, command)), stdout=output, stderr=output, env=environment_of(root)
        )
    try:
        until(
            lambda: (
                ready.exists() or process.poll() is not None or "worker_crashed" in log.read_text()
            )
        )
        yield ready.exists()
    finally:
        process.terminate()
        process.wait(PATIENCE_S)


@pytest.mark.parametrize("commit", ["dbf06799", beyond("it needs all workers", "bd7f650c")])
def test_a_machine_starts_without_its_removed_worker(tmp_path, commit):
    older, port = unpack(commit), ports._free_run(13)[0]
    with machine(PROJECT, tmp_path, port) as is_ready:
        if not is_ready:
            pytest.fail("the machine did not start")
        command = ["node", "decommission", "n2", "--admin", f"127.0.0.1:{port + 1}"]
        subprocess.run(
            [sys.executable, "-m", "quoit", *command],
            env=environment_of(PROJECT), check=True, timeout=PATIENCE_S,
        )  # fmt: skip
        until(lambda: "worker_stopped" in (tmp_path / "log.txt").read_text())
    with machine(older, tmp_path, port) as is_ready:
        assert is_ready
