"""Measures how many more reads three nodes answer if clients accept old data.

    PYTHONPATH=src python benchmarks/bench_old_reads.py

Three nodes with one shard run in one process, as in bench_node.py, so the work of sockets is missing. The
output is the processor time of the busiest node for each GET of the whole cluster. That node limits how many
reads three machines can answer. One command in a hundred is a SET, and the nodes' ticks count, too.
"""

import random
import shutil
import tempfile
from pathlib import Path
from typing import Any

from bench_node import Cluster, Host, Load, Transport, now
from quoit.gateways.resp.connection import RespConnection
from quoit.gateways.resp.gateway import RespGateway, RespSettings

CLIENTS = 63
CYCLES = 300
WRITES = 0.01


def connect(cluster: Cluster, nodes: list[int], first: bytes) -> dict[int, list[RespConnection]]:
    """Spread the clients evenly over these nodes, and let each send the command `first`."""
    connections = {}
    for node in nodes:
        gateway = RespGateway(RespSettings())
        host: Any = Host(cluster.members[node])
        connections[node] = [
            RespConnection(gateway, host, random.randrange(1 << 30))
            for _ in range(CLIENTS // len(nodes))
        ]
        for connection in connections[node]:
            connection.connection_made(Transport())
            connection.data_received(first)
    return connections


def run(load: Load, connections: dict[int, list[RespConnection]]) -> tuple[float, float]:
    """Return the microseconds of the busiest node for each read, and the share of reads from old data."""
    cluster, spent = load.cluster, load.cluster.spent
    spent.update(dict.fromkeys(spent, 0.0))
    reads, old = 0, -_old_reads(cluster)
    for _ in range(CYCLES):
        for number, node in cluster.nodes.items():
            clients = connections.get(number, [])
            writes = [load.rng.random() < WRITES for _ in clients]
            chunks = [load.set() if is_write else load.get() for is_write in writes]
            reads += writes.count(False)
            begun = now()
            node.tick()
            for connection, chunk in zip(clients, chunks, strict=True):
                connection.data_received(chunk)
            spent[number] += now() - begun
            cluster.kicked.add(number)
        cluster.settle()
    return max(spent.values()) / reads * 1e6, (old + _old_reads(cluster)) / reads


def _old_reads(cluster: Cluster) -> int:
    return sum(node.counters["reads_old"] for node in cluster.nodes.values())


def main() -> None:
    """Print one row for each way to read."""
    place = Path(tempfile.mkdtemp(dir="/dev/shm" if Path("/dev/shm").is_dir() else None))
    try:
        cluster = Cluster(place)
        load = Load(cluster)
        load.run(load.set, 40, 40)
        rows = {
            "current, all clients at the leader": ([cluster.leader], b"READWRITE\r\n"),
            "current, clients at all nodes": ([1, 2, 3], b"READWRITE\r\n"),
            "READONLY 1000, clients at all nodes": ([1, 2, 3], b"READONLY 1000\r\n"),
        }
        first_us = 0.0
        for name, (nodes, first) in rows.items():
            connections = connect(cluster, nodes, first)
            busiest_us, share = min(run(load, connections) for _ in range(5))
            first_us = first_us or busiest_us
            print(
                f"{name:36} {busiest_us:6.2f} us   {first_us / busiest_us:4.2f} times the reads   "
                f"{share:4.0%} from old data"
            )
    finally:
        shutil.rmtree(place)


if __name__ == "__main__":
    main()
