"""A skip that ends after the consumer has gone back to the stored offset."""

import asyncio
from typing import Any

import pytest

from quoit.client import changes
from tests.client.test_background_commits import note, noted_by


@pytest.mark.slow
def test_its_change_does_not_come_again(monkeypatch: pytest.MonkeyPatch) -> None:
    async def program(consumer: Any) -> None:
        usual, may_commit = changes.commit_if_async, asyncio.Event()

        async def commit_late(*args: Any) -> bool:
            await may_commit.wait()
            return await usual(*args)

        first, second, third = [change async for change in consumer]
        monkeypatch.setattr(changes, "commit_if_async", commit_late)
        skip = asyncio.create_task(second.skip())
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.001):
                await note(third)
        assert await anext(consumer) == first
        may_commit.set()
        assert await skip
        again = await anext(consumer)
        assert again == third
        assert await note(again)

    assert noted_by(program) == [2]
