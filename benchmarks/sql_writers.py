"""Measures how fairly processes get the writer's lock of one SQLite database, on three nodes.

    python benchmarks/sql_writers.py --processes 8

Each process repeats BEGIN IMMEDIATE, UPDATE and COMMIT. The result is how long the BEGINs waited.
"""

import argparse
import tempfile
import time
from concurrent.futures import ProcessPoolExecutor
from contextlib import closing
from functools import partial
from pathlib import Path

from peers import Quoit
from quoit.client.sql.connection import connect
from report import grid

_WARM_UP_S = 2.0


def _write(url: str, seconds: float, number: int) -> list[float]:
    """How long each transaction of one process has waited for its turn."""
    waits = []
    first_s = time.monotonic() + _WARM_UP_S
    with closing(connect(url, "bench", timeout=60, isolation_level=None)) as connection:
        while (began := time.monotonic()) < first_s + seconds:
            connection.execute("begin immediate")
            if began > first_s:
                waits.append(time.monotonic() - began)
            connection.execute("update counts set n = n + 1 where id = ?", (number,))
            connection.execute("commit")
    return waits


def main() -> None:
    """Run the benchmark and print its table."""
    parser = argparse.ArgumentParser(description="Let several processes write one database.")
    parser.add_argument("--processes", type=int, default=8)
    parser.add_argument("--seconds", type=float, default=10.0)
    options = parser.parse_args()
    numbers = range(options.processes)
    with tempfile.TemporaryDirectory(prefix="bench-sql-") as name:
        peer = Quoit(Path(name))
        try:
            peer.start()
            url = "redis://" + ",".join("{}:{}".format(*node.address) for node in peer.nodes)
            with closing(connect(url, "bench")) as connection, connection:
                connection.execute("create table counts(id integer primary key, n)")
                connection.executemany("insert into counts values (?, 0)", zip(numbers))
            with ProcessPoolExecutor(options.processes) as pool:
                each = list(pool.map(partial(_write, url, options.seconds), numbers))
        finally:
            peer.stop()
    waits = sorted(wait for some in each for wait in some)
    shown = [f"{waits[int(part * (len(waits) - 1))] * 1000:.0f}" for part in (0.5, 0.99, 1)]
    counts = f"{min(map(len, each))}-{max(map(len, each))}"
    head = ["transactions a second", "of each process", "wait: median, ms", "99%", "longest"]
    print(grid(head, [[f"{len(waits) / options.seconds:.0f}", counts, *shown]]))


if __name__ == "__main__":
    main()
