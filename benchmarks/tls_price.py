"""Measures what TLS costs a node in processor time per command.

    python benchmarks/tls_price.py [--requests 100000] [--rounds 3]

One node serves both kinds of connections at the same port. redis-benchmark, which must have been built with
TLS, sends values of 128 bytes from 32 clients. The kinds take turns, and the cheapest round of each counts.
"""

import argparse
import os
import secrets
import subprocess
import sys
import tempfile
from pathlib import Path

from peers import wait_for
from quoit.cli.ports import choose
from usage import usage

LOADS = (("set", 1), ("get", 1), ("set", 16), ("get", 16))
"""Commands, and how many of them a client sends at once."""


def price_us(pid: int, words: list[str], requests: int) -> float:
    """The processor time of a process for each request of redis-benchmark with these arguments."""
    before = usage(pid).cpu_seconds
    command = [
        "redis-benchmark",
        "-c",
        "32",
        "-d",
        "128",
        "-r",
        "1000",
        "-n",
        str(requests),
        *words,
    ]
    subprocess.run(command, check=True, capture_output=True)
    return (usage(pid).cpu_seconds - before) / requests * 1e6


def main() -> None:
    """Print one line for each load."""
    parser = argparse.ArgumentParser(description="Measure what TLS costs.")
    parser.add_argument("--requests", type=int, default=100_000)
    parser.add_argument("--rounds", type=int, default=3)
    args = parser.parse_args()
    resp, admin, peer = map(str, choose(1, 0)[0])
    with tempfile.TemporaryDirectory() as directory:
        data, ready = Path(directory, "data"), Path(directory, "ready")
        node = subprocess.Popen(
            [
                sys.executable, "-m", "quoit", "serve", "--data-dir", data, "--ready-file", ready,
                "--resp-port", resp, "--admin-port", admin, "--peer-port", peer,
                "--tls-names", "localhost", "--log-level", "error",
            ],
            env={**os.environ, "QUOIT_SECRET": secrets.token_hex(32)}, stdout=subprocess.DEVNULL,
        )  # fmt: skip
        try:
            wait_for("the node", ready.exists)
            for command, depth in LOADS:
                plain = ["-p", resp, "-t", command, "-P", str(depth)]
                kinds = (plain, [*plain, "--tls", "--cacert", str(data / "ca.pem")])
                rounds = [
                    [price_us(node.pid, words, args.requests) for words in kinds]
                    for _ in range(args.rounds)
                ]
                without, with_tls = map(min, zip(*rounds, strict=True))
                print(
                    f"{command.upper()}, depth {depth:2}: {without:5.1f} us, with TLS {with_tls:5.1f} us",
                    flush=True,
                )
        finally:
            node.terminate()
            node.wait()


if __name__ == "__main__":
    main()
