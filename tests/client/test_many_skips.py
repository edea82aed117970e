"""A consumer that skips a backlog in the background does not hold up its event loop."""

import asyncio
from typing import Any
from unittest.mock import patch

import pytest

import quoit
from quoit.client import changes
from quoit.client.simulated import SimulatedCluster


@pytest.mark.slow
def test_a_commit_does_not_look_at_every_skip_that_waits() -> None:
    async def main() -> None:
        db: Any = SimulatedCluster(nodes=1).async_client()
        async with db:
            await db.mset({f"{{orders}}:{number}": 1 for number in range(200)})
            consumer = quoit.changes(db, "{orders}:*", name="notes", block=False)
            first, *others = [change.skip() async for change in consumer]
            for other in others:
                other.close()
            with patch.object(changes, "numbers_of", wraps=changes.numbers_of) as looks:
                assert await first
            assert looks.call_count < len(others) / 4

    asyncio.run(main())
