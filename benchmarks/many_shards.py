"""Measures what shards cost three real nodes: while they are idle, and while clients write.

    python benchmarks/many_shards.py [--shards 1,256,1024] [--seconds 5] [--idle]

For each number of shards, the program starts a cluster and prints

- the share of a core that each idle node uses, and how often its threads wake up;
- the `SET`s per second of one client that waits for each reply, and their median time;
- the processor time of all three nodes for a `SET`, with one client and with 64. This is given twice: with
  all that the nodes used, and without what they would have used anyway.

The keys are random, and the clients are spread over the nodes. Each client takes the nodes in turn, so that
two thirds of its commands are forwarded with any number of shards. Processor time is fairly steady on a busy
machine, but the speed of one client needs a quiet one. `--idle` leaves the clients out.
"""

import argparse
import contextlib
import random
import socket
import statistics
import tempfile
import time
from pathlib import Path

from load_resp import encode
from peers import Quoit

SETTLE_SECONDS = 7
"""Leaders repeat their announcements for five seconds after the start."""
VALUE = "x" * 128


def used(cluster: Quoit) -> list[tuple[float, int]]:
    """For each node, the processor time of its threads in seconds, and how often they were scheduled."""
    totals = []
    for node in cluster.nodes:
        files = Path(f"/proc/{node.pid}/task").glob("*/schedstat")
        threads = [[int(word) for word in file.read_text().split()] for file in files]
        totals.append((sum(one[0] for one in threads) / 1e9, sum(one[2] for one in threads)))
    return totals


def idle(cluster: Quoit, seconds: float) -> list[tuple[float, float]]:
    """For each node, its share of a core and its wake-ups per second."""
    before, began = used(cluster), time.monotonic()
    time.sleep(seconds)
    after, took = used(cluster), time.monotonic() - began
    return [
        ((last[0] - first[0]) / took, (last[1] - first[1]) / took)
        for first, last in zip(before, after, strict=True)
    ]


def write(cluster: Quoit, clients: int, seconds: float) -> list[float]:
    """Let all clients send a SET and wait for the replies, in rounds. Returns the time of each round."""
    rng = random.Random(1)
    count = len(cluster.nodes)
    with contextlib.ExitStack() as stack:
        lines = [
            stack.enter_context(socket.create_connection(node.address, timeout=60))
            for _ in range(clients)
            for node in cluster.nodes
        ]
        rounds: list[float] = []
        end = time.monotonic() + seconds
        while (began := time.monotonic()) < end:
            chosen = [lines[n * count + (n + len(rounds)) % count] for n in range(clients)]
            for line in chosen:
                line.sendall(encode("SET", f"key:{rng.randrange(100_000)}", VALUE))
            for line in chosen:
                if (reply := line.recv(4096)) != b"+OK\r\n":
                    raise ConnectionError(f"a SET got {reply!r}")
            rounds.append(time.monotonic() - began)
        return rounds


def report(cluster: Quoit, args: argparse.Namespace) -> None:
    """Measure a running cluster, and print the figures."""
    time.sleep(SETTLE_SECONDS)
    nodes = idle(cluster, args.seconds)
    shares = ", ".join(f"{share * 100:.2f} % ({wakes:.0f} wake-ups/s)" for share, wakes in nodes)
    print(f"{cluster.shards} shards, idle: {shares}", flush=True)
    for clients in () if args.idle else (1, 64):
        before = sum(seconds for seconds, _ in used(cluster))
        rounds = write(cluster, clients, args.seconds)
        spent = sum(seconds for seconds, _ in used(cluster)) - before
        anyway = sum(share for share, _ in nodes) * sum(rounds)
        sets = clients * len(rounds)
        print(
            f"  {clients:2} clients: {sets / sum(rounds):6,.0f} SETs/s, "
            f"median {statistics.median(rounds) * 1e3:.2f} ms, {spent / sets * 1e6:,.0f} us each, "
            f"{(spent - anyway) / sets * 1e6:,.0f} us without the idle cost",
            flush=True,
        )


def main() -> None:
    """Measure a cluster for each number of shards."""
    parser = argparse.ArgumentParser(description="Measure what shards cost real nodes.")
    parser.add_argument("--shards", default="1,256,1024")
    parser.add_argument("--seconds", type=float, default=5)
    parser.add_argument("--idle", action="store_true", help="measure only idle nodes")
    args = parser.parse_args()
    for shards in args.shards.split(","):
        with tempfile.TemporaryDirectory() as directory:
            cluster = Quoit(Path(directory))
            cluster.shards = int(shards)
            try:
                cluster.start()
                report(cluster, args)
            finally:
                cluster.stop()


if __name__ == "__main__":
    main()
