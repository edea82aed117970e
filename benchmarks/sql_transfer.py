"""Measures how long others wait while a SQLite file goes into a cluster of three nodes and out again.

    python benchmarks/sql_transfer.py --mb 1000

Another client repeats INCR on the same shard. The result is the time that its slowest INCR took. The disk
needs room for about ten times the file.
"""

import argparse
import filecmp
import resource
import sqlite3
import tempfile
import threading
import time
from collections.abc import Callable
from contextlib import closing
from pathlib import Path

import quoit
from peers import Quoit
from report import grid

_ROW_BYTES = 4000
_IDLE_S = 3.0


def _make(path: Path, megabytes: int) -> None:
    """A database of random bytes, which no engine can compress."""
    with closing(sqlite3.connect(path)) as connection, connection:
        connection.execute("create table blobs(data)")
        rows = ((_ROW_BYTES,) for _ in range(megabytes * 1_000_000 // 4096))
        connection.executemany("insert into blobs values (randomblob(?))", rows)


def _beside(url: str, work: Callable[[], object]) -> list[str]:
    """The seconds of the work, and the median and the longest time of another client's commands."""
    waits: list[float] = []
    over = threading.Event()

    def others() -> None:
        with quoit.connect(url) as client:
            while not over.wait(0.005):
                began = time.perf_counter()
                client.incr("others")
                waits.append(time.perf_counter() - began)

    thread = threading.Thread(target=others)
    thread.start()
    began = time.perf_counter()
    try:
        work()
        took = time.perf_counter() - began
        if not thread.is_alive():
            raise SystemExit("a command of the other client has failed")
    finally:
        over.set()
        thread.join()
    waits.sort()
    return [f"{took:.1f}", f"{waits[len(waits) // 2] * 1000:.1f}", f"{waits[-1] * 1000:.0f}"]


def main() -> None:
    """Run the benchmark and print its table."""
    parser = argparse.ArgumentParser(description="Move a SQLite file in and out of a cluster.")
    parser.add_argument("--mb", type=int, default=50, help="the size of the file")
    parser.add_argument("--dir", type=Path, help="where the nodes and the files go")
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="bench-sql-", dir=options.dir) as name:
        source, copy = Path(name, "in.db"), Path(name, "out.db")
        _make(source, options.mb)
        peer = Quoit(Path(name, "quoit"))
        peer.directory.mkdir()
        try:
            peer.start()
            url = "redis://" + ",".join("{}:{}".format(*node.address) for node in peer.nodes)

            def sql(verb: str, file: Path, *more: str) -> Callable[[], object]:
                return lambda: peer.run("sql", verb, "bench", str(file), "--url", url, *more)

            with quoit.connect(url) as client:
                works = {
                    "nothing": lambda: time.sleep(_IDLE_S),
                    "import": sql("import", source),
                    "export": sql("export", copy),
                    "DEL": lambda: (client.delete("bench"), time.sleep(_IDLE_S)),
                }
                rows = [[what, *_beside(url, work)] for what, work in works.items()]
            most_kb = resource.getrusage(resource.RUSAGE_CHILDREN).ru_maxrss
        finally:
            peer.stop()
        if not filecmp.cmp(source, copy, shallow=False):
            raise SystemExit("the exported file differs from the imported one")
        print(grid([f"{options.mb} MB", "seconds", "others: median, ms", "slowest, ms"], rows))
        print(f"The files are equal. No `quoit` command needed more than {most_kb // 1024} MiB.")


if __name__ == "__main__":
    main()
