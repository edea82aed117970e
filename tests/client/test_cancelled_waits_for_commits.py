"""A commit that is cancelled while it waits for an earlier one."""

import asyncio
from typing import Any

import pytest

from quoit.client import changes
from tests.client.test_background_commits import note, noted_by


@pytest.mark.slow
def test_its_change_comes_again_if_the_earlier_commit_ends_in_the_same_pass(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def program(consumer: Any) -> None:
        usual = changes.commit_if_async

        async def commit_and_cancel(*args: Any) -> bool:
            await asyncio.sleep(0)  # The task begins to wait.
            done = await usual(*args)
            task.cancel()
            return done

        monkeypatch.setattr(changes, "commit_if_async", commit_and_cancel)
        first, second, third = [note(change) async for change in consumer]
        task = asyncio.create_task(second)
        await first
        await third

    assert noted_by(program) == [0, 1, 2]
