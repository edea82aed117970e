"""Programs do not notice that a server is killed: every write counts exactly once, and nothing is raised."""

import asyncio
import os
import signal
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import Future, ThreadPoolExecutor
from pathlib import Path
from typing import Any

import pytest
import redis

import quoit
from quoit.cli.processes import ProcessCluster
from tests.real.nodes import PATIENCE_S, until

pytestmark = [pytest.mark.real, pytest.mark.slow]

KILLS = [1, pytest.param(8, marks=pytest.mark.long)]
COUNTERS = ["_count", "_pipelines", "_watched", "task:0", "task:1", "task:2"]
Program = Callable[[Any, str], None]


def _count(db: Any, key: str) -> None:
    """Increase the counter, and fail if the reply is not the next number."""
    for number in range(1, 1 << 62):
        if _over.is_set():
            return
        assert db.incr(key) == number


def _pipelines(db: Any, key: str) -> None:
    for number in range(1, 1 << 62):
        if _over.is_set():
            return
        pipeline = db.pipeline(transaction=number % 2 == 0)
        pipeline.incr(key)
        pipeline.get(key)
        pipeline.rpush(f"{key}:list", number)
        assert pipeline.execute() == [number, b"%d" % number, number]


def _watched(db: Any, key: str) -> None:
    """Nobody else changes the key, so each transaction must succeed unless its connection breaks before
    EXEC."""
    number = 0
    while not _over.is_set():
        with db.pipeline() as pipeline:
            try:
                pipeline.watch(key)
                assert int(pipeline.get(key) or 0) == number
                pipeline.multi()
                pipeline.set(key, number + 1)
                pipeline.execute()
            except redis.WatchError:
                continue
        number += 1


async def _tasks(url: str) -> None:
    async def count(key: str) -> None:
        number = 0
        while not _over.is_set():
            number += 1
            assert await db.incr(key) == number

    async with quoit.connect_async(url) as db, asyncio.TaskGroup() as group:
        for number in range(3):
            group.create_task(count(f"task:{number}"))


_over = threading.Event()


@pytest.fixture
def programs() -> Iterator[Callable[[str], list[Future[None]]]]:
    """Starts programs that use the store with this address until `_over` is set."""
    _over.clear()
    with ThreadPoolExecutor() as pool:

        def start(url: str) -> list[Future[None]]:
            _wait_until_counted(url)
            db = quoit.connect(url)
            work: list[Program] = [_count, _pipelines, _watched]
            found = [pool.submit(one, db, one.__name__) for one in work]
            return [*found, pool.submit(lambda: asyncio.run(_tasks(url)))]

        try:
            yield start
        finally:
            _over.set()


def _wait_until_counted(url: str) -> None:
    """A new cluster recognizes commands after a moment."""
    end_s = time.monotonic() + PATIENCE_S
    while time.monotonic() < end_s:
        with quoit.connect(url) as db:
            connection = db.connection_pool.get_connection()
            if connection.numbers.known:
                return
            connection.disconnect()
        time.sleep(0.1)
    raise AssertionError("the cluster does not recognize commands")


def _progress(url: str, running: list[Future[None]]) -> None:
    """Wait until each program has counted on, or one has failed."""
    with quoit.connect(url) as db:

        def counts() -> list[int]:
            return [int(count or 0) for count in db.mget(COUNTERS)]

        before = counts()
        until(
            lambda: (
                any(program.done() for program in running)
                or all(now >= then + 10 for now, then in zip(counts(), before, strict=True))
            ),
            "the programs",
        )


def _finish(url: str, running: list[Future[None]]) -> None:
    """Let the programs go on for a moment, and raise what they have raised."""
    _progress(url, running)
    _over.set()
    for program in running:
        program.result(PATIENCE_S)


@pytest.mark.parametrize("kills", KILLS)
def test_programs_do_not_notice_the_death_of_a_leader(
    quoit_processes: ProcessCluster, programs: Callable[[str], list[Future[None]]], kills: int
) -> None:
    url = quoit_processes.url
    running = programs(url)
    for _ in range(kills):
        _progress(url, running)
        dead = until(lambda: quoit_processes.leader("a"), "a leader")
        quoit_processes.kill(dead)
        quoit_processes.leader("a")
        if kills > 1:
            quoit_processes.restart(dead)
    _finish(url, running)


@pytest.mark.parametrize("kills", KILLS)
def test_programs_do_not_notice_the_death_of_their_directorys_server(
    tmp_path: Path, programs: Callable[[str], list[Future[None]]], kills: int
) -> None:
    url = f"file:{tmp_path}/data?idle_s=1"
    running = programs(url)
    for _ in range(kills):
        _progress(url, running)
        with quoit.connect(url) as db:
            os.kill(int(db.info("server")["process_id"]), signal.SIGKILL)
    _finish(url, running)
