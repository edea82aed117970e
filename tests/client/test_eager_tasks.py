"""Since Python 3.12, a program can let each new task run before `asyncio.create_task` returns."""

import asyncio
import sys
from typing import Any

import pytest

from quoit.client import frozen
from tests.client.test_frozen import _suspicious

pytestmark = pytest.mark.skipif(sys.version_info < (3, 12), reason="needs eager tasks")


@pytest.mark.parametrize("is_eager", [False, True])
def test_a_subscriber_leaves_a_frozen_node_however_tasks_begin(
    monkeypatch: pytest.MonkeyPatch, is_eager: bool
) -> None:
    async def main() -> None:
        if is_eager:
            asyncio.get_running_loop().set_task_factory(asyncio.eager_task_factory)
        results = iter([None, True, None])
        may_probe = asyncio.Event()

        async def probe(*args: Any) -> bool | None:
            await may_probe.wait()
            return next(results)

        monkeypatch.setattr(frozen.Check, "_probe", probe)
        async with _suspicious() as subscriber:
            may_probe.set()
            await asyncio.wait([subscriber.connection.check._task])
            assert subscriber.connection._writer.is_closing()

    asyncio.run(main())
