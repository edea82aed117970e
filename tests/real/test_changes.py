"""Consumers of changes and workers with `quoit.once` in real processes that are killed."""

import random
import subprocess
import sys
import time
from contextlib import closing

import pytest

import quoit
from quoit.backup.archive import Archive
from quoit.backup.create import create
from quoit.backup.place import open_place
from quoit.backup.restore import restore
from quoit.backup.source import Source
from tests.real.nodes import PATIENCE_S, Cluster, sure, until

pytestmark = pytest.mark.slow

KILLS = 20

CONSUMER = """
import sys, time, quoit
db = quoit.connect(sys.argv[1])
for change in quoit.changes(db, "orders:*", name="revenue"):
    change.commit(lambda tx: tx.incrby("sum", int(change.value)).incr("count"))
    time.sleep(0.003)  # so that there is still work when it is killed
"""
WORKER = """
import sys, time, quoit
db = quoit.connect(sys.argv[1])
while True:
    # The task stays in the queue until it is done, so that it comes again if the worker dies.
    task = db.blmove("tasks", "tasks", 0, "LEFT", "LEFT")
    db.incr("deliveries")
    quoit.once(db, task, lambda tx: tx.incrby("sum", int(task)).incr("count"))
    time.sleep(0.003)
    db.lrem("tasks", 1, task)
"""


def test_a_directory_has_changes_and_a_restored_one_has_none_from_before(tmp_path):
    archive = Archive(open_place(str(tmp_path / "backups"), create=True))
    with closing(quoit.connect(f"file:{tmp_path}/data")) as db:
        db.set("first", 1)
        db.set("second", 2)
        first, second = quoit.changes(db, block=False)
        assert (first.key, second.value) == (b"first", b"2")
        earlier_ms = str(int(first.id.split("-")[0]) - 1)
        assert list(quoit.changes(db, start=earlier_ms, block=False)) == [first, second]
        create(Source(db), archive)
    restore(archive, tmp_path / "then")
    with closing(quoit.connect(f"file:{tmp_path}/then")) as db:
        opened_ms = str(time.time_ns() // 1_000_000 - 1)
        for number in range(2):
            for start in (second.id, earlier_ms, opened_ms):
                with pytest.raises(quoit.ChangesGone):
                    next(quoit.changes(db, start=start, block=False))
            db.set("new", number)
        assert [change.value for change in quoit.changes(db, block=False)] == [b"0", b"1"]


@pytest.mark.long
@pytest.mark.parametrize("program", [CONSUMER, WORKER], ids=["consumer", "worker"])
def test_sums_are_exact_although_the_program_is_killed(tmp_path, program):
    rng, numbers = random.Random(1), []
    with Cluster(tmp_path).started(shards=4) as cluster:
        url = "redis://" + ",".join(node["resp"] for node in cluster.nodes)
        db = quoit.connect(url)
        sure(lambda: db.xread({"__keyspace@0__:*": "+"}))

        def count():
            return int(sure(lambda: db.get("count")) or 0)

        def add_work():
            numbers.extend(new := range(len(numbers) + 1, len(numbers) + 41))
            orders = {f"orders:{number}": number for number in new}
            task = f"add:{new[0]}"
            sure(lambda: quoit.once(db, task, lambda tx: tx.mset(orders).rpush("tasks", *new)))

        def run_until(goal):
            """Start the program, again if it fails, and kill it when it has got so far."""
            end_s = time.monotonic() + PATIENCE_S
            while count() < goal:
                with subprocess.Popen([sys.executable, "-c", program, url]) as process:
                    try:
                        until(lambda: count() >= goal or process.poll() is not None, "progress")
                        assert time.monotonic() < end_s, "the program always fails"
                    finally:
                        process.kill()

        for kill in range(KILLS):
            add_work()
            if kill % 7 == 3:
                cluster.kill(cluster.leading(kill % 4))
            run_until(min(len(numbers), count() + rng.randint(1, 20)))
            cluster.revive()
        run_until(len(numbers))
        print("deliveries", db.get("deliveries"), "of", len(numbers))
        assert list(map(int, db.mget("count", "sum"))) == [len(numbers), sum(numbers)]
