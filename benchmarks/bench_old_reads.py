"""Measures how many more reads three nodes answer if clients accept old data.

    python benchmarks/bench_old_reads.py

It starts three nodes with one shard. The output is the processor time of the busiest node for each GET of the
whole cluster. That node limits how many reads three machines can answer. Each client has one command under
way at a time, and the rows take turns, so a busy machine slows all alike. In the second of the two tables,
one command in a hundred is a SET, which every node has to store.
"""

import contextlib
import random
import socket
import tempfile
from pathlib import Path
from statistics import median

from load_resp import ask, encode
from peers import Quoit
from usage import usage

CLIENTS = 63
CYCLES = 400
ROUNDS = 9
KEYS = 10_000
WRITES = (0, 0.01)
"""The share of SETs in each table."""
VALUE = b"x" * 128


def exchange(clients: list[socket.socket], commands: list[bytes]) -> None:
    """Send each client's command, and wait for all replies."""
    for client, command in zip(clients, commands, strict=True):
        client.sendall(command)
    for client in clients:
        reply = client.recv(1024)
        if not (reply[:1] in (b"+", b"$") and reply.endswith(b"\r\n")):
            raise SystemExit(f"unexpected reply: {reply!r}")


def run(
    cluster: Quoit, positions: list[int], first: bytes, writes: float, rng: random.Random
) -> float:
    """Spread the clients over these nodes, and let each begin with the command `first`. Returns the
    microseconds of the busiest node for each read."""
    with contextlib.ExitStack() as stack:
        places = [cluster.nodes[positions[n % len(positions)]].address for n in range(CLIENTS)]
        clients = [stack.enter_context(socket.create_connection(place, 60)) for place in places]
        exchange(clients, [first] * CLIENTS)
        before = [usage(node.pid).cpu_seconds for node in cluster.nodes]
        reads = 0
        for _ in range(CYCLES):
            commands = []
            for _ in clients:
                key, is_read = rng.randrange(KEYS), rng.random() >= writes
                commands.append(encode("GET", key) if is_read else encode("SET", key, VALUE))
                reads += is_read
            exchange(clients, commands)
        after = [usage(node.pid).cpu_seconds for node in cluster.nodes]
    return max(end - start for start, end in zip(before, after, strict=True)) / reads * 1e6


def compare(cluster: Quoit, writes: float) -> None:
    """Print one row for each way to read."""
    rng, current, old = random.Random(1), encode("READWRITE"), encode("READONLY", 1000)
    times: dict[str, list[float]] = {}
    for _ in range(ROUNDS):
        for name, positions, first in (
            ("current, all clients at the leader", [cluster.leader()], current),
            ("current, clients at all nodes", [0, 1, 2], current),
            ("READONLY 1000, clients at all nodes", [0, 1, 2], old),
        ):
            times.setdefault(name, []).append(run(cluster, positions, first, writes, rng))
    at_leader = next(iter(times.values()))
    print(f"{writes:.0%} writes")
    for name, own in times.items():
        ratios = [first / one for first, one in zip(at_leader, own, strict=True)]
        print(
            f"  {name:36} {median(own):6.1f} us   {median(ratios):4.2f} times the reads "
            f"({min(ratios):.2f} to {max(ratios):.2f})"
        )


def main() -> None:
    """Print the tables."""
    with tempfile.TemporaryDirectory() as directory:
        cluster = Quoit(Path(directory))
        try:
            cluster.start()
            fill = [encode("SET", key, VALUE) for key in range(KEYS)]
            ask(cluster.nodes[0].address, *fill, timeout=60)
            for writes in WRITES:
                compare(cluster, writes)
        finally:
            cluster.stop()


if __name__ == "__main__":
    main()
