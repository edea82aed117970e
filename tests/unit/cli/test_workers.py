"""The supervisor of `quoit serve --workers`, without processes."""

import asyncio
import io
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from quoit.cli import workers
from quoit.cli.config import ServeConfig
from quoit.cli.shared import FAILED
from quoit.cli.worker_settings import Worker
from quoit.runtime.output import Output


def test_the_supervisor_ends_although_a_worker_cannot_be_killed(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The kernel ends no process that waits for a disk."""
    for name in ("STOP_S", "KILLED_S", "_POLL_S"):
        monkeypatch.setattr(workers, name, 0.01)
    killed = []

    async def run() -> int:
        config = ServeConfig(name="n1")
        supervisor = workers._Supervisor(
            [Worker(config=config, words=[])], config, Output(io.StringIO())
        )

        async def never_ends(process: Any, log_format: str) -> int:
            process.process = SimpleNamespace(stdin=None, kill=lambda: killed.append(process.name))
            supervisor.stop.set()
            await asyncio.Event().wait()
            return 0

        monkeypatch.setattr(workers._Process, "run", never_ends)
        return await asyncio.wait_for(supervisor.run(), 120)

    assert asyncio.run(run()) == FAILED
    assert killed == ["n1"]


def test_the_other_workers_go_on_if_one_cannot_be_started_again(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The machine may have too little memory for a moment, which may also be why the worker crashed."""
    monkeypatch.setattr(workers, "BACKOFF_FIRST_S", 0.001)
    monkeypatch.setattr(workers, "_POLL_S", 0.001)
    began = []

    async def run() -> int:
        configs = [ServeConfig(name="n1"), ServeConfig(name="n2")]
        supervisor = workers._Supervisor(
            [Worker(config=one, words=[]) for one in configs], configs[0], Output(io.StringIO())
        )

        async def runs(process: Any, log_format: str) -> int:
            process.up.set()
            if process.name == "n1":
                began.append(process.name)
                if len(began) == 1:
                    return FAILED
                if len(began) == 2:
                    raise BlockingIOError("Resource temporarily unavailable")
                supervisor.stop.set()
            await supervisor.stop.wait()
            return 0

        monkeypatch.setattr(workers._Process, "run", runs)
        return await asyncio.wait_for(supervisor.run(), 120)

    assert asyncio.run(run()) == 0
    assert len(began) == 3


def test_a_worker_that_is_just_starting_is_stopped_at_once(
    monkeypatch: pytest.MonkeyPatch, tmp_path: Path
) -> None:
    """It does not look at its standard input yet. On a busy machine, it may take long until then."""
    create = asyncio.create_subprocess_exec

    async def run() -> int:
        config = ServeConfig(name="n1", ready_file=str(tmp_path / "ready"))
        supervisor = workers._Supervisor(
            [Worker(config=config, words=[])], config, Output(io.StringIO())
        )

        async def loads_for_long(*words: str, **options: Any) -> Any:
            supervisor.stop.set()
            return await create("sleep", "600", **options)

        monkeypatch.setattr(asyncio, "create_subprocess_exec", loads_for_long)
        return await supervisor.run()

    assert asyncio.run(run()) == 0  # The supervisor did not have to kill it.
