"""What tests with real processes share, so that neither the speed of the machine nor luck decides them.

On a busy machine, any step can take seconds, and an election can happen at any moment. So tests wait for
conditions, and their time-outs only end a test that would otherwise hang.
"""

import contextlib
import selectors
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any, Self, TypeVar

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from quoit.base.errors import BadRequest
from quoit.cli import admin_client, ports
from quoit.cli.cluster import LocalCluster

PATIENCE_S = 120.0
UNSURE = (redis.ConnectionError, redis.TimeoutError, redis.ResponseError)
"""What a client may get for a command while the leader changes. The command may have been applied."""

Node = dict[str, Any]
T = TypeVar("T")


def until(condition: Callable[[], T | None], what: str = "the condition") -> T:
    """Wait until `condition` returns something true, and return that."""
    deadline = time.monotonic() + PATIENCE_S
    while not (found := condition()):
        assert time.monotonic() < deadline, f"waited in vain for {what}"
        time.sleep(0.05)
    return found


def sure(ask: Callable[[], T], errors: tuple[type[Exception], ...] = UNSURE) -> T:
    """Ask until there is an answer, which is right only where a repetition changes nothing."""
    deadline = time.monotonic() + PATIENCE_S
    while True:
        try:
            return ask()
        except errors:
            if time.monotonic() > deadline:
                raise
            time.sleep(0.02)


def readable(*files: Any, wait_s: float = PATIENCE_S) -> list[Any]:
    """The files that have input. `select.select` fails for descriptors of 1,024 or more."""
    with selectors.PollSelector() as selector:
        for file in files:
            selector.register(file, selectors.EVENT_READ)
        return [key.fileobj for key, _ in selector.select(wait_s)]


def has_ended(pid: int) -> bool:
    """Whether the process is gone. It may take any time until somebody reaps an orphan."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] == "Z"
    except OSError:
        return True


def port_of(node: Node) -> int:
    """The node's port for Redis clients."""
    return int(node["resp"].rpartition(":")[2])


def log_of(node: Node) -> str:
    """What the node has written to its output so far."""
    return (Path(node["data"]) / "log.txt").read_text()


def client_at(port: int, **options: Any) -> redis.Redis:
    """A client of plain redis-py that waits long for each reply, and sends nothing twice."""
    return redis.Redis(
        "127.0.0.1", port, socket_timeout=PATIENCE_S, socket_connect_timeout=PATIENCE_S,
        retry=Retry(NoBackoff(), 0), **options,
    )  # fmt: skip


def demo_command() -> list[str]:
    """The command line of `quoit demo`, whose nodes keep to the ports of this test runner."""
    program = (
        f"from quoit.cli import main, ports; ports.LOW, ports.HIGH = {ports.LOW}, {ports.HIGH}; "
        "main.run()"
    )
    return [sys.executable, "-c", program, "demo"]


class Cluster(LocalCluster):
    """A local cluster of a test."""

    @contextlib.contextmanager
    def started(self, nodes: int = 3, shards: int = 1, consensus: str = "raft") -> Iterator[Self]:
        """Create and start the cluster, and kill all its nodes at the end."""
        self.create(nodes, shards=shards, consensus=consensus)
        try:
            self.revive()
            yield self
        finally:
            for node in self.nodes:
                with contextlib.suppress(BadRequest, ProcessLookupError):  # It may have ended.
                    if self.running(node):
                        self.kill(node)

    def revive(self) -> None:
        """Start the nodes that are dead or paused, and wait until clients can use all of them."""
        for node in self.nodes:
            if self.paused(node):
                self.kill(node)
            if not self.running(node):
                self.launch(node)
        self.wait_ready(timeout_s=PATIENCE_S)

    def leading(self, shard: int = 0) -> Node:
        """Wait until a node leads the shard, and return it. It may lose its office at any moment."""
        return until(lambda: self.leader(shard), f"a leader of shard {shard}")

    def wait_connected(self, node: Node) -> None:
        """Wait until the node is connected to all others."""

        def is_connected() -> bool:
            status = self.status(node)
            return status is not None and all(peer["connected"] for peer in status["peers"])

        until(is_connected, f"the peers of {node['name']}")


class SteadyCluster(Cluster):
    """A cluster whose followers wait so long before an election that a busy machine causes none."""

    ELECTION_S = 30

    def command(self, node: Node) -> list[str]:
        return [*super().command(node), "--election-timeout-ms", str(self.ELECTION_S * 1000)]


class Repeating:
    """Calls each function again and again, in a thread of its own, while a `with` block runs. The end of the
    block waits for the threads, and raises what they have raised.

    rounds  how often each function has returned
    """

    def __init__(self, *works: Callable[[], object]) -> None:
        self.rounds = [0] * len(works)
        self._works = works
        self._over = threading.Event()
        self._threads = ThreadPoolExecutor(len(works))

    def __enter__(self) -> Self:
        self._running = [self._threads.submit(self._run, *pair) for pair in enumerate(self._works)]
        return self

    def __exit__(self, *_: object) -> None:
        self._over.set()
        self._threads.shutdown()
        for one in self._running:
            one.result()

    def progress(self, count: int) -> None:
        """Wait until each function has returned `count` more times."""
        for number, before in enumerate(list(self.rounds)):
            self._wait(number, before + count)

    def _wait(self, number: int, rounds: int) -> None:
        running = self._running[number]
        until(lambda: self.rounds[number] >= rounds or running.done(), f"round {rounds}")
        if running.done():
            running.result()

    def _run(self, number: int, work: Callable[[], object]) -> None:
        # Without the pause, the clients would use up all the processor time that they can get.
        while not self._over.wait(0.01):
            work()
            self.rounds[number] += 1


@pytest.fixture(scope="package")
def unused_ports() -> Iterator[None]:
    """Let no port be chosen twice. That of a node which is dead, or has not started yet, looks free."""
    given: set[int] = set()
    free_run = ports._free_run

    def unused_run(length: int) -> list[int]:
        while not given.isdisjoint(numbers := free_run(length)):
            pass
        given.update(numbers)
        return numbers

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(ports, "_free_run", unused_run)
        yield


@pytest.fixture
def patience(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let quoit's clients and commands in this process wait and retry for PATIENCE_S."""
    for name in (
        "client.nodes._CONNECT_S", "client.nodes.TIMEOUT_S", "client.directory.TIMEOUT_S",
        "client.retries._PATIENCE_S", "cli.clients.ANSWER_S", "cli.clients.CONNECT_S",
        "cli.cluster_client._PATIENCE_S", "client.rule.TIMEOUT_S",
    ):  # fmt: skip
        monkeypatch.setattr(f"quoit.{name}", PATIENCE_S)
    download = admin_client.download
    monkeypatch.setattr(
        admin_client,
        "download",
        lambda admin, path, body, _: download(admin, path, body, PATIENCE_S),
    )
