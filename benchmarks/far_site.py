"""Measures what an observer that is 40 ms away costs the others, and how fast it answers reads.

    python benchmarks/far_site.py [--consensus raft|paxos] [--quorum majority|all] [--rounds 1000]

It starts two clusters of three real nodes, and adds an observer to one of them. One client writes to both in
turn, so both feel the same load of the machine. The other nodes reach the observer through a proxy that
delays everything. The nodes use loopback addresses, and ports from 18000 to 18202.
"""

import argparse
import asyncio
import contextlib
import multiprocessing
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from pathlib import Path

import redis

from quoit.cli.admin_client import fetch_status

DELAY_MS = 40
HOST, PUBLIC = "127.0.0.1", "127.0.0.2"
"""Where all nodes listen, and the address that the observer gives to the others."""
PLAIN, OBSERVED, FAR = 18000, 18100, 18200
"""The first ports. Each node has three: for clients, for the admin API and for peers."""
PATIENCE_S = 120


async def carry(reader: asyncio.StreamReader, writer: asyncio.StreamWriter, delay_s: float) -> None:
    loop = asyncio.get_running_loop()
    with contextlib.suppress(OSError):
        while data := await reader.read(1 << 16):
            loop.call_later(delay_s, writer.write, data)
    loop.call_later(delay_s, writer.close)


def delay(port: int) -> None:
    """Pass connections on from the observer's public address, and delay what they bring. Each node sends on a
    connection that it has opened itself, so a round trip to the observer is delayed once."""

    async def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        with contextlib.suppress(OSError), contextlib.closing(writer):
            back, far = await asyncio.open_connection(HOST, port)
            await asyncio.gather(carry(reader, far, DELAY_MS / 1000), carry(back, writer, 0))

    async def serve() -> None:
        await (await asyncio.start_server(accept, PUBLIC, port)).serve_forever()

    asyncio.run(serve())


@contextlib.contextmanager
def node(place: Path, port: int, *words: str) -> Iterator[subprocess.Popen[bytes]]:
    ports = ["--resp-port", str(port), "--admin-port", str(port + 1), "--peer-port", str(port + 2)]
    command = [sys.executable, "-m", "quoit", "serve", "--data-dir", str(place / str(port))]
    with open(place / f"{port}.out", "wb") as out:
        process = subprocess.Popen([*command, *ports, *words], stdout=out, stderr=out)
    try:
        yield process
    finally:
        process.kill()
        process.wait()


def wait(port: int, fits: Callable[[dict], bool]) -> dict:
    """Wait until the node's status fits, and return it."""
    deadline = time.monotonic() + PATIENCE_S
    while time.monotonic() < deadline:
        with contextlib.suppress(OSError, ValueError):
            if fits(status := fetch_status(f"{HOST}:{port + 1}")):
                return status
        time.sleep(0.2)
    raise SystemExit(f"the node at port {port} did not get ready")


def leader_of(first: int) -> redis.Redis:
    status = wait(first, lambda status: status["level"] >= 9 and status["shards"][0]["leader"])
    return redis.Redis(port=first + 10 * (status["shards"][0]["leader"] - 1))


def measure(rounds: int, works: dict[str, Callable[[], object]]) -> None:
    """Call the functions in turn, and print how long each took."""
    times: dict[str, list[float]] = {name: [] for name in works}
    for _ in range(rounds):
        for name, work in works.items():
            began = time.perf_counter()
            work()
            times[name].append((time.perf_counter() - began) * 1000)
    for name, found in times.items():
        cuts = statistics.quantiles(found, n=10)
        print(f"{name:<44} median {cuts[4]:6.2f} ms   90 % {cuts[8]:6.2f} ms", flush=True)


def run(place: Path, consensus: str, quorum: str, rounds: int) -> None:
    with contextlib.ExitStack() as stack:
        for first in (PLAIN, OBSERVED):
            ports = {number: first + 10 * (number - 1) for number in (1, 2, 3)}
            words = ["--cluster-id", f"c{first}", "--consensus", consensus, "--quorum", quorum]
            for number, port in ports.items():
                words += ["--peers", f"{number}=127.0.0.1:{port + 2}/{port}/{port + 1}"]
            for number, port in ports.items():
                stack.enter_context(node(place, port, "--node-id", str(number), *words))
        leader_of(OBSERVED)
        words = ["--join", f"{HOST}:{OBSERVED + 1}", "--host", PUBLIC, "--listen", HOST]
        observer = stack.enter_context(node(place, FAR, "--observer", *words))
        wait(FAR, lambda status: status["shards"][0]["applied_index"] > 0)
        plain, observed = leader_of(PLAIN), leader_of(OBSERVED)
        far = redis.Redis(port=FAR, single_connection_client=True)

        def compare(how: str) -> None:
            works = {
                "SET without an observer": lambda: plain.set("key", "value"),
                f"SET with an observer that {how}": lambda: observed.set("key", "value"),
            }
            measure(rounds, works)

        compare("follows")
        measure(50, {"SET through the observer": lambda: far.set("other", "value")})
        measure(50, {"GET through the observer": lambda: far.get("key")})
        far.execute_command("READONLY", 1000)
        measure(rounds, {"GET at the observer after READONLY 1000": lambda: far.get("key")})
        observer.send_signal(signal.SIGSTOP)
        compare("is frozen")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--consensus", choices=("raft", "paxos"), default="raft")
    parser.add_argument("--quorum", choices=("majority", "all"), default="majority")
    parser.add_argument("--rounds", type=int, default=1000)
    args = parser.parse_args()
    multiprocessing.Process(target=delay, args=(FAR + 2,), daemon=True).start()
    with tempfile.TemporaryDirectory() as place:
        run(Path(place), args.consensus, args.quorum, args.rounds)


if __name__ == "__main__":
    main()
