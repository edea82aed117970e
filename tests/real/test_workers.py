"""`quoit serve --workers 2`: two nodes under one supervisor."""

import os
import signal
import subprocess
import sys
import time
from collections.abc import Iterator
from functools import partial
from pathlib import Path

import pytest

from quoit.cli.cluster_client import ask_cluster
from quoit.cli.ports import choose
from quoit.gateways.resp.room import default_limit
from tests.real.nodes import (
    PATIENCE_S,
    client_at,
    has_ended,
    sure,
    until,
)

pytestmark = [pytest.mark.real, pytest.mark.slow]


class Machine:
    """The supervisor, started by `launch`; its workers' ports are 10 apart."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        # Enough consecutive ones for the second worker, too.
        self.resp, self.admin, self.peer = choose(5, 0)[0]
        self.process: subprocess.Popen[bytes] | None = None

    def launch(self, messages: int | None = None) -> None:
        """Start the supervisor. It writes to the descriptor `messages`, or to a file."""
        words = [
            "serve", "--workers", "2", "--data-dir", str(self.directory / "data"),
            "--resp-port", str(self.resp), "--admin-port", str(self.admin),
            "--peer-port", str(self.peer), "--ready-file", str(self.directory / "ready"),
        ]  # fmt: skip
        environment = {key: one for key, one in os.environ.items() if not key.startswith("QUOIT_")}
        with open(self.directory / "out.txt", "ab") as out:
            self.process = subprocess.Popen(
                [sys.executable, "-m", "quoit", *words], stdin=subprocess.DEVNULL,
                stdout=messages or out, stderr=messages or out, env=environment,
            )  # fmt: skip
        self.wait_ready()

    def wait_ready(self) -> None:
        deadline = time.monotonic() + PATIENCE_S
        while not (self.directory / "ready").exists():
            assert time.monotonic() < deadline, self.said()
            time.sleep(0.05)

    def said(self) -> str:
        return (self.directory / "out.txt").read_text()

    def pids(self) -> list[int]:
        """Wait until both workers have a ready file, and return the numbers in them."""
        files = [self.directory / "data" / f"worker-{one}.ready" for one in (1, 2)]
        return sure(lambda: [int(file.read_text()) for file in files], (OSError, ValueError))

    def stop(self) -> int:
        assert self.process is not None
        self.process.send_signal(signal.SIGTERM)
        return self.process.wait(PATIENCE_S)


@pytest.fixture
def machine(tmp_path: Path) -> Iterator[Machine]:
    found = Machine(tmp_path)
    found.launch()
    yield found
    if found.process is not None and found.process.poll() is None:
        found.process.kill()


def test_two_workers_live_and_die_together(machine: Machine) -> None:
    for count, port in enumerate((machine.resp, machine.resp + 10)):
        client = client_at(port)
        assert all(sure(partial(client.set, f"k{count}:{one}", "v")) for one in range(50))
    nodes = ask_cluster(f"127.0.0.1:{machine.admin}", "/v1/nodes")
    assert len({one["record"]["zone"] for one in nodes}) == 1
    assert [one["record"]["name"] for one in nodes] == ["n1", "n2"]
    # A worker that is killed comes back.
    first = machine.pids()[1]
    os.kill(first, signal.SIGKILL)
    until(lambda: machine.pids()[1] != first, "a new worker")
    until(lambda: "worker_crashed" in machine.said(), "the report of the crash")
    assert "SIGKILL" in machine.said()
    # One signal stops all, and the data are there again.
    pids = machine.pids()
    assert machine.stop() == 0
    assert all(map(has_ended, pids))
    machine.launch()
    client = client_at(machine.resp)
    keys = [f"k{count}:{one}" for count in (0, 1) for one in range(50)]
    assert sure(lambda: client.mget(keys)) == [b"v"] * 100
    # Workers do not outlive their supervisor.
    pids = machine.pids()
    assert machine.process is not None
    machine.process.kill()
    machine.process.wait(PATIENCE_S)
    until(lambda: all(map(has_ended, pids)))


@pytest.mark.long
def test_workers_survive_whoever_reads_their_messages(tmp_path: Path) -> None:
    machine = Machine(tmp_path)
    reader, writer = os.pipe()
    try:
        machine.launch(writer)
        os.close(reader)
        assert machine.process is not None
        machine.process.send_signal(signal.SIGHUP)
        os.kill(machine.pids()[0], signal.SIGHUP)
        crashed = machine.pids()[1]
        os.kill(crashed, signal.SIGKILL)
        until(lambda: machine.pids()[1] != crashed, "a new worker")
        assert client_at(machine.resp).ping()
        assert machine.stop() == 0
    finally:
        os.close(writer)
        if machine.process is not None and machine.process.poll() is None:
            machine.process.kill()


@pytest.mark.long
def test_each_worker_lets_its_clients_hold_as_much_as_a_single_node_would(machine: Machine) -> None:
    """This is in docs/how-to/size-a-cluster.md. Four workers together may allow all of the memory."""
    name = "maxmemory-clients"
    clients = [client_at(port) for port in (machine.resp, machine.resp + 10)]
    assert [int(client.config_get(name)[name]) for client in clients] == [default_limit()] * 2
    clients[0].config_set(name, "256mb")
    limits = [int(client.config_get(name)[name]) for client in clients]
    assert limits == [256 << 20, default_limit()]
