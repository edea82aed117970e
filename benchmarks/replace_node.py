"""Measures how long a new node needs to replace a dead one while a client writes as fast as it can.

    python benchmarks/replace_node.py [--mb 2048] [--value 4096] [--depth 64] [--mb-per-s 32]

It starts three real nodes and fills one shard with `--mb` MiB of data. Then it kills a node, deletes its
directory, adds a new node and decommissions the dead one. One client overwrites random keys all the time. At
the end the new node leads the shard, and the benchmark compares every key with its last acknowledged value.

The exit status is 1 if a value is wrong or if the replacement took longer than
docs/how-to/change-a-cluster.md says.
"""

import argparse
import contextlib
import random
import shutil
import socket
import tempfile
import threading
import time
from collections import Counter
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from quoit.cli.admin_client import AdminError, ask
from quoit.cli.cluster import LocalCluster

MIB = 1024 * 1024
RECORD_COST = 400
"""What each key costs of `rebalance_bytes_per_s` besides its data."""
REPLY_S = 60
"""How long one reply may take."""
_FILLER = random.Random(1).randbytes(MIB)


class PatientCluster(LocalCluster):
    """Nodes that wait longer before they elect another leader, because they share the machine with the
    client. Each new leader would begin the copy again."""

    def command(self, node: dict[str, Any]) -> list[str]:
        return [*super().command(node), "--election-timeout-ms", "3000"]


class Client:
    """Writes batches of `depth` values and waits for their replies. It repeats refused writes.

    turns    turns[key] is the number in the key's last acknowledged value
    refused  the error replies, such as BUSY, and how often each of them came
    slowest  the longest time that a batch took
    count    number of acknowledged writes
    """

    def __init__(self, address: str, keys: int, value_bytes: int, depth: int) -> None:
        self.connect(address)
        self.value_bytes = value_bytes
        self.depth = depth
        self.turns = [0] * keys
        self.refused: Counter[str] = Counter()
        self.slowest = 0.0
        self.count = 0

    def connect(self, address: str) -> None:
        host, _, port = address.rpartition(":")
        self.socket = socket.create_connection((host, int(port)), REPLY_S)
        self.socket.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        self.replies = self.socket.makefile("rb")

    def fill(self) -> None:
        for keys in self._parts():
            self._write(list(keys), 1)

    def write_until(self, over: threading.Event) -> None:
        rng = random.Random(2)
        turn = 1
        while not over.is_set():
            turn += 1
            self._write(rng.sample(range(len(self.turns)), self.depth), turn)

    def wrong(self) -> int:
        """The number of keys that do not have their last acknowledged value."""
        found = 0
        for keys in self._parts():
            self.socket.sendall(b"".join(_command(b"GET", _name(key)) for key in keys))
            for key in keys:
                size = int(self.replies.readline()[1:])
                value = self.replies.read(size + 2)[:-2] if size >= 0 else b""
                found += value != self._value(key, self.turns[key])
        return found

    def _parts(self) -> Iterator[range]:
        """All keys, in parts of about 1 MiB."""
        step = max(1, MIB // self.value_bytes)
        for first in range(0, len(self.turns), step):
            yield range(first, min(first + step, len(self.turns)))

    def _write(self, keys: list[int], turn: int) -> None:
        began = time.monotonic()
        while keys:
            self.socket.sendall(
                b"".join(_command(b"SET", _name(key), self._value(key, turn)) for key in keys)
            )
            refused = []
            for key in keys:
                reply = self.replies.readline()
                if not reply:
                    raise ConnectionError("the node closed the connection")
                if reply == b"+OK\r\n":
                    self.turns[key] = turn
                else:
                    refused.append(key)
                    self.refused[reply.decode().strip()] += 1
            self.count += len(keys) - len(refused)
            keys = refused
        self.slowest = max(self.slowest, time.monotonic() - began)

    def _value(self, key: int, turn: int) -> bytes:
        head = b"%d:%d:" % (key, turn)
        start = (key * 31 + turn * 7919) % (MIB - self.value_bytes)
        return head + _FILLER[start : start + self.value_bytes - len(head)]


def _name(key: int) -> bytes:
    return b"key:%09d" % key


def _command(*words: bytes) -> bytes:
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(w), w) for w in words)


def longest_s(keys: int, value_bytes: int, bytes_per_s: int) -> float:
    """How long the replacement of one shard may take according to docs/how-to/change-a-cluster.md."""
    return 30 + 1 + 2 * keys * (value_bytes + RECORD_COST) / bytes_per_s


def memory_mib(node: dict[str, Any]) -> int:
    """The memory that the node's process uses, without the pages of files."""
    for line in Path(f"/proc/{node['pid']}/status").read_text().splitlines():
        if line.startswith("RssAnon:"):
            return int(line.split()[1]) // 1024
    return 0


def log_mib(node: dict[str, Any]) -> int:
    """The size of the node's log on disk."""
    size = 0
    for file in Path(node["data"]).rglob("*.log"):
        with contextlib.suppress(FileNotFoundError):  # The node has just removed this segment.
            size += file.stat().st_size
    return size // MIB


def change(cluster: LocalCluster, path: str, body: dict[str, Any]) -> None:
    """Send a POST to the node that leads the cluster's record."""
    at = cluster.members[0]["admin"]
    for _ in range(100):
        try:
            ask(at, path, body, 10.0)
            return
        except AdminError as error:
            at = str(error.more.get("admin", "")) or at
            time.sleep(0.1)
    raise SystemExit(f"{path} was refused for 10 s")


def replace(cluster: LocalCluster, client: Client, dead: int, patience_s: float) -> float:
    """Replace the node with the number `dead` by a new one. Returns the seconds from `decommission` to its
    end, or gives up after `patience_s`."""
    node = cluster.add()
    cluster.launch(node)
    cluster.wait_ready([node["name"]])
    began = time.monotonic()
    change(cluster, f"/v1/nodes/{dead}/decommission", {})
    others = [one for one in cluster.nodes if one["id"] != dead]
    print("   s  writes/s  slowest  log of each node, MiB  memory of each node, MiB")
    count, before = client.count, began
    while dead not in cluster.removed():
        time.sleep(0.2)
        now = time.monotonic()
        if now - began > patience_s:
            raise SystemExit(f"the new node does not have all data after {patience_s:.0f} s")
        if now - before >= 5:
            rate, slowest = (client.count - count) / (now - before), client.slowest
            count, before, client.slowest = client.count, now, 0.0
            logs = " ".join(f"{log_mib(one):6}" for one in others)
            memory = " ".join(f"{memory_mib(one):6}" for one in others)
            print(f"{now - began:4.0f}{rate:10,.0f}{slowest:7.2f} s {logs}    {memory}", flush=True)
    return time.monotonic() - began


def let_lead(cluster: LocalCluster, node: dict[str, Any]) -> None:
    """Let this node lead the shard for good, because all others are drained."""
    for other in cluster.members:
        if other["id"] != node["id"]:
            change(cluster, f"/v1/nodes/{other['id']}/drain", {})
    for _ in range(600):
        if [one["role"] for one in ask(node["admin"], "/v1/status")["shards"]] == ["leader"]:
            return
        time.sleep(0.1)
    raise SystemExit("the new node does not lead the shard after 60 s")


def measure(
    cluster: LocalCluster, mb: int, value_bytes: int, depth: int, mb_per_s: int
) -> tuple[float, int]:
    """Fill the cluster of three nodes, and replace one of them. Returns how long that took, and how many keys
    have a wrong value on the new node."""
    change(cluster, "/v1/settings", {"split": False})
    change(cluster, "/v1/settings", {"rebalance_bytes_per_s": mb_per_s * MIB})
    keys = mb * MIB // value_bytes
    client = Client(cluster.nodes[0]["resp"], keys, value_bytes, depth)
    began = time.monotonic()
    client.fill()
    print(f"{keys:,} keys written in {time.monotonic() - began:.0f} s", flush=True)
    over = threading.Event()
    thread = threading.Thread(target=client.write_until, args=(over,))
    thread.start()
    try:
        dead = cluster.nodes[2]
        cluster.kill(dead)
        shutil.rmtree(dead["data"])
        patience_s = 4 * longest_s(keys, value_bytes, mb_per_s * MIB)
        took = replace(cluster, client, dead["id"], patience_s)
    finally:
        over.set()
        thread.join()
    for reply, count in client.refused.items():
        print(f"{count} writes were refused and repeated: {reply}")
    let_lead(cluster, cluster.nodes[3])
    client.connect(cluster.nodes[3]["resp"])
    return took, client.wrong()


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--mb", type=int, default=2048, help="size of the shard in MiB")
    parser.add_argument("--value", type=int, default=4096, help="size of a value in bytes")
    parser.add_argument(
        "--depth", type=int, default=64, help="writes that the client sends at once"
    )
    parser.add_argument("--mb-per-s", type=int, default=32, help="rebalance_bytes_per_s in MiB")
    parser.add_argument("--dir", type=Path, help="where the nodes keep their data")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(dir=options.dir) as place:
        cluster = PatientCluster(Path(place))
        cluster.create(3)
        cluster.start()
        try:
            took, wrong = measure(
                cluster, options.mb, options.value, options.depth, options.mb_per_s
            )
        finally:
            cluster.stop_all()
    keys = options.mb * MIB // options.value
    most = longest_s(keys, options.value, options.mb_per_s * MIB)
    print(f"replaced after {took:.0f} s; the documentation allows {most:.0f} s")
    print(f"{wrong} of {keys:,} keys are wrong on the new node")
    raise SystemExit(wrong > 0 or took > most)


if __name__ == "__main__":
    main()
