"""A cluster of real node processes on this machine, for `quoit local` and `quoit demo`.

local_description.py says which nodes there are. Each node writes its output to `DIR/nX/log.txt`.

The system may have given a recorded pid to another process. Before this module signals a process, it checks
in /proc that the command line is that of the node.
"""

import contextlib
import math
import os
import re
import signal
import subprocess
import sysconfig
import time
from collections.abc import Callable, Iterable, Iterator
from pathlib import Path
from typing import Any

from quoit.base.errors import BadRequest, QuoitError
from quoit.cli.admin_client import AdminError, ask
from quoit.cli.credentials import known
from quoit.cli.interpreter import python
from quoit.cli.local_description import DIRECTORY, LocalDescription, NoSuchNode
from quoit.cli.ports import in_use
from quoit.cli.progress import say
from quoit.cli.refusal import for_local_cluster
from quoit.cli.shared import fetch_status
from quoit.cluster.levels import HOLDS
from quoit.cluster.record import WAS_REMOVED
from quoit.cluster.state import REMOVED, ClusterState
from quoit.gateways.admin.keys import key_of
from quoit.runtime.disk import RealDisk
from quoit.runtime.record_file import read_record
from quoit.storage.peer_marks import read_peer_marks
from quoit.wire.handshake import PROTOCOL

__all__ = ["DIRECTORY", "LocalCluster", "NoSuchNode", "NotAllStarted"]

START_S = 60.0
STOP_S = 15.0
_POLL_S = 0.03
_SILENT_S = 5.0
"""After this time, a wait for leaders names the nodes that are missing."""


class NotAllStarted(BadRequest):
    """Some nodes did not start. The others keep running."""


class LocalCluster(LocalDescription):
    """The cluster in a directory.

    _is_new  whether this object has started the cluster's first process, and has yet to wait for the level
    """

    def __init__(self, directory: Path) -> None:
        self._children: list[subprocess.Popen[bytes]] = []
        self._is_new = False
        super().__init__(directory)

    @property
    def members(self) -> list[dict[str, Any]]:
        """The nodes that still belong to the cluster."""
        removed = self.removed()
        return [node for node in self.nodes if node["id"] not in removed]

    def removed(self) -> list[int]:
        """The numbers of the nodes that `quoit node decommission` or `quoit node remove` took out of the
        cluster. The newest copy of the record counts, because `quoit node recommission` takes them back."""
        copies = [self._removed_for(node) for node in self.nodes]
        newest = max((version for version, _ in copies), default=0)
        return [number for version, found in copies if version == newest for number in found]

    def _removed_for(self, node: dict[str, Any]) -> tuple[int, list[int]]:
        """The version of this node's copy of the cluster's record, and the removed nodes in it. A node that
        runs is asked, because it writes its copy to the disk up to a second late."""
        if (status := self.status(node)) is not None:
            with contextlib.suppress(OSError, AdminError):
                found = [
                    one["record"] for one in ask(node["admin"], "/v1/nodes?all", timeout_s=1.0)
                ]
                removed = [record["id"] for record in found if record["state"] == REMOVED]
                return status.get("record_version", 0), removed
        if not os.path.isdir(node["data"]):
            return 0, []
        try:
            state = read_record(RealDisk(node["data"])) or ClusterState()
        except QuoitError:  # The node itself reports a damaged file when it starts.
            return 0, []
        return state.version, [record.id for record in state.nodes if record.state == REMOVED]

    def check_member(self, node: dict[str, Any]) -> None:
        """Raise BadRequest if the node was removed from the cluster."""
        if node["id"] not in self.removed():
            return
        text = f"{node['name']} was removed from the cluster; `{self.hint('add')}` starts a new node instead"
        if self._can_return(node):
            text += f", and `quoit node recommission {node['name']}` takes this one back"
        raise BadRequest(text)

    def _can_return(self, node: dict[str, Any]) -> bool:
        """Whether a removed node still has its directory, and no peer has refused that as emptied or old."""
        with contextlib.suppress(QuoitError, OSError):
            if self._has_joined(node):
                marks = read_peer_marks(RealDisk(node["data"]))
                return marks is None or not marks.refused or WAS_REMOVED in marks.refused
        return False

    def add(self) -> dict[str, Any]:
        """Describe one more node without starting it. It will join the cluster when it is started."""
        return self._add(self._used_numbers())

    def _used_numbers(self) -> set[int]:
        """The numbers that the cluster has given out, also to nodes that cluster.json does not list because
        somebody started them with `quoit serve --join`."""
        answers = filter(None, self.statuses().values())
        return {peer["id"] for status in answers for peer in status["peers"]}.union(self.removed())

    def withdraw(self, node: dict[str, Any]) -> None:
        """Stop and forget a node that `add` described, unless it has joined the cluster."""
        if self._has_joined(node):
            return
        self.stop(node)
        self._forget(node)

    def _has_joined(self, node: dict[str, Any]) -> bool:
        from quoit.runtime.nodes_file import view_file

        return view_file(node["data"]) is not None

    # Processes

    def running(self, node: dict[str, Any]) -> bool:
        """Whether the recorded process is alive and is this node."""
        pid = node["pid"]
        if not pid:
            return False
        return os.fsencode(node["data"]) in _arguments(pid) and _state(pid) not in ("Z", "")

    def start(self, timeout_s: float = START_S) -> None:
        """Start every member that does not run, and wait until all of them know a leader for every shard.
        A new cluster also has its level then.

        Raises NotAllStarted if only some of them get that far; nothing is stopped then. Raises BadRequest if
        none does, after stopping the nodes that this call started."""
        members = self.members
        started = [node for node in members if not self.running(node)]
        self._check_ports(started)
        try:
            for node in started:
                self.launch(node)
            deadline = time.monotonic() + timeout_s
            failures = [self._failure(node, deadline, with_record=True) for node in members]
            if all(failures):
                raise BadRequest("\n  ".join(["the cluster was not started:", *failures]))
            if not any(failures):
                self._wait_for_level(deadline)
        except BaseException:
            self.stop_all(started)
            raise
        if any(failures):
            raise NotAllStarted(
                "\n  ".join(["not all nodes were started:", *filter(None, failures)])
            )

    def _check_ports(self, nodes: list[dict[str, Any]]) -> None:
        """Raise BadRequest if another process listens on a port of these nodes, none of which runs."""
        addresses = [node[kind] for node in nodes for kind in ("resp", "admin", "peer")]
        if taken := in_use(int(_port(address)) for address in addresses):
            raise BadRequest(
                f"nothing was started, because these ports are in use: {', '.join(map(str, taken))}; if "
                "another local cluster has them, stop that one first (quoit local stop --dir OTHER)"
            )

    def launch(self, node: dict[str, Any]) -> None:
        """Start the node's process in the background. Raises BadRequest if it runs already."""
        with self._locked():
            self._refresh_nodes()
            self.node(node["name"])  # This raises NoSuchNode.
            if self.running(node):
                raise BadRequest(f"{node['name']} runs already (pid {node['pid']})")
            if "cluster" in node and in_use([int(_port(node["cluster"]))]):
                node["cluster"] = self._free_address()
            self._is_new = self._is_new or not any(one["pid"] for one in self.nodes)
            process = self._spawn(node)
            self._children.append(process)
            node["pid"] = process.pid
            self._save()
        # Popen returns a moment before the kernel shows the new command line, by which `running` knows it.
        _until(lambda: self.running(node) or process.poll() is not None, 1.0)

    def _spawn(self, node: dict[str, Any]) -> "subprocess.Popen[bytes]":
        data = Path(node["data"])
        data.mkdir(parents=True, exist_ok=True)
        environment = {
            key: value for key, value in os.environ.items() if not key.startswith("QUOIT_")
        }
        environment["QUOIT_SECRET_FILE"] = str(self.directory / "secret")
        source = str(Path(__file__).resolve().parents[2])
        # `source` may be site-packages, where old backports have the names of standard modules.
        paths = (sysconfig.get_path("stdlib"), source, environment.get("PYTHONPATH", ""))
        environment["PYTHONPATH"] = os.pathsep.join(filter(None, paths))
        with open(data / "log.txt", "ab") as log:
            return subprocess.Popen(
                self.command(node), stdin=subprocess.DEVNULL, stdout=log, stderr=log,
                env=environment, start_new_session=True,
            )  # fmt: skip

    def peer_address(self, node: dict[str, Any]) -> str:
        """The address at which the other nodes reach this one."""
        return str(node.get("via", node["peer"]))

    def command(self, node: dict[str, Any]) -> list[str]:
        """The command line of the node's process."""
        words = [
            *python(), "-m", "quoit", "serve",
            "--node-id", str(node["id"]), "--name", node["name"],
            "--cluster-id", self.data["cluster_id"], "--data-dir", node["data"],
            "--resp-port", _port(node["resp"]), "--admin-port", _port(node["admin"]),
            "--peer-port", _port(node["peer"]),
        ]  # fmt: skip
        if "cluster" in node:
            words += ["--cluster-port", _port(node["cluster"])]
        if node.get("joins"):
            running = [one for one in self.members if self.running(one) and one is not node]
            if running:
                asked = next(filter(self.status, running), running[0])
                return [*words, "--join", asked["admin"]]
            if not self._has_joined(node):
                # Without --join, the node would create a cluster of its own.
                raise BadRequest(
                    f"{node['name']} can only join a running cluster; `{self.hint('start')}` starts it"
                )
            return words
        words += [
            "--shards", str(self.data["shards"]),
            "--consensus", self.data.get("consensus", "raft"),
            "--quorum", self.data.get("quorum", "majority"),
        ]  # fmt: skip
        for other in [one for one in self.nodes if not one.get("joins")]:
            places = f"{self.peer_address(other)}/{_port(other['resp'])}/{_port(other['admin'])}"
            words += ["--peers", f"{other['id']}={places}"]
        return words

    def signal(self, node: dict[str, Any], number: int) -> None:
        """Send a signal to the node's process. Raises BadRequest if it does not run."""
        if not self.running(node):
            self.check_member(node)
            again = self.hint(f"restart {node['name']}")
            raise BadRequest(f"{node['name']} does not run; `{again}` starts it")
        os.kill(node["pid"], number)

    def pause(self, node: dict[str, Any]) -> None:
        """Send SIGSTOP and wait until the process has stopped running."""
        self.signal(node, signal.SIGSTOP)
        _until(lambda: self.paused(node), 5.0)

    def paused(self, node: dict[str, Any]) -> bool:
        """Whether the node's process was stopped by SIGSTOP and can be resumed."""
        return self.running(node) and _state(node["pid"]) == "T"

    def kill(self, node: dict[str, Any]) -> None:
        """Send SIGKILL and wait until the process is gone."""
        self.signal(node, signal.SIGKILL)
        self._wait_gone([node], STOP_S)

    def stop(self, node: dict[str, Any], timeout_s: float = STOP_S) -> None:
        """Send SIGTERM, and SIGKILL if the node has not ended after `timeout_s`."""
        self.stop_all([node], timeout_s)

    def stop_all(
        self, nodes: list[dict[str, Any]] | None = None, timeout_s: float = STOP_S
    ) -> None:
        """Stop these nodes (by default all) at the same time, as `stop` does."""
        running = [node for node in (self.nodes if nodes is None else nodes) if self.running(node)]
        for node in running:
            with contextlib.suppress(ProcessLookupError):
                os.kill(node["pid"], signal.SIGCONT)
                os.kill(node["pid"], signal.SIGTERM)
        self._wait_gone(running, timeout_s)
        for node in running:
            # The node may end at any moment now.
            with contextlib.suppress(BadRequest, ProcessLookupError):
                if self.running(node):
                    self.kill(node)

    def _wait_gone(self, nodes: list[dict[str, Any]], timeout_s: float) -> None:
        _until(lambda: not any(self.running(node) for node in nodes), timeout_s)
        # Our own children would stay as zombies. A process looks like one before all its threads have ended.
        gone = [node["pid"] for node in nodes if not self.running(node)]
        for child in self._children:
            if child.pid in gone:
                with contextlib.suppress(subprocess.TimeoutExpired):
                    child.wait(timeout_s)
        self._children = [child for child in self._children if child.poll() is None]

    # Waiting

    def statuses(self) -> dict[str, dict[str, Any] | None]:
        """The status of each node by its name, None for nodes that do not answer."""
        return {node["name"]: self.status(node) for node in self.nodes}

    def status(self, node: dict[str, Any]) -> dict[str, Any] | None:
        """The node's own status, or None if it does not answer or another process does at its address."""
        if not self.running(node) or self.paused(node):
            return None
        try:
            with self._as_node():
                found = fetch_status(node["admin"], 1.0)
        except OSError:
            return None
        if (found["cluster_id"], found["node_id"]) != (self.data["cluster_id"], node["id"]):
            return None
        return found

    @contextlib.contextmanager
    def _as_node(self) -> Iterator[None]:
        """Make requests with the nodes' key. It reads a status even after `default` has got a password."""
        before = known.node_key
        with contextlib.suppress(OSError):
            known.node_key = key_of((self.directory / "secret").read_bytes().strip(), "node")
        try:
            yield
        finally:
            known.node_key = before

    def wait_ready(self, names: Iterable[str] | None = None, timeout_s: float = START_S) -> None:
        """Wait until each of the nodes (by default every member) knows a leader for every shard and can reach
        it. Raises BadRequest if a node stops or that takes longer than `timeout_s`. Only a wait for all
        members includes the shard that keeps the cluster's record: a single node can serve clients even while
        too few others run to lead that one."""
        wanted = self.members if names is None else [self.node(name) for name in names]
        deadline = time.monotonic() + timeout_s
        for node in wanted:
            if reason := self._failure(node, deadline, with_record=names is None):
                raise BadRequest(reason)
        if names is None:
            self._wait_for_level(deadline)

    def _wait_for_level(self, deadline: float) -> None:
        """Wait until a new cluster may use all features. Before, it refuses users, contracts and backups, and
        its writes are missing from the change feed. An upgraded cluster may take a day, so nobody waits."""
        members = self.members if self._is_new else []
        self._is_new = False
        for node in members:
            while time.monotonic() < deadline and all(map(self.running, members)):
                status = self.status(node)
                if status is not None and not _level_will_rise(status):
                    break
                time.sleep(_POLL_S)

    def _failure(self, node: dict[str, Any], deadline: float, *, with_record: bool) -> str:
        """Wait until clients can use the node. Returns why they cannot, or "" once they can."""
        explain_at = time.monotonic() + _SILENT_S
        while not self._is_ready(node, with_record=with_record):
            if self.paused(node):
                return f"{node['name']} is paused; `{self.hint('resume ' + node['name'])}` wakes it"
            if not self.running(node):
                return f"{node['name']} stopped: {self._last_words(node)}"
            if time.monotonic() > deadline:
                return (
                    f"{node['name']} runs but still has no leader for every shard; "
                    f"its log is {node['data']}/log.txt{self._about_absent()}"
                )
            if time.monotonic() >= explain_at:
                explain_at = math.inf
                if absent := self._about_absent():
                    say(f"quoit: {node['name']} runs and waits for leaders{absent}")
            time.sleep(_POLL_S)
        return ""

    def _about_absent(self) -> str:
        """The end of a message, which says how to bring back each member that is down or paused."""
        self._refresh_nodes()
        text = ""
        for node in self.members:
            name = node["name"]
            if self.paused(node):
                text += f"; {name} is paused ({self.hint(f'resume {name}')})"
            elif not self.running(node):
                text += f"; {name} is down ({self.hint(f'restart {name}')})"
        return text

    def _is_ready(self, node: dict[str, Any], *, with_record: bool) -> bool:
        status = self.status(node)
        if status is None:
            return False
        up = {peer["id"] for peer in status["peers"] if peer["connected"]}
        record = status.get("record") if with_record else None
        shards = [*status["shards"], record] if record else status["shards"]
        # Write-all voters without a majority name no leader, but answer reads.
        return all((shard["leader"] or shard.get("self_elected")) in up for shard in shards)

    def _last_words(self, node: dict[str, Any]) -> str:
        try:
            log = (Path(node["data"]) / "log.txt").read_text(errors="replace")
        except OSError:
            return "it has no log"
        # A message goes on in indented lines.
        said: list[str] = re.findall(r"(?m)^quoit: .*(?:\n  .*)*", log) or log.splitlines()
        if not said:
            return "its log is empty"
        reason, advice, _ = said[-1].removeprefix("quoit: ").partition("leave --node-id out")
        if advice:
            reason += f"run `{self.hint('add')}`, and then `quoit node decommission {node['name']}`"
        return for_local_cluster(reason, self.hint("add"))

    def leader(self, shard: int) -> dict[str, Any] | None:
        """The node that says it leads `shard`, or None."""
        for node in self.nodes:
            status = self.status(node)
            if status and status["shards"][shard]["role"] == "leader":
                return node
        return None


def _level_will_rise(status: dict[str, Any]) -> bool:
    held_by = (status.get("upgrade") or {}).get("held_by", {})
    return status.get("level", PROTOCOL) < PROTOCOL and HOLDS not in held_by.values()


def _arguments(pid: int) -> list[bytes]:
    """The command line of the process; empty if it has ended. The kernel shows none during an exec, by which
    a node with damaged data restarts itself, so this waits up to a second for the new one."""
    deadline = time.monotonic() + 1.0
    while True:
        try:
            line = Path(f"/proc/{pid}/cmdline").read_bytes()
        except OSError:
            return []
        if line:
            return line.split(b"\0")
        if _state(pid) in ("Z", "") or time.monotonic() > deadline:
            return []
        time.sleep(0.005)


def _state(pid: int) -> str:
    """The state letter of the process, as in proc_pid_stat(5), or "" if there is no such process."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0]
    except OSError:
        return ""


def _until(condition: Callable[[], bool], timeout_s: float) -> None:
    deadline = time.monotonic() + timeout_s
    while not condition() and time.monotonic() < deadline:
        time.sleep(0.005)


def _port(address: str) -> str:
    return address.rpartition(":")[2]
