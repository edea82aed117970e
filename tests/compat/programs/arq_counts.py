"""arq: what the console shows of its queues."""

import asyncio
from typing import Any

from arq import create_pool
from arq.connections import RedisSettings

from tests.compat.programs.console import expect
from tests.compat.programs.worker import STORE, worker

settings = RedisSettings.from_dsn(STORE)


async def invert(context: dict[str, Any], number: int) -> float:
    return 1 / number


async def hold(context: dict[str, Any]) -> None:
    await asyncio.sleep(200)


class WorkerSettings:
    functions = (invert, hold)
    redis_settings = settings
    queue_name = "mail"
    max_jobs = 2


async def run() -> None:
    pool = await create_pool(settings, default_queue_name="mail")
    await pool.enqueue_job("invert", 1, _queue_name="arq:queue")
    assert expect("arq", "arq:queue", waiting=1, running=0, failed=0)["oldest_s"] is not None
    await pool.enqueue_job("invert", 0)
    await (await pool.enqueue_job("invert", 1)).result(timeout=100)
    await pool.enqueue_job("invert", 2, _defer_by=1000)
    for _ in range(5):
        await pool.enqueue_job("hold")
    expect("arq", "mail", waiting=3, running=2, scheduled=1, failed=1)
    await pool.aclose()


def main() -> None:
    with worker("arq", f"{__name__}.WorkerSettings"):
        asyncio.run(run())
