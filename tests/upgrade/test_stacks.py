"""A worker that returns with an older release may write no stacks on SIGQUIT (docs/how-to/upgrade.md)."""

import signal
import subprocess
import sys

import pytest

from quoit.cli import ports
from quoit.runtime.process import sigquit_blocked
from tests.known_limits import beyond
from tests.real.nodes import PATIENCE_S, until
from tests.upgrade.releases import unpack
from tests.upgrade.test_removed_workers import environment_of

pytestmark = [pytest.mark.real, pytest.mark.long, pytest.mark.usefixtures("unused_ports")]


@pytest.mark.parametrize("commit", ["86ac28cd", beyond("it leaves SIGQUIT blocked", "f5008c81")])
def test_an_older_node_that_is_started_like_a_worker_shows_its_stacks(tmp_path, commit):
    ready, log, port = tmp_path / "ready", tmp_path / "log.txt", ports._free_run(3)[0]
    command = [
        sys.executable, "-m", "quoit", "serve", "--data-dir", tmp_path / "data", "--ready-file", ready,
        "--resp-port", port, "--admin-port", port + 1, "--peer-port", port + 2,
    ]  # fmt: skip
    environment = environment_of(unpack(commit))
    with open(log, "wb") as output, sigquit_blocked():
        node = subprocess.Popen(map(str, command), stdout=output, stderr=output, env=environment)
    try:
        until(lambda: ready.exists() or node.poll() is not None)
        node.send_signal(signal.SIGQUIT)
    finally:
        node.terminate()
        node.wait(PATIENCE_S)
    if node.returncode:
        pytest.fail(log.read_text())
    assert "most recent call first" in log.read_text()
