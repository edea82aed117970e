"""Measures what an operator needs to know to choose machines: memory, disk and processor time of a node.

    python benchmarks/sizing.py [--keys 1000000] [--clients 9000]

It starts three nodes with one shard, writes keys with random values of 128 bytes, kills a node and starts it
again, and connects clients that do nothing. Each line has the figure of the node that needs most.
"""

import argparse
import contextlib
import os
import resource
import signal
import socket
import tempfile
from pathlib import Path

from idle_clients import expect, idle
from load_resp import ask, encode
from peers import Quoit, wait_for
from usage import usage

VALUE_BYTES = 128
BATCH = 1000
IDLE_SECONDS = 15


def disk_mb(cluster: Quoit, part: str) -> float:
    """The most that this folder of a data directory takes on any node."""
    sizes = []
    for node in cluster.nodes:
        files = (cluster.directory / node.name / part).iterdir()
        sizes.append(sum(_size(one) for one in files))
    return max(sizes) / 1e6


def _size(path: Path) -> int:
    try:
        return path.stat().st_blocks * 512
    except FileNotFoundError:
        return 0  # The node has just removed it.


def memory_mb(cluster: Quoit) -> float:
    return max(usage(node.pid).memory_mb for node in cluster.nodes)


def empty(cluster: Quoit) -> None:
    share = max(one.cpu_seconds for one in idle(cluster, IDLE_SECONDS)) / IDLE_SECONDS
    print(f"empty and idle: {memory_mb(cluster):.0f} MB, {share:.1%} of a core", flush=True)


def connect(cluster: Quoit, count: int) -> None:
    node = cluster.nodes[0]
    before = usage(node.pid).memory_mb
    with contextlib.ExitStack() as stack:
        for _ in range(count):
            client = stack.enter_context(socket.create_connection(node.address, timeout=60))
            client.sendall(encode("PING"))
            expect(client, b"PONG\r\n")
        each_kb = (usage(node.pid).memory_mb - before) * 1000 / count
    print(f"{count:,} idle clients: {each_kb:.1f} kB each", flush=True)


def fill(cluster: Quoit, count: int) -> None:
    address = cluster.nodes[cluster.leader()].address
    most_mb = log_mb = 0.0
    for first in range(0, count, BATCH):
        numbers = range(first, min(first + BATCH, count))
        commands = [encode("SET", f"key:{number}", os.urandom(VALUE_BYTES)) for number in numbers]
        for reply in ask(address, *commands, timeout=60):
            if isinstance(reply, Exception):
                raise reply
        most_mb, log_mb = max(most_mb, memory_mb(cluster)), max(log_mb, disk_mb(cluster, "log"))
    print(
        f"{count:,} keys: at most {most_mb:.0f} MB of memory, {disk_mb(cluster, 'data'):.0f} MB of "
        f"flushed data, and at most {log_mb:.0f} MB of log",
        flush=True,
    )


def restart(cluster: Quoit, count: int) -> None:
    position = cluster.follower()
    os.kill(cluster.nodes[position].pid, signal.SIGKILL)
    cluster.restart(position)
    node = cluster.nodes[position]
    wait_for("all keys", lambda: ask(node.address, encode("DBSIZE")) == [count])
    used = usage(node.pid)
    print(
        f"start after kill -9: {used.cpu_seconds:.1f} s of processor time, {used.memory_mb:.0f} MB"
    )


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--keys", type=int, default=1_000_000)
    parser.add_argument("--clients", type=int, default=9_000)
    options = parser.parse_args()
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    with tempfile.TemporaryDirectory() as directory:
        cluster = Quoit(Path(directory))
        try:
            cluster.start()
            empty(cluster)
            connect(cluster, options.clients)
            fill(cluster, options.keys)
            restart(cluster, options.keys)
        finally:
            cluster.stop()


if __name__ == "__main__":
    main()
