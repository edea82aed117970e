"""An asyncio subscriber polls before it has any channels."""

import asyncio
from contextlib import closing

import pytest
import redis

import quoit
from quoit.client.simulated import SimulatedCluster
from tests.client.fake import SILENCE, FakeNode
from tests.real.nodes import PATIENCE_S


@pytest.mark.slow
def test_an_empty_poll_at_a_node_that_is_cut_off_does_not_end_old_reads() -> None:
    async def main() -> None:
        cluster = SimulatedCluster()
        async with cluster.async_client(max_age=3600) as db, db.pubsub() as subscriber:
            await db.set("k", "1")
            await db.get("k")
            await subscriber.connect()
            cluster.run(0.5)
            await db.get("k")
            cluster.partition(1, 2, 3)
            cluster.run(7)
            assert await db.get("k") == b"1"
            for _ in range(2):
                with pytest.raises(redis.ConnectionError):
                    await db.set("w", 1)
                assert await subscriber.get_message() is None
            assert await db.get("k") == b"1"

    asyncio.run(main())


def test_a_poll_does_not_break_the_first_subscribe_while_that_is_being_sent() -> None:
    async def main() -> None:
        db = quoit.connect_async(f"redis://{node.address}")
        async with db, db.pubsub() as subscriber, asyncio.timeout(PATIENCE_S):
            await subscriber.connect()
            assert await subscriber.get_message() is None
            # A transport does this when a long command fills the socket's buffer.
            writer = subscriber.connection._writer
            protocol = writer.transport.get_protocol()
            protocol.pause_writing()
            sending = asyncio.create_task(subscriber.subscribe("news"))
            await asyncio.sleep(0)
            assert await subscriber.get_message() is None
            assert subscriber.connection._writer is writer
            protocol.resume_writing()
            await sending

    with closing(FakeNode(SILENCE, SILENCE)) as node:
        asyncio.run(main())
