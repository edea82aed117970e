"""Measures what a crowd of reads that copy large collections does to a node and to another client.

    python benchmarks/crowd.py [--clients 300] [--members 70000] [--each 1] [--source OTHER/src]

All clients send ZINTERCARD of two sorted sets in different shards to one of three nodes. A member takes
about 100 bytes. Meanwhile, another client increments a counter.
"""

import argparse
import tempfile
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

import redis

from spanning import Shards
from usage import usage

KEYS = ("a", "b")


def outcome(client: redis.Redis, *words: Any) -> str:
    """Run a command. Returns "ok" or the beginning of its error."""
    try:
        client.execute_command(*words)
    except redis.RedisError as error:
        return f"{type(error).__name__} {str(error)[:30]}"
    return "ok"


def measure(peer: Shards, options: argparse.Namespace) -> None:
    """Fill the sets, run the crowd, and print the results."""
    host, port = peer.nodes[0].address
    client = redis.Redis(
        host, port, retry=None, socket_timeout=None, max_connections=options.clients + 1
    )
    for key in KEYS:
        for first in range(0, options.members, 5000):
            numbers = range(first, min(first + 5000, options.members))
            client.zadd(key, {f"m{number:030}": number for number in numbers})
    writes: Counter[str] = Counter()
    longest_s = memory_mb = 0.0
    cpu_s = sum(usage(node.pid).cpu_seconds for node in peer.nodes)
    began = time.monotonic()
    with ThreadPoolExecutor(options.clients) as pool:
        count = options.clients * options.each
        reads = [pool.submit(outcome, client, "ZINTERCARD", 2, *KEYS) for _ in range(count)]
        while not all(read.done() for read in reads):
            sent = time.monotonic()
            writes[outcome(client, "INCR", "counter")] += 1
            longest_s = max(longest_s, time.monotonic() - sent)
            memory_mb = max(memory_mb, *(usage(node.pid).memory_mb for node in peer.nodes))
            time.sleep(0.05)
    took_s = time.monotonic() - began
    cpu_s = sum(usage(node.pid).cpu_seconds for node in peer.nodes) - cpu_s
    print(f"reads   {dict(Counter(read.result() for read in reads))} in {took_s:.1f} s")
    print(f"writes  {dict(writes)}, at most {longest_s:.2f} s each")
    print(
        f"nodes   at most {memory_mb:.0f} MB, {cpu_s / count * 1000:.2f} ms of processor time per read"
    )


def main() -> None:
    """Start three nodes with four shards and measure them."""
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--clients", type=int, default=300)
    parser.add_argument("--members", type=int, default=70_000)
    parser.add_argument("--each", type=int, default=1, help="reads per client")
    parser.add_argument("--source", type=Path, help="the src directory of another version")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="bench-crowd-") as place:
        peer = Shards(Path(place), source=options.source)
        try:
            peer.start()
            measure(peer, options)
        finally:
            peer.stop()


if __name__ == "__main__":
    main()
