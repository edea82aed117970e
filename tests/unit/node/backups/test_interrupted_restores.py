"""An interrupted restore or rescue must remove the unfinished store, which is not encrypted."""

import shutil
import signal
import threading
import time

import pytest

from quoit.backup import new_store
from quoit.backup.archive import Archive
from quoit.backup.place import open_place
from quoit.backup.restore import restore
from quoit.cli.interruption import interrupted_by, interruptible
from quoit.cluster.state import ClusterState
from quoit.runtime.driver import Driver
from tests.unit.node.backups.test_history import back_up
from tests.unit.node.harness import Cluster


@pytest.mark.slow
@pytest.mark.parametrize("stop", [1, 2])
@pytest.mark.parametrize("signals", [[signal.SIGTERM], [signal.SIGINT] * 2], ids=["once", "twice"])
def test_a_signal_removes_the_unfinished_store_only_when_its_node_has_stopped(
    tmp_path, monkeypatch, stop, signals
):
    """The node's last flush creates files, and the removal would miss those."""
    archive = Archive(open_place(str(tmp_path / "backups"), create=True))
    back_up(Cluster(1), archive)
    close, remove, removing = Driver._close, shutil.rmtree, threading.Event()
    events = []

    def slow_close(driver):
        for number in signals if len(events) + 1 == stop else ():
            signal.pthread_kill(threading.main_thread().ident, number)
            removing.wait(0.3)
        close(driver)
        events.append("closed")

    def rmtree(path, **options):
        if ".restoring-" in str(path):
            events.append("removing")
            removing.set()
        remove(path, **options)

    monkeypatch.setattr(Driver, "_close", slow_close)
    monkeypatch.setattr(shutil, "rmtree", rmtree)
    with pytest.raises(KeyboardInterrupt), interruptible(), interrupted_by(signal.SIGINT):
        restore(archive, tmp_path / "then")
    assert events == ["closed"] * stop + ["removing"]
    assert [path.name for path in tmp_path.iterdir()] == ["backups"]


@pytest.mark.slow
def test_a_signal_ends_the_wait_for_a_node_that_does_not_start(tmp_path, monkeypatch):
    start = Driver.start

    async def interrupted_start(driver):
        await start(driver)
        signal.pthread_kill(threading.main_thread().ident, signal.SIGTERM)

    monkeypatch.setattr(Driver, "start", interrupted_start)
    monkeypatch.setattr(new_store, "HISTORY_LEVEL", 1 << 30)
    monkeypatch.setattr(new_store, "_START_S", 20)
    began_s = time.monotonic()
    with pytest.raises(KeyboardInterrupt), interruptible():
        new_store.build_store(tmp_path / "then", lambda engine: 0, 0, ClusterState())
    assert time.monotonic() - began_s < 20
    assert not list(tmp_path.iterdir())


@pytest.mark.slow
def test_a_second_ctrl_c_does_not_end_the_removal(tmp_path, monkeypatch):
    remove = shutil.rmtree

    def interrupt(*_):
        raise KeyboardInterrupt

    def rmtree(path, **options):
        if ".restoring-" in str(path):
            monkeypatch.setattr(shutil, "rmtree", remove)
            interrupt()
        remove(path, **options)

    monkeypatch.setattr(shutil, "rmtree", rmtree)
    with pytest.raises(KeyboardInterrupt):
        new_store.build_store(tmp_path / "then", interrupt, 0, ClusterState())
    assert not list(tmp_path.iterdir())
