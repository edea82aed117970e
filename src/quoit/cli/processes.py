"""A cluster of real processes for tests, with the same methods as quoit.client.simulated."""

import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterable
from pathlib import Path
from typing import TYPE_CHECKING, Any
from urllib.parse import quote

import quoit
from quoit.base.limits import COMMAND_US
from quoit.base.slots import slot_of
from quoit.cli.cables import Cables
from quoit.cli.cluster import LocalCluster
from quoit.cli.interpreter import python
from quoit.client.breaking import check_node, split
from quoit.client.clock import real_s

if TYPE_CHECKING:
    import redis
    import redis.asyncio

__all__ = ["ProcessCluster"]

_PATIENCE_S = 60.0
"""How long to wait for nodes and leaders. An idle machine needs about two seconds."""
_QUIET_S = 0.1
"""If nothing is committed for so long, no pipeline is likely to be running."""
_ALL_RIGHTS = "on nopass sanitize-payload ~* &* +@all"
"""The rules of the user `default` in a new cluster."""
_CLEANER = """
import pathlib, sys
sys.stdin.read()
sys.path[:] = sys.argv[2:]
from quoit.cli.cluster import LocalCluster
LocalCluster(pathlib.Path(sys.argv[1])).stop_all(timeout_s=0)
"""
"""A program that ends the nodes when its input closes, which happens if the tests' process is killed."""


class ProcessCluster:
    """A cluster whose nodes have the numbers 1, 2, 3 and so on.

    _had_faults  whether a node was killed, paused or cut off since the last reset
    """

    def __init__(self, directory: Path, nodes: int = 3) -> None:
        if nodes < 1:
            raise ValueError("a cluster needs at least one node")
        self._had_faults = False
        self._cluster = _Wired(directory)
        self._cluster.create(nodes)
        self._nodes = {node["id"]: node for node in self._cluster.nodes}
        ports = {number: _port(node["peer"]) for number, node in self._nodes.items()}
        self._cables = self._cluster.cables = Cables(ports)
        self._cleaner = subprocess.Popen(
            [*python(), "-c", _CLEANER, self._cluster.directory, *map(str, sys.path)],
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )
        try:
            self._cluster.start(_PATIENCE_S)
        except BaseException:
            self.stop()
            raise

    def __repr__(self) -> str:
        return f"<{len(self._nodes)} nodes at {self.url}>"

    # Clients

    @property
    def url(self) -> str:
        """The cluster's address for quoit.connect. If there is only one node, other Redis clients accept it,
        too."""
        return self._url(self._nodes)

    def client(self, node: int | None = None, **options: Any) -> "redis.Redis":
        """A client of the cluster, or of a single node if you name one. `options` are those of
        redis.Redis."""
        return quoit.connect(self._url(self._numbers(node)), **options)

    def async_client(self, node: int | None = None, **options: Any) -> "redis.asyncio.Redis":
        """Like `client`, for asyncio."""
        return quoit.connect_async(self._url(self._numbers(node)), **options)

    def _numbers(self, node: int | None) -> Iterable[int]:
        return self._nodes if node is None else [self._node(node)["id"]]

    def _url(self, numbers: Iterable[int]) -> str:
        return "redis://" + ",".join(self._nodes[number]["resp"] for number in numbers)

    # Time

    def run(self, seconds: float) -> None:
        """Wait, because time is real here."""
        threading.Event().wait(seconds)  # Tests replace `time.sleep` with this method.

    # Faults

    def leader(self, key: str | bytes) -> int:
        """The node that leads the key's shard. This waits until there is one."""
        slot = slot_of(key.encode() if isinstance(key, str) else key)
        problem = f"no node can lead the shard of {key!r}; is a majority running?"
        return _wait(lambda: self._leader(slot), problem)

    def _leader(self, slot: int) -> int:
        terms = {0: 0}
        for number, node in self._nodes.items():
            status = self._cluster.status(node)
            for shard in status["shards"] if status is not None else ():
                if shard["role"] == "leader" and shard["slot_low"] <= slot <= shard["slot_high"]:
                    terms[number] = shard["term"]
        return max(terms, key=terms.__getitem__)

    def kill(self, node: int) -> None:
        """End the node's process with `kill -9`. Its data stay on disk."""
        self._had_faults = True
        self._cluster.kill(self._running(node))

    def restart(self, node: int) -> None:
        """Start a killed node again with its data, and wait until it can serve clients. If other faults
        leave it without a majority, only wait until it answers."""
        found = self._node(node)
        if self._cluster.running(found):
            raise RuntimeError(f"node {node} is running; call kill({node}) first")
        self._cluster.launch(found)
        if not self._lacks_majority(found):
            self._cluster.wait_ready([found["name"]], _PATIENCE_S)

    def _lacks_majority(self, node: dict[str, Any]) -> bool:
        """Whether a starting node reaches too few replicas of a shard. False if it fails to start."""
        cluster, side = self._cluster, self._cables.side
        deadline = time.monotonic() + _PATIENCE_S
        while (status := cluster.status(node)) is None:
            if not cluster.running(node) or time.monotonic() > deadline:
                return False
            time.sleep(0.02)
        missing = {
            number
            for number, other in self._nodes.items()
            if side[number] != side[node["id"]]
            or cluster.paused(other)
            or not cluster.running(other)
        }
        # Only leaders tell a starting node where the shards are of which it has no replica.
        others = self._nodes.keys() - missing - {node["id"]}
        views = [status, *(cluster.status(self._nodes[number]) for number in others)]
        voters = [set(shard["replicas"]) for view in views if view for shard in view["shards"]]
        return any(0 < len(some) <= 2 * len(some & missing) for some in voters)

    def pause(self, node: int) -> None:
        """Freeze the node's process with SIGSTOP."""
        found = self._running(node)
        if self._cluster.paused(found):
            raise RuntimeError(f"node {node} is already paused; resume({node}) wakes it")
        self._had_faults = True
        self._cluster.pause(found)

    def resume(self, node: int) -> None:
        """Wake a paused node."""
        found = self._running(node)
        if not self._cluster.paused(found):
            raise RuntimeError(f"node {node} is not paused; pause({node}) pauses it")
        self._cluster.signal(found, signal.SIGCONT)

    def partition(self, *sides: int | Iterable[int]) -> None:
        """Cut the network between nodes on different sides: `partition(1)` isolates node 1, and
        `partition([1, 2], [3, 4])` makes two sides. Nodes that you do not name form one more side. This
        replaces an earlier partition. Clients still reach every node."""
        self._had_faults = True
        self._cables.side = split(self._nodes, sides)

    def heal(self) -> None:
        """End the partition. Killed and paused nodes stay as they are."""
        self._cables.side = dict.fromkeys(self._nodes, 0)

    # Cleaning up

    def reset(self) -> None:
        """Undo all faults, and delete all keys, function libraries and users."""
        self.heal()
        for node in self._nodes.values():
            if self._cluster.paused(node):
                self._cluster.signal(node, signal.SIGCONT)
            elif not self._cluster.running(node):
                self._cluster.launch(node)
        self._cluster.wait_ready(timeout_s=_PATIENCE_S)
        if self._had_faults:
            self._delete_late_writes()
            self._had_faults = False
        with _owner(self._nodes[1]) as db:
            db.flushall()
            db.function_flush()
            if db.acl_list() != [f"user default {_ALL_RIGHTS}"]:
                db.execute_command("ACL", "SETUSER", "default", "reset", *_ALL_RIGHTS.split())
                for name in db.execute_command("ACL", "USERS"):
                    if name != b"default":
                        db.acl_deluser(name)

    def _delete_late_writes(self) -> None:
        """A write that has met a fault still runs after its client has given up. A former leader holds it
        until it hears of the new one, and then forwards it. So wait for that, and flush behind it. No
        shard counts the rest of a pipeline as pending, so also wait until the logs have stopped growing."""
        deadline = real_s() + COMMAND_US / 1e6
        before = self._idle_commits()
        while real_s() < deadline:
            time.sleep(_QUIET_S)
            commits = self._idle_commits()
            if commits is not None and commits == before:
                break
            before = commits
        for node in self._nodes.values():
            with _owner(node) as db:
                db.flushall()

    def _idle_commits(self) -> list[int] | None:
        """The commit index of each shard on each node, or None if a node may hold commands."""
        commits = []
        for node in self._nodes.values():
            status = self._cluster.status(node)
            if status is None or any(shard["pending"] for shard in status["shards"]):
                return None
            commits += [shard["commit_index"] for shard in status["shards"]]
        return commits

    def stop(self) -> None:
        """End all processes."""
        for node in self._nodes.values():
            if self._cluster.running(node):
                self._cluster.kill(node)
        self._cables.close()
        with self._cleaner:
            self._cleaner.kill()

    def _node(self, node: int) -> dict[str, Any]:
        check_node(node, self._nodes)
        return self._nodes[node]

    def _running(self, node: int) -> dict[str, Any]:
        found = self._node(node)
        if not self._cluster.running(found):
            raise RuntimeError(f"node {node} is not running; restart({node}) starts it")
        return found


class _Wired(LocalCluster):
    """A local cluster whose nodes reach one another through the test's process, which can cut the
    connections."""

    cables: Cables

    def peer_address(self, node: dict[str, Any]) -> str:
        return f"127.0.0.1:{self.cables.ports[node['id']]}"


def _owner(node: dict[str, Any]) -> "redis.Redis":
    """A client of the socket in the node's directory. It needs no password, whatever a test has done to the
    users."""
    return quoit.connect(f"file:{quote(node['data'])}")


def _port(address: str) -> int:
    return int(address.rpartition(":")[2])


def _wait(done: Callable[[], int], problem: str) -> int:
    """The first result of `done` that is true."""
    deadline = time.monotonic() + _PATIENCE_S
    while not (result := done()):
        if time.monotonic() > deadline:
            raise RuntimeError(problem)
        time.sleep(0.02)
    return result
