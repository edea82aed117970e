"""A node announces that it is ready."""

import asyncio
import io
import os
import signal
import socket
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock, MagicMock

import pytest
from structlog.testing import capture_logs

from quoit.base.errors import DiskFault, EngineDamaged
from quoit.cli import process, workers
from quoit.cli.config import ServeConfig
from quoit.cli.ready import NOTIFY, remove_ready_file, say_ready, say_stopping
from quoit.cli.worker_settings import Worker
from quoit.runtime.output import Output


@pytest.mark.parametrize("writable", [True, False])
def test_a_node_announces_itself_although_the_disk_is_full(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, writable: bool
) -> None:
    """Otherwise systemd would stop it, and the supervisor of workers would wait for ever."""
    ready = tmp_path / "ready"
    if not writable:
        (tmp_path / "ready.new").symlink_to("/dev/full")
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as listener:
        listener.bind(str(tmp_path / "notify"))
        listener.setblocking(False)
        monkeypatch.setenv(NOTIFY, str(tmp_path / "notify"))
        say_ready(str(ready))
        assert listener.recv(100) == b"READY=1"
    assert ready.exists()


def test_a_node_announces_itself_although_the_file_has_no_directory(tmp_path: Path) -> None:
    say_ready(str(tmp_path / "absent" / "ready"))


class Replaced(Exception):
    """Stands for the moment at which the process would start again."""


class Ended(Exception):
    """Stands for the moment at which the process would end at once."""


@pytest.fixture
def node(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Any:
    """The process of a node without a runtime, whose last run has left its ready file."""
    for name in ("Driver", "banner", "view_of", "started", "Output"):
        monkeypatch.setattr(process, name, MagicMock())
    monkeypatch.setattr(process, "start_again", MagicMock(side_effect=Replaced))
    (tmp_path / "ready").write_text("1\n")
    settings = ServeConfig(data_dir=str(tmp_path / "data"), ready_file=str(tmp_path / "ready"))
    return process._Process(MagicMock(expects_data=False), settings, {}, MagicMock())


def test_a_node_that_starts_again_by_itself_does_not_tell_systemd_that_it_stops(
    node: Any, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """systemd would wait for the end of the process, and kill it after TimeoutStopSec."""

    async def fail(protection: Any) -> None:
        node.driver.failed, node.driver.removed = asyncio.Future(), asyncio.Future()
        node.driver.failed.set_result("its data are damaged")

    node._start, node._serves_data = fail, lambda: False
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as listener:
        listener.bind(str(tmp_path / "notify"))
        listener.setblocking(False)
        monkeypatch.setenv(NOTIFY, str(tmp_path / "notify"))
        with pytest.raises(Replaced):
            asyncio.run(node.run(MagicMock()))
        with pytest.raises(BlockingIOError):
            listener.recv(100)
    assert not (tmp_path / "ready").exists()


@pytest.mark.parametrize("number", [signal.SIGTERM, signal.SIGINT])
@pytest.mark.parametrize("has_started", [False, True])
def test_a_damaged_node_that_was_asked_to_stop_does_not_start_again(
    has_started: bool, number: int, node: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The signal comes after the last pass of the event loop."""

    async def fail(protection: Any) -> None:
        if not has_started:
            raise EngineDamaged("its data are damaged")
        node.driver.failed, node.driver.removed = asyncio.Future(), asyncio.Future()
        node.driver.failed.set_result("its data are damaged")

    node._start, node._serves_data = fail, lambda: False
    node.output.finish = lambda: signal.raise_signal(number)
    monkeypatch.setattr(os, "_exit", MagicMock(side_effect=Ended))
    with pytest.raises(Ended):
        asyncio.run(node.run(MagicMock()))


def test_sigquit_waits_while_a_node_starts_again(
    node: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The new run inherits blocked signals, but no handlers."""

    def start_again() -> None:
        assert signal.SIGQUIT in signal.pthread_sigmask(signal.SIG_BLOCK, ())
        raise Replaced

    node.driver.start.side_effect = EngineDamaged("its data are damaged")
    monkeypatch.setattr(process, "start_again", start_again)
    with pytest.raises(Replaced):
        asyncio.run(node.run(MagicMock()))


def test_a_failed_node_ends_at_once_although_it_cannot_start_again(
    node: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    """An upgrade may have removed its interpreter. An orderly exit would wait for the node's threads."""
    node.driver.start.side_effect = EngineDamaged("its data are damaged")
    monkeypatch.setattr(process, "start_again", MagicMock(side_effect=FileNotFoundError))
    monkeypatch.setattr(os, "_exit", MagicMock(side_effect=Ended))
    with pytest.raises(Ended):
        asyncio.run(node.run(MagicMock()))


def test_a_node_whose_disk_fails_while_it_stops_gives_the_reason(
    node: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def start(protection: Any) -> None:
        node.driver.failed, node.driver.removed = asyncio.Future(), asyncio.Future()
        node.stop.set()

    node._start, node._serves_data = start, lambda: False
    node.driver.stop = AsyncMock(side_effect=DiskFault("/proc/self/fd/9/data failed"))
    node.driver.directory.named = lambda text: text.replace("/proc/self/fd/9", "n1")
    monkeypatch.setattr(os, "_exit", MagicMock(side_effect=Ended))
    with pytest.raises(Ended):
        asyncio.run(node.run(MagicMock()))
    node.output.write.assert_called_with("quoit: the node could not stop cleanly: n1/data failed\n")


def test_the_file_of_a_killed_node_is_gone_before_the_next_run_reads_its_log(
    node: Any, tmp_path: Path
) -> None:
    node.driver.start.side_effect = Replaced
    with pytest.raises(Replaced):
        asyncio.run(node.run(MagicMock()))
    assert not (tmp_path / "ready").exists()


def test_the_file_of_a_killed_supervisor_is_gone_before_the_workers_start(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    ready = tmp_path / "ready"
    ready.write_text("1\n")
    config = ServeConfig(data_dir=str(tmp_path), ready_file=str(ready))
    seen = []

    async def run(worker: Any, log_format: str) -> int:
        seen.append(ready.exists())
        return 0

    monkeypatch.setattr(workers._Process, "run", run)
    machine = workers._Supervisor([Worker(config=config, words=[])], config, Output(io.StringIO()))
    asyncio.run(machine.run())
    assert seen == [False]


def test_a_machine_that_was_asked_to_stop_does_not_announce_itself(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its workers have just become ready, and have not noticed yet that they should stop."""
    ready = tmp_path / "ready"
    config = ServeConfig(data_dir=str(tmp_path), ready_file=str(ready))
    seen = []

    async def run(worker: Any, log_format: str) -> int:
        await asyncio.sleep(0)
        worker.up.set()
        machine.stop.set()
        await asyncio.sleep(4 * workers._POLL_S)
        seen.append(ready.exists())
        return 0

    monkeypatch.setattr(workers._Process, "run", run)
    monkeypatch.setattr(workers._Process, "ready", True)
    machine = workers._Supervisor([Worker(config=config, words=[])], config, Output(io.StringIO()))
    asyncio.run(machine.run())
    assert seen == [False]


def test_a_link_to_a_descriptor_is_left_alone_even_if_it_leads_nowhere(tmp_path: Path) -> None:
    """/dev/stdout is such a link in a chroot without /proc."""
    ready = tmp_path / "ready"
    ready.symlink_to("/proc/self/fd/2147483647")
    remove_ready_file(str(ready))
    say_ready(str(ready))
    say_stopping(str(ready))
    assert ready.is_symlink()


@pytest.mark.parametrize("kind", ["pipe", "link to a pipe", "descriptor", "directory"])
def test_a_ready_file_that_is_no_ordinary_file_is_left_alone_with_a_warning(
    kind: str, tmp_path: Path
) -> None:
    """Other programs use it. As root, a node would even replace /dev/null or /dev/stdout."""
    ready = tmp_path / "ready"
    os.mkfifo(tmp_path / "pipe")
    with (tmp_path / "output").open("w") as output:
        if kind == "pipe":
            ready = tmp_path / "pipe"
        elif kind == "directory":
            ready.mkdir()
        else:
            ready.symlink_to(f"/proc/self/fd/{output.fileno()}" if kind == "descriptor" else "pipe")
        before = {one: one.lstat().st_mode for one in tmp_path.iterdir()}
        with capture_logs() as logs:
            remove_ready_file(str(ready))
            say_ready(str(ready))
            say_stopping(str(ready))
    assert {one: one.lstat().st_mode for one in tmp_path.iterdir()} == before
    assert [one["event"] for one in logs] == ["ready_file_not_written"]


def test_a_node_announces_itself_although_the_ready_file_has_no_name(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM) as listener:
        listener.bind("notify")
        listener.setblocking(False)
        monkeypatch.setenv(NOTIFY, "notify")
        say_ready(".")
        assert listener.recv(100) == b"READY=1"
