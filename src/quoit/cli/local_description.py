"""The description of a local cluster. cluster.py runs its processes.

`DIR/cluster.json` describes the nodes:

    {"cluster_id": ..., "shards": ..., "consensus": ..., "quorum": ...,
     "nodes": [{"name", "id", "pid", "resp", "peer", "admin", "data"}]}

Addresses are written as host:port. The pid is that of the node's latest process, or 0 if it never started.
A node with a port for clients of Redis Cluster also has "cluster", with the address of that port. A node that
`add` has created also has "joins": true, and one that its peers reach at another address has that as "via".
"""

import contextlib
import fcntl
import itertools
import json
import os
import re
import secrets
import shlex
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from quoit.base.errors import BadRequest
from quoit.cli.config import settled
from quoit.cli.ports import choose, cluster_ports, default_ports, in_use
from quoit.runtime.paths import expanded

__all__ = ["DIRECTORY", "LocalDescription", "NoSuchNode"]

DIRECTORY = Path("quoit-local")
"""The default directory of `quoit local`."""


class NoSuchNode(BadRequest):
    """The cluster has no node of that name."""


class LocalDescription:
    """The cluster.json in a directory.

    data  its content, which is empty before `create`
    """

    def __init__(self, directory: Path) -> None:
        self._given = directory
        self.directory = Path(expanded(str(directory))).resolve()
        self.file = self.directory / "cluster.json"
        self.data: dict[str, Any] = {}
        self.reload()

    def hint(self, words: str) -> str:
        """The command line `quoit local WORDS` for this cluster, for messages."""
        place = "" if self._given == DIRECTORY else f" --dir {shlex.quote(str(self._given))}"
        return f"quoit local {words}{place}"

    def reload(self) -> None:
        """Read cluster.json again, because another process may have restarted nodes."""
        try:
            self.data = json.loads(self.file.read_text())
        except FileNotFoundError:
            self.data = {}
        except (OSError, ValueError) as error:
            raise BadRequest(f"{self.file} cannot be read: {error}") from None
        if not isinstance(self.data, dict) or (
            "nodes" in self.data and "cluster_id" not in self.data
        ):
            raise BadRequest(f"{self.file} was not written by `quoit local`; choose another --dir")
        for node in self.nodes:
            # The directory may have been moved since the file was written.
            node["data"] = str(self.directory / node["name"])

    @property
    def nodes(self) -> list[dict[str, Any]]:
        """Every node that the cluster ever had, including removed ones."""
        found: list[dict[str, Any]] = self.data.get("nodes", [])
        return found

    def node(self, name: str) -> dict[str, Any]:
        """The node with this name (`n2`) or number (`2`). Raises NoSuchNode."""
        for node in self.nodes:
            if name in (node["name"], str(node["id"])):
                return node
        names = ", ".join(node["name"] for node in self.nodes) or "none"
        raise NoSuchNode(f"there is no node {name!r} in {self.directory}; there are: {names}")

    def create(
        self,
        count: int,
        base_port: int = 0,
        shards: int = 1,
        consensus: str = "raft",
        quorum: str = "majority",
        *,
        prefer_defaults: bool = False,
    ) -> None:
        """Describe a new cluster in cluster.json without starting it. The nodes get ports from `base_port`
        up. If that is 0 they get the default ports, provided that `prefer_defaults` is set and all of them
        are free, and otherwise any free ones. Raises BadRequest if a value is invalid, or if a file would
        be overwritten."""
        if count < 1:
            raise BadRequest("a cluster needs at least one node")
        secret = self.directory / "secret"
        is_left = _is_local_secret(secret)
        for path in (self.file,) if is_left else (self.file, secret):
            if os.path.lexists(path):
                raise BadRequest(
                    f"{path} exists, and a new cluster would overwrite it; nothing was changed; choose "
                    "another --dir"
                )
        settled(
            {"shards": shards, "consensus": consensus, "quorum": quorum}
        )  # This raises BadRequest.
        ports = [default_ports(number) for number in range(1, count + 1)]
        if base_port or not prefer_defaults or in_use(itertools.chain(*ports)):
            ports = choose(count, base_port)
        nodes = [
            {
                "name": f"n{number}",
                "id": number,
                "pid": 0,
                "resp": f"127.0.0.1:{resp}",
                "peer": f"127.0.0.1:{peer}",
                "admin": f"127.0.0.1:{admin}",
                "data": str(self.directory / f"n{number}"),
            }
            for number, (resp, admin, peer) in enumerate(ports, start=1)
        ]
        if not base_port:
            for node, port in zip(nodes, cluster_ports(ports), strict=True):
                node["cluster"] = f"127.0.0.1:{port}"
        cluster_id = f"local-{secrets.token_hex(4)}"
        self.data = {
            "cluster_id": cluster_id, "shards": shards, "consensus": consensus, "quorum": quorum,
            "nodes": nodes,
        }  # fmt: skip
        try:
            self.directory.mkdir(parents=True, exist_ok=True)
            if not is_left:
                secret.touch(mode=0o600)
                secret.write_text(secrets.token_hex(16))
            self._save()
        except OSError as error:
            raise BadRequest(f"cannot create a cluster in {self.directory}: {error}") from None

    def divert(self, ports: dict[int, int]) -> None:
        """Let the nodes with these numbers be reached through other ports. Call this before they start."""
        for node in self.nodes:
            node["via"] = f"127.0.0.1:{ports[node['id']]}"
        self._save()

    def _add(self, used: set[int]) -> dict[str, Any]:
        """Describe a joining node whose number is not in `used`. If the first node has the default ports, the
        new one gets those of its number if they are free."""
        with self._locked():
            self.reload()
            number = max(node["id"] for node in self.nodes) + 1
            while number in used:
                number += 1
            resp, admin, peer = default_ports(number)
            usual = self.nodes[0]["resp"] == f"127.0.0.1:{default_ports(1)[0]}"
            taken = self._ports()
            is_free = usual and not in_use((resp, admin, peer))
            while not is_free or taken & {resp, admin, peer}:
                ((resp, admin, peer),), is_free = choose(1, 0), True
            node = {
                "name": f"n{number}", "id": number, "pid": 0, "resp": f"127.0.0.1:{resp}",
                "peer": f"127.0.0.1:{peer}", "admin": f"127.0.0.1:{admin}",
                "data": str(self.directory / f"n{number}"), "joins": True,
            }  # fmt: skip
            if "cluster" in self.nodes[0]:
                node["cluster"] = f"127.0.0.1:{cluster_ports([(resp, admin, peer)], taken)[0]}"
            self.nodes.append(node)
            self._save()
        return node

    def _forget(self, node: dict[str, Any]) -> None:
        with self._locked():
            self.reload()
            self.data["nodes"] = [one for one in self.nodes if one["id"] != node["id"]]
            self._save()

    def _refresh_nodes(self) -> None:
        """Take the list of nodes and their pids from cluster.json, which other processes may have changed.
        Unlike `reload`, this updates the nodes that callers hold."""
        held = {node["id"]: node for node in self.nodes}
        stored = LocalDescription(self.directory).nodes
        for node in stored:
            held.setdefault(node["id"], node)["pid"] = node["pid"]
        self.data["nodes"] = [held[node["id"]] for node in stored]

    def _free_address(self) -> str:
        """Another address for clients of Redis Cluster. They learn of it from any node, so it may change."""
        while (port := choose(1, 0)[0][0]) in self._ports():
            pass
        return f"127.0.0.1:{port}"

    def _ports(self) -> set[int]:
        """The ports of all nodes. Those of a stopped node are free, but it needs them again."""
        return {
            int(node[name].rpartition(":")[2])
            for node in self.nodes
            for name in ("resp", "admin", "peer", "cluster")
            if name in node
        }

    def _save(self) -> None:
        partial = self.file.with_suffix(".new")
        partial.write_text(json.dumps(self.data, indent=2) + "\n")
        partial.replace(self.file)

    @contextlib.contextmanager
    def _locked(self) -> Iterator[None]:
        """Let only one process at a time change cluster.json."""
        with open(self.directory / "cluster.lock", "w") as file:
            fcntl.flock(file, fcntl.LOCK_EX)
            yield


def _is_local_secret(path: Path) -> bool:
    """Whether an earlier local cluster has left this file. Any other secret must not go to nodes that have no
    password."""
    try:
        return path.is_file() and re.fullmatch(rb"[0-9a-f]{32}", path.read_bytes()) is not None
    except OSError:
        return False
