"""Measures how much of its speed a cluster keeps when its clients send ten times too much.

    python benchmarks/overload.py [--rounds 8] [--seconds 2]

Each client sends pipelines of 1,000 `INCR`s, and the next one when it has all replies. 30 such clients keep
three nodes busy, with about a second of work. They take turns with 300 clients on the same cluster, because
the speed of a machine changes from minute to minute.

The exit status is 1 if a command got an error, or if the median of the ratios is below 0.8.
"""

import argparse
import contextlib
import selectors
import socket
import statistics
import tempfile
import time
from pathlib import Path

from judgement import judge
from load_resp import ask, encode
from peers import Address, Quoit

DEPTH = 1000
ENOUGH = 30
TOO_MANY = 10 * ENOUGH
GOAL = 0.8
WARM_SECONDS = 1.0
DRAIN_SECONDS = 0.7
"""The commands that the node has accepted still run after their clients have gone."""


def rate(address: Address, clients: int, seconds: float) -> float:
    """The replies per second that so many clients get. Raises ConnectionError if one is an error."""
    with contextlib.ExitStack() as stack:
        selector = stack.enter_context(selectors.DefaultSelector())
        missing: dict[socket.socket, int] = {}
        for number in range(clients):
            line = stack.enter_context(socket.create_connection(address, timeout=60))
            pipeline = encode("INCR", f"count:{number}") * DEPTH
            line.sendall(pipeline)
            missing[line] = DEPTH
            selector.register(line, selectors.EVENT_READ, pipeline)

        def receive(until: float) -> int:
            replies = 0
            while time.monotonic() < until:
                for key, _ in selector.select(0.01):
                    line = key.fileobj
                    assert isinstance(line, socket.socket)
                    data = line.recv(1 << 16)
                    if not data or b"-" in data:
                        raise ConnectionError(f"a client got {data[:200]!r}")
                    replies += data.count(b"\n")
                    missing[line] -= data.count(b"\n")
                    if not missing[line]:
                        missing[line] = DEPTH
                        line.sendall(key.data)
            return replies

        receive(time.monotonic() + WARM_SECONDS)
        replies = receive(time.monotonic() + seconds)
        # Closing is not enough. The node would run the pipelines that it has got, during the next round.
        ask(address, encode("CLIENT", "KILL", "TYPE", "normal"), timeout=60)
    time.sleep(DRAIN_SECONDS)
    return replies / seconds


def compare(title: str, address: Address, options: argparse.Namespace) -> bool:
    """Print the speed with enough clients and with too many. Returns whether the goal was reached."""
    rates: dict[int, list[float]] = {ENOUGH: [], TOO_MANY: []}
    for _ in range(options.rounds):
        for clients, found in rates.items():
            found.append(rate(address, clients, options.seconds))
    kept = judge(rates[ENOUGH], rates[TOO_MANY])
    speeds = ", ".join(
        f"{clients} clients {statistics.median(found):,.0f}/s" for clients, found in rates.items()
    )
    print(f"{title}: {speeds}; keeps {kept.ratio:.0%} ({kept.low:.0%} to {kept.high:.0%})")
    return kept.ratio >= GOAL


def main() -> None:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("--rounds", type=int, default=8)
    parser.add_argument("--seconds", type=float, default=2)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as directory:
        cluster = Quoit(Path(directory))
        try:
            cluster.start()
            reached = [
                compare("at the leader", cluster.at_leader()[0], options),
                compare("through another node", cluster.at_follower()[0], options),
            ]
        finally:
            cluster.stop()
    raise SystemExit(0 if all(reached) else 1)


if __name__ == "__main__":
    main()
