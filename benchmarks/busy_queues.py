"""Measures how long a shard takes to lend a queue to a command on several shards, as jobs pass through it.

    .venv/bin/python -m benchmarks.busy_queues

The queues are in a RocksDB directory and never empty. The times should not grow with the jobs that have
passed. They are medians of processor time, with a warm record cache and with an empty one.
"""

import statistics
import tempfile
import time

from benchmarks.prefetch import CACHE_BYTES, run

from quoit.data.view import View
from quoit.shard.excerpts import Lender
from quoit.storage.buffered import BufferedEngine
from quoit.storage.engine import RocksEngine

QUEUES = {
    "list": (b"RPUSH jobs %0600d", b"LPOP jobs"),
    "sorted set": (b"ZADD jobs 0 %010d" + b"x" * 290, b"ZPOPMIN jobs"),
    "stream": (b"XADD jobs * job %0600d", b"XTRIM jobs MAXLEN LENGTH"),
}
LENGTHS = (20, 2_000)
PASSED = (0, 20_000)


def pass_jobs(engine: RocksEngine, kind: str, length: int, jobs: range) -> None:
    """Push the jobs with these numbers, and pop those that exceed the length."""
    push, pop = QUEUES[kind]
    view = View(engine.get, engine.scan, 0, 16383)
    for first in jobs[::20]:
        view.begin_batch(1, first * 1000, {})
        for number in range(first, first + 20):
            view.command_start()
            run(view, (push % number).split())
            if number >= length:
                view.command_start()
                run(view, pop.replace(b"LENGTH", b"%d" % length).split())
        effects = view.finish()
        assert effects is not None
        engine.write(effects.groups())
    engine.flush()


def lending_us(engine: RocksEngine, *, is_warm: bool) -> float:
    """The microseconds that lending the queue takes."""
    times = []
    warm = BufferedEngine(engine, CACHE_BYTES, 1 << 30)
    for _ in range(31):
        buffered = warm if is_warm else BufferedEngine(engine, CACHE_BYTES, 1 << 30)
        view = View(buffered.get, buffered.walk, 0, 16383, engine_get_many=buffered.get_many)
        view.begin_read(lambda: 1)
        start = time.thread_time_ns()
        Lender().lend(view, 0, b"jobs")
        times.append(time.thread_time_ns() - start)
    return statistics.median(times) / 1000


def main() -> None:
    """Print one row for each kind of queue, length, and number of jobs that have passed."""
    print(f"{'':12}{'length':>8}{'passed':>8}{'warm, us':>10}{'cold':>10}")
    for kind in QUEUES:
        for length in LENGTHS:
            with tempfile.TemporaryDirectory() as path:
                engine = RocksEngine(path)
                pushed = 0
                for passed in PASSED:
                    pass_jobs(engine, kind, length, range(pushed, length + passed))
                    pushed = length + passed
                    warm, cold = (lending_us(engine, is_warm=one) for one in (True, False))
                    print(f"{kind:12}{length:8,}{passed:8,}{warm:10,.0f}{cold:10,.0f}", flush=True)
                engine.close()


if __name__ == "__main__":
    main()
