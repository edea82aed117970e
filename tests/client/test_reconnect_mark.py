"""CLUSTERDOWN marks a connection, so that the pool closes it."""

import asyncio
from contextlib import closing
from typing import Any

import redis

import quoit
from tests.client.fake import FakeNode
from tests.real.nodes import PATIENCE_S


def test_an_asyncio_connection_logs_in_only_once_after_clusterdown() -> None:
    async def main() -> None:
        db: Any = quoit.connect_async(f"redis://{node.address}", socket_connect_timeout=PATIENCE_S)
        async with db:
            (refusal,) = await db.pipeline(transaction=False).set("a", 1).execute(False)
            assert isinstance(refusal, redis.exceptions.ClusterDownError)
            for _ in range(5):
                await db.set("a", 1)

    with closing(FakeNode(b"-CLUSTERDOWN shard 0 has no leader\r\n")) as node:
        asyncio.run(main())
        assert len(node.open) == 2
