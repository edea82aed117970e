"""A cancellation can reach a pop a pass of the event loop late (docs/how-to/test-your-application.md)."""

import asyncio
import sys

import pytest
import redis

from tests.known_limits import beyond


@pytest.mark.parametrize(
    "is_awaited", [True, beyond("the pop's own task is not cancelled yet", False)]
)
@pytest.mark.parametrize("how", ["group", "wait_for"] if sys.version_info < (3, 12) else ["group"])
def test_a_pop_takes_no_job_after_its_parent_was_cancelled(quoit_memory, is_awaited, how):
    async def work():
        pop = quoit_memory.async_client().blpop("jobs", 0)
        if how == "wait_for":
            await asyncio.wait_for(pop, 600)
            return
        async with asyncio.TaskGroup() as group:
            group.create_task(pop)

    async def main():
        pusher, worker = quoit_memory.client(), asyncio.create_task(work())
        while not pusher.info()["blocked_clients"]:
            await asyncio.sleep(0)
        worker.cancel()
        if is_awaited:
            await asyncio.wait([worker])
        pusher.rpush("jobs", "job")
        await asyncio.wait([worker])
        assert pusher.llen("jobs") == 1

    asyncio.run(main())


@pytest.mark.slow
@pytest.mark.skipif(redis.VERSION < (8, 2), reason="a pipeline does not pause between replies")
@pytest.mark.parametrize("before", [10, beyond("redis-py pauses after 1,000 replies", 1000)])
def test_a_pop_takes_no_job_after_its_long_pipeline_was_cancelled(quoit_memory, before):
    async def main():
        pusher = quoit_memory.client()
        pipeline = quoit_memory.async_client().pipeline(transaction=False)
        for _ in range(before):
            pipeline.get("k")
        worker = asyncio.create_task(pipeline.blpop("jobs", 0).execute())
        while not pusher.info()["blocked_clients"]:
            await asyncio.sleep(0)
        worker.cancel()
        pusher.rpush("jobs", "job")
        await asyncio.wait([worker])
        assert pusher.llen("jobs") == 1

    asyncio.run(main())
