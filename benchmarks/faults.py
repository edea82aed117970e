"""What `soak.py --faults` does to a cluster: kills, splits, merges, joins and removals, one at a time.

The events come in rounds. Each round has the same events in another order, and ends with three nodes. So
all parts of a long run are alike, and what a node uses in them can be compared. An event does not wait for
the replicas that an earlier one has set in motion.
"""

import random
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from quoit.cli.cluster import LocalCluster
from quoit.cli.growing import shards_of

NODES = 3
SHARDS = 5
"""The cluster begins with a shard for each node that it will have, or it would add some by itself."""
ROUND = ("kill",) * 3 + ("split", "merge", "join", "remove") * 2
DOWN_S = 10.0
"""The longest time for which a killed node stays away."""
PATIENCE_S = 180.0

Node = dict[str, Any]


class EventFailed(Exception):
    """The cluster did not carry out an event, or a node has stopped by itself."""


def events(rng: random.Random) -> Iterator[str]:
    """Events without end. No removal comes before its join, and no merge before its split."""
    while True:
        order = rng.sample(ROUND, len(ROUND))
        if all(
            order[:end].count(first) >= order[:end].count(second)
            for end in range(len(order))
            for first, second in (("join", "remove"), ("split", "merge"))
        ):
            yield from order


class Faults:
    """Carries out events. Only one thread may call it, but any may read its fields.

    spared   the node that is never killed or removed
    members  the nodes that belong to the cluster, `spared` first
    """

    def __init__(self, cluster: LocalCluster, rng: random.Random) -> None:
        self.members = tuple(cluster.nodes)
        self.spared = self.members[0]
        self._cluster = cluster
        self._rng = rng

    def carry_out(self, event: str) -> str:
        """Returns what was done. Raises EventFailed, or BadRequest if a node does not start."""
        self.check_running()
        return {
            "kill": self._kill, "split": self._split, "merge": self._merge,
            "join": self._join, "remove": self._remove,
        }[event]()  # fmt: skip

    def check_running(self) -> None:
        """Raise EventFailed unless every member runs."""
        for node in self.members:
            if not self._cluster.running(self._cluster.node(node["name"])):
                raise EventFailed(f"{node['name']} has stopped; see {node['data']}/log.txt")

    def _victim(self) -> Node:
        return self._cluster.node(self._rng.choice(self.members[1:])["name"])

    def _start(self, node: Node) -> None:
        self._cluster.launch(node)
        self._cluster.wait_ready([node["name"]], PATIENCE_S)

    def _kill(self) -> str:
        node, down_s = self._victim(), self._rng.uniform(0, DOWN_S)
        self._cluster.kill(node)
        time.sleep(down_s)
        self._start(node)
        return f"killed {node['name']} and started it {down_s:.0f} s later"

    def _join(self) -> str:
        node = self._cluster.add()
        self._start(node)
        self.members = (*self.members, node)
        return f"{node['name']} joined"

    def _remove(self) -> str:
        node = self._victim()
        self._quoit("node", "decommission", node["name"])
        self.members = tuple(one for one in self.members if one["id"] != node["id"])
        self._cluster.stop(node)
        # Its output stays, but the data of dozens of former nodes would take gigabytes.
        for path in Path(node["data"]).iterdir():
            if path.is_dir():
                shutil.rmtree(path)
        return f"removed {node['name']}"

    def _split(self) -> str:
        shard = self._rng.choice(shards_of(self.spared["admin"])[:2])["id"]
        self._quoit("shard", "split", str(shard))
        return f"split shard {shard}"

    def _merge(self) -> str:
        # A shard is merged into the one below it, and only if it is small.
        upper = [one for one in shards_of(self.spared["admin"]) if one["slot_low"]]
        shard = self._rng.choice(upper[-3:])["id"]
        self._quoit("shard", "merge", str(shard))
        return f"merged shard {shard}"

    def _quoit(self, *words: str) -> None:
        """Run a command as an operator would. The cluster refuses some while replicas move, so repeat it."""
        command = [sys.executable, "-m", "quoit", *words, "--admin", self.spared["admin"]]
        deadline = time.monotonic() + PATIENCE_S
        while True:
            try:
                done = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE_S)
            except subprocess.TimeoutExpired:
                raise EventFailed(f"`quoit {' '.join(words)}` did not end") from None
            if not done.returncode:
                return
            if time.monotonic() > deadline:
                raise EventFailed(f"`quoit {' '.join(words)}` failed: {done.stderr.strip()}")
            print(f"    again: {done.stderr.strip()}", flush=True)
            time.sleep(5)
