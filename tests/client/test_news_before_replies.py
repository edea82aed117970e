"""A program with its own cache reads invalidations while a reply is missing."""

import asyncio
from typing import Any

import pytest

from quoit.client.simulated import SimulatedCluster
from tests.client.test_cache import _needs_redis_py
from tests.known_limits import beyond


@pytest.mark.slow
@pytest.mark.parametrize(
    "reads_news", [False, beyond("asyncio takes an invalidation for the missing reply", True)]
)
def test_nobody_gets_the_reply_to_a_command_that_was_sent_and_never_read(reads_news: bool) -> None:
    _needs_redis_py(6)
    cluster = SimulatedCluster(nodes=1)

    async def main() -> None:
        async with cluster.async_client(protocol=3, single_connection_client=True) as db:
            await db.client_tracking_on(bcast=True)
            cluster.client().set("k", "v")
            cluster.run(0.1)
            connection: Any = db.connection
            await connection.send_command("ECHO", "stale")
            if reads_news:
                await connection.read_response(push_request=True)
            assert await db.get("k") == b"v"

    asyncio.run(main())
