"""A worker thread passes commits to the consumer's event loop."""

import asyncio
import sys
import threading
from typing import Any

import pytest

from quoit.client import commit_order
from tests.client.test_background_commits import note, noted_by


@pytest.mark.slow
def test_a_thread_can_ask_for_a_commit_while_another_one_begins() -> None:
    async def program(consumer: Any) -> None:
        first, second = await anext(consumer), await anext(consumer)
        loop, futures = asyncio.get_running_loop(), []
        worker = threading.Thread(
            target=lambda: futures.append(asyncio.run_coroutine_threadsafe(note(second), loop))
        )

        def switch_threads(frame: Any, event: str, function: object) -> None:
            if event == "c_return" and function is iter and frame.f_globals is vars(commit_order):
                sys.setprofile(None)
                worker.start()
                worker.join()

        sys.setprofile(switch_threads)
        try:
            assert await note(first)
        finally:
            sys.setprofile(None)
        assert await asyncio.wrap_future(futures[0])

    assert noted_by(program) == [0, 1, 2]
