"""`quoit bench` measures the throughput and latency of a running cluster, or of any Redis server.

The load is a closed loop: each client waits for its replies before it sends more. The latencies therefore
hide what happens when requests arrive faster than the system can answer."""

import statistics
import threading
import time
from typing import Annotated

import redis
import typer

from quoit.base.words import count
from quoit.cli.clients import connect_url
from quoit.cli.password import HOW_TO_GIVE
from quoit.cli.server import Server
from quoit.cli.shared import AUTH, FAILED, USAGE, fail, new_app, print_json, run_app

__all__ = ["main"]

app = new_app()


@app.command()
def bench(
    url: Annotated[str, typer.Option(envvar="QUOIT_URL")] = "redis://127.0.0.1:7379/0",
    clients: Annotated[int, typer.Option(min=1, max=512, help="Threads.")] = 8,
    pipeline: Annotated[int, typer.Option(min=1, max=1024, help="Commands per pipeline.")] = 16,
    seconds: Annotated[float, typer.Option(min=0.2, max=600, help="Time for each command.")] = 3.0,
    size: Annotated[int, typer.Option(min=1, max=1 << 20, help="Bytes per value.")] = 128,
    json: Annotated[bool, typer.Option("--json")] = False,
) -> None:
    """Measure the speed of a running cluster. Example: quoit bench --clients 16

    The clients run SET, then GET, on 100,000 keys named bench:N. The keys are not deleted afterwards."""
    if url.startswith("file:"):
        fail(USAGE, "USAGE", "quoit bench needs the address of a node, such as redis://127.0.0.1:7379/0",
             as_json=json)  # fmt: skip
    server = Server(url, json)
    server.call("PING")
    if server.url != url:
        # Only the socket in the node's directory has answered, and the clients would all be refused.
        fail(AUTH, "UNAUTHENTICATED", "wrong or missing password", HOW_TO_GIVE, as_json=json)
    rows = [_phase(name, url, clients, pipeline, seconds, size) for name in ("SET", "GET")]
    if json:
        print_json("Bench", rows)
    else:
        print(
            f"{count(clients, 'client')} x {pipeline} in flight, {size}-byte values, {seconds:g} s each"
        )
        for row in rows:
            print(
                f"{row['command']:<4} {row['per_second']:>10,.0f}/s   batch of {pipeline}: "
                f"p50 {row['p50_ms']:.2f} ms   p99 {row['p99_ms']:.2f} ms   errors {row['errors']}"
            )
    for row in rows:
        if not row["per_second"]:
            fail(FAILED, "FAILED", f"no {row['command']} has succeeded", str(row["last_error"]),
                 as_json=json)  # fmt: skip


def _phase(
    name: str, url: str, clients: int, depth: int, seconds: float, size: int
) -> dict[str, float | str]:
    times: list[float] = []
    counts = {"done": 0, "errors": 0}
    last_error = ""
    lock = threading.Lock()
    stop = threading.Event()
    starts: list[float] = []
    value = b"x" * size

    def work(number: int) -> None:
        nonlocal last_error
        client = connect_url(url)
        # The time begins only now, because it takes seconds to pass over a frozen node.
        with lock:
            starts.append(time.monotonic())
        end = starts[0] + seconds
        step, done, errors = number * 7919, 0, 0
        mine: list[float] = []
        while time.monotonic() < end and not stop.is_set():
            pipe = client.pipeline(transaction=False)
            for _ in range(depth):
                step = (step * 1103515245 + 12345) % 2147483648
                key = f"bench:{step % 100_000}"
                if name == "SET":
                    pipe.set(key, value)
                else:
                    pipe.get(key)
            began = time.perf_counter()
            try:
                results = pipe.execute(raise_on_error=False)
            except redis.RedisError as error:
                results = [error] * depth
            failed = [one for one in results if isinstance(one, Exception)]
            done += len(results) - len(failed)
            errors += len(failed)
            if failed:
                last_error = str(failed[-1])
            mine.append((time.perf_counter() - began) * 1000)
        with lock:
            times.extend(mine)
            counts["done"] += done
            counts["errors"] += errors

    threads = [threading.Thread(target=work, args=(number,)) for number in range(clients)]
    began = time.monotonic()
    try:
        for thread in threads:
            thread.start()
        for thread in threads:
            thread.join()
    finally:
        stop.set()  # Ctrl-C reaches only this thread.
    took = time.monotonic() - (starts[0] if starts else began)
    points = statistics.quantiles(times, n=100) if len(times) > 1 else [0.0] * 99
    return {
        "command": name, "per_second": counts["done"] / took, "p50_ms": points[49],
        "p99_ms": points[98], "errors": counts["errors"], "last_error": last_error,
    }  # fmt: skip


def main(argv: list[str]) -> int:
    """Run the command and return its exit code."""
    return run_app(app, argv, "bench")
