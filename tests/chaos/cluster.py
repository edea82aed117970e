"""A cluster of real `quoit serve` processes, each on its own loopback address 127.0.1.N, so that faults
of the network can tell them apart. Only processes that were started here are ever signalled."""

import asyncio
import os
import secrets
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from quoit.cli.admin_client import AdminError, ask, fetch_status
from quoit.cli.ports import choose
from quoit.cli.shard_work import Refused, Unreachable, ask_leader
from quoit.wire.handshake import PROTOCOL

__all__ = ["Cluster", "Failure", "Node"]

READY_S = 40.0
CHANGE_S = 40.0
SOURCE = Path(__file__).resolve().parents[2] / "src"


Condition = Callable[[dict[str, Any]], bool]


class Failure(Exception):
    """The cluster broke a promise, or did not come back. The message says which."""


@dataclass
class Node:
    """One node and its process."""

    number: int
    host: str
    resp: int
    admin: int
    peer: int
    directory: Path
    """Holds the data directory and the log file; perhaps on a file system of its own."""
    log: Path
    environment: dict[str, str] = field(default_factory=dict)
    routes: dict[int, tuple[str, int]] = field(default_factory=dict)
    """Other node -> where this one dials it, if not directly (a proxy)."""
    process: "subprocess.Popen[bytes] | None" = None

    @property
    def running(self) -> bool:
        """Its process has not ended."""
        return self.process is not None and self.process.poll() is None

    def signal(self, number: int) -> None:
        """Send a signal to the process, if it runs."""
        if self.process is not None and self.running:
            self.process.send_signal(number)

    def kill(self) -> None:
        """SIGKILL, and fetch its end."""
        self.signal(signal.SIGKILL)
        if self.process is not None:
            self.process.wait(10)

    def said(self, text: str) -> bool:
        """Its log holds `text`."""
        return text in self.log.read_text(errors="replace")


class Cluster:
    """`count` nodes below `directory`. `consensus`: raft or paxos."""

    def __init__(self, directory: Path, count: int, consensus: str) -> None:
        self.directory = directory
        self.consensus = consensus
        self.cluster_id = f"chaos-{secrets.token_hex(4)}"
        self.nodes: list[Node] = []
        self.shards: list[tuple[int, int]] = []
        """Slots of each shard, inclusive; known once the cluster was ready."""
        directory.mkdir(parents=True, exist_ok=True)
        (directory / "secret").write_text(secrets.token_hex(16))
        for number, (resp, admin, peer) in enumerate(choose(count, 0), start=1):
            place = directory / f"n{number}"
            place.mkdir()
            self.nodes.append(
                Node(number, f"127.0.1.{number}", resp, admin, peer, place,
                     directory / f"n{number}.log")
            )  # fmt: skip

    @property
    def addresses(self) -> list[tuple[int, str, int]]:
        """Where clients go."""
        return [(node.number, node.host, node.resp) for node in self.nodes]

    def node(self, number: int) -> Node:
        """By number, from 1."""
        return self.nodes[number - 1]

    # Processes

    def launch(self, node: Node) -> None:
        """Start the node's process."""
        if node.running:
            raise Failure(f"n{node.number} runs already")
        words = [
            sys.executable, "-m", "quoit", "serve", "--node-id", str(node.number),
            "--cluster-id", self.cluster_id, "--data-dir", str(node.directory / "data"),
            "--host", node.host, "--admin-host", node.host, "--resp-port", str(node.resp),
            "--admin-port", str(node.admin), "--peer-port", str(node.peer),
            "--consensus", self.consensus, "--shards", "4",
        ]  # fmt: skip
        for other in self.nodes:
            host, port = node.routes.get(other.number, (other.host, other.peer))
            words += ["--peers", f"{other.number}={host}:{port}/{other.resp}/{other.admin}"]
        environment = {
            key: value for key, value in os.environ.items() if not key.startswith("QUOIT_")
        }
        environment["QUOIT_SECRET_FILE"] = str(self.directory / "secret")
        environment["PYTHONPATH"] = str(SOURCE)
        with open(node.log, "ab") as log:
            node.process = subprocess.Popen(
                words, stdin=subprocess.DEVNULL, stdout=log, stderr=log,
                env={**environment, **node.environment},
            )  # fmt: skip

    async def start(self) -> None:
        """Start what does not run, and wait until all are ready."""
        for node in self.nodes:
            if not node.running:
                self.launch(node)
        await self.ready()

    def kill_all(self) -> None:
        """SIGKILL every process at once, then fetch their ends."""
        for node in self.nodes:
            node.signal(signal.SIGKILL)
        for node in self.nodes:
            node.kill()

    # What an administrator does

    async def set(self, node: Node, name: str, value: int) -> None:
        """Change a setting of the cluster, and wait until `node` obeys it."""
        address, deadline = f"{node.host}:{node.admin}", time.monotonic() + CHANGE_S
        while True:
            try:
                found = await asyncio.to_thread(ask, address, "/v1/settings", {name: value}, 10.0)
            except (AdminError, OSError) as error:
                if time.monotonic() > deadline:
                    raise Failure(f"{name} could not be changed: {error}") from None
                found = {}
            if found.get(name) == value:
                return
            await asyncio.sleep(0.1)

    async def change(self, by: Node, kind: str, shard: int, node: Node, reached: Condition) -> None:
        """Ask `by` for `add-replica` or `remove-replica` until `reached` is true of what `node` says of the
        shard. Asking again does no harm, and is needed if the shard's leader changes meanwhile."""
        body = {"kind": kind, "node": node.number}
        deadline = time.monotonic() + CHANGE_S
        refusal = ""
        while not reached(found := await self.shard(node, shard)):
            if time.monotonic() > deadline:
                raise Failure(f"{kind} of n{node.number} did not end: {found} {refusal}")
            try:
                await asyncio.to_thread(ask_leader, f"{by.host}:{by.admin}", shard, body)
            except (Refused, Unreachable) as error:
                refusal = str(error)
            await asyncio.sleep(0.1)

    # What nodes say

    async def status(self, node: Node) -> dict[str, Any] | None:
        """What the node says of itself; None if it does not answer within a second."""
        try:
            return await asyncio.to_thread(fetch_status, f"{node.host}:{node.admin}", 1.0)
        except (OSError, ValueError):
            return None

    async def statuses(self) -> dict[int, dict[str, Any]]:
        """Number -> status of every node that answers."""
        found = await asyncio.gather(*map(self.status, self.nodes))
        return {node.number: one for node, one in zip(self.nodes, found, strict=True) if one}

    async def ready(self, within_s: float = READY_S) -> None:
        """Until every node is connected to all others and knows a leader of every shard."""
        deadline = time.monotonic() + within_s
        while True:
            statuses = await self.statuses()
            if len(statuses) == len(self.nodes) and all(map(_is_ready, statuses.values())):
                self.shards = [(one["slot_low"], one["slot_high"]) for one in statuses[1]["shards"]]
                return
            for node in self.nodes:
                if not node.running:
                    raise Failure(f"n{node.number} stopped by itself; its log is {node.log}")
            if time.monotonic() > deadline:
                raise Failure(f"not all nodes are ready {within_s:.0f} s after all was healed")
            await asyncio.sleep(0.1)

    async def until_missing(self, node: Node, names: list[str], within_s: float = READY_S) -> None:
        """Until the node says that its new cluster waits for these founders."""
        deadline = time.monotonic() + within_s
        while (found := await self.status(node)) is None or found["missing_founders"] != names:
            if time.monotonic() > deadline:
                raise Failure(f"n{node.number} does not wait for {names}: {found}")
            await asyncio.sleep(0.1)

    async def until_sealed(self, within_s: float = READY_S) -> None:
        """Until all nodes know that the cluster's level has risen to their newest protocol."""
        deadline = time.monotonic() + within_s
        while True:
            statuses = await self.statuses()
            if len(statuses) == len(self.nodes) and all(
                status["level"] == PROTOCOL for status in statuses.values()
            ):
                return
            if time.monotonic() > deadline:
                raise Failure("the cluster's level does not rise")
            await asyncio.sleep(0.1)

    async def until_settled(self, within_s: float = CHANGE_S) -> None:
        """Until every node can lead a shard, and no replica has to move."""
        deadline = time.monotonic() + within_s
        while not await self._is_settled():
            if time.monotonic() > deadline:
                raise Failure(f"shards still split or move after {within_s:.0f} s")
            await asyncio.sleep(0.1)

    async def _is_settled(self) -> bool:
        for node in self.nodes:
            address = f"{node.host}:{node.admin}"
            with suppress(AdminError, OSError):  # Only the leader of the record has the plan.
                shards = (await asyncio.to_thread(ask, address, "/v1/ring"))["shards"]
                plan = await asyncio.to_thread(ask, address, "/v1/ring/plan")
                is_busy = plan["job"] or plan["undecided"] or plan["steps"]
                return len(shards) >= len(self.nodes) and not is_busy
        return False

    async def leaders(self) -> dict[int, list[int]]:
        """Node -> shards that it leads, by its own word."""
        statuses = await self.statuses()
        return {
            number: [one["id"] for one in status["shards"] if one["role"] == "leader"]
            for number, status in statuses.items()
        }

    async def busiest(self) -> Node:
        """The node that leads most shards; the lowest number of equals."""
        leaders = await self.leaders()
        return self.node(max(leaders, key=lambda number: (len(leaders[number]), -number)))

    async def shard(self, node: Node, shard: int) -> dict[str, Any]:
        """What the node says of the shard; empty if it does not answer."""
        status = await self.status(node)
        return next((one for one in status["shards"] if one["id"] == shard), {}) if status else {}

    async def terms(self) -> dict[int, int]:
        """Shard -> the highest term (or ballot) that a node that answers is in."""
        found: dict[int, int] = {}
        for status in (await self.statuses()).values():
            for one in status["shards"]:
                found[one["id"]] = max(found.get(one["id"], 0), one["term"])
        return found

    async def replicas_equal(self, within_s: float = 10.0) -> str:
        """ "" once all replicas of each shard have applied the same entries and then hold equally many
        keys; else what differs."""
        deadline = time.monotonic() + within_s
        while True:
            problem = ""
            seen: dict[int, set[tuple[int, str]]] = {}
            for status in (await self.statuses()).values():
                for one in status["shards"]:
                    if one["role"] != "none":
                        state = (one["applied_index"], str(sorted(one["keys"].items())))
                        seen.setdefault(one["id"], set()).add(state)
            for shard, states in sorted(seen.items()):
                if len(states) > 1:
                    problem = f"replicas of shard {shard} differ (applied, keys): {sorted(states)}"
            if not problem or time.monotonic() > deadline:
                return problem
            await asyncio.sleep(0.2)


def _is_ready(status: dict[str, Any]) -> bool:
    up = {peer["id"] for peer in status["peers"] if peer["connected"]}
    return len(up) == len(status["peers"]) and all(one["leader"] in up for one in status["shards"])
