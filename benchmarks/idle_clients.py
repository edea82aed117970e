"""Measures what clients that only wait cost a node: subscribers, and clients in BLPOP.

    python benchmarks/idle_clients.py [--subscribers 10000] [--blocked 1000] [--seconds 20]

All clients connect to one node of three, each with its own channel or list. By default this is the leader;
`--follower` chooses another node. The program measures all nodes before and after the clients connect. At the
end it wakes each client, to prove that all were still waiting.

The exit status is 1 if a node needs 200 MB or more, or if the clients cost a node more than 1 % of a core.
"""

import argparse
import contextlib
import resource
import socket
import sys
import tempfile
import time
from pathlib import Path

from load_resp import ask, encode
from peers import Address, Quoit, wait_for
from usage import Usage, usage

MEMORY_MB_MAX = 200
CORE_SHARE_MAX = 0.01
SETTLE_SECONDS = 3


def idle(cluster: Quoit, seconds: float) -> list[Usage]:
    """The processor time of each node during this time, and its memory at the end."""
    time.sleep(SETTLE_SECONDS)
    before = [usage(node.pid) for node in cluster.nodes]
    time.sleep(seconds)
    after = [usage(node.pid) for node in cluster.nodes]
    return [
        Usage(last.cpu_seconds - first.cpu_seconds, last.memory_mb)
        for first, last in zip(before, after, strict=True)
    ]


def expect(client: socket.socket, end: bytes) -> None:
    """Read until a reply ends with these bytes."""
    received = b""
    while not received.endswith(end):
        part = client.recv(4096)
        if not part or part.startswith(b"-"):
            raise ConnectionError(f"a client got {received + part!r} instead of {end!r}")
        received += part


def measure(cluster: Quoit, address: Address, args: argparse.Namespace) -> list[Usage]:
    """Like `idle`, with the waiting clients."""
    clients_max = str(args.subscribers + args.blocked + 100)
    (reply,) = ask(address, encode("CONFIG", "SET", "maxclients", clients_max))
    if isinstance(reply, Exception):
        raise reply
    with contextlib.ExitStack() as stack:

        def connect(*command: str) -> socket.socket:
            client = stack.enter_context(socket.create_connection(address, timeout=60))
            client.sendall(encode(*command))
            return client

        subscribers = []
        for first in range(0, args.subscribers, 100):
            numbers = range(first, min(first + 100, args.subscribers))
            subscribers += [connect("SUBSCRIBE", f"channel:{n}") for n in numbers]
            for client in subscribers[first:]:
                expect(client, b":1\r\n")
        blocked = [connect("BLPOP", f"list:{n}", "0") for n in range(args.blocked)]
        line = f"blocked_clients:{args.blocked}\r\n".encode()
        wait_for("blocking", lambda: line in ask(address, encode("INFO", "clients"))[0])
        measured = idle(cluster, args.seconds)
        for verb, name, clients in ("PUBLISH", "channel", subscribers), ("LPUSH", "list", blocked):
            if clients:
                ask(address, *(encode(verb, f"{name}:{n}", "wake") for n in range(len(clients))))
            for client in clients:
                expect(client, b"wake\r\n")
        return measured


def main() -> int:
    """Print one line for each node. Returns the exit status."""
    parser = argparse.ArgumentParser(description="Measure what waiting clients cost.")
    parser.add_argument("--subscribers", type=int, default=10_000)
    parser.add_argument("--blocked", type=int, default=1_000)
    parser.add_argument("--seconds", type=float, default=20)
    parser.add_argument("--follower", action="store_true")
    args = parser.parse_args()
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))
    with tempfile.TemporaryDirectory() as directory:
        cluster = Quoit(Path(directory))
        try:
            cluster.start()
            host = cluster.nodes[cluster.follower() if args.follower else cluster.leader()]
            without = idle(cluster, args.seconds)
            loaded = measure(cluster, host.address, args)
            leader = cluster.nodes[cluster.leader()]
        finally:
            cluster.stop()
    print(f"{args.subscribers:,} subscribers and {args.blocked:,} blocked clients at {host.name}")
    missed = False
    for node, before, after in zip(cluster.nodes, without, loaded, strict=True):
        shares = before.cpu_seconds / args.seconds, after.cpu_seconds / args.seconds
        print(
            f"{node.name} {'leader  ' if node == leader else 'follower'}"
            f"  {before.memory_mb:.0f} -> {after.memory_mb:.0f} MB,"
            f"  {shares[0]:.1%} -> {shares[1]:.1%} of a core"
        )
        missed |= after.memory_mb >= MEMORY_MB_MAX or shares[1] - shares[0] > CORE_SHARE_MAX
    return int(missed)


if __name__ == "__main__":
    sys.exit(main())
