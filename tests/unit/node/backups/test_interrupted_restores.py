"""An interrupted restore or rescue must remove the unfinished store, which is not encrypted."""

import shutil
import signal
import threading

import pytest

from quoit.backup.archive import Archive
from quoit.backup.place import open_place
from quoit.backup.restore import restore
from quoit.cli.interruption import interruptible
from quoit.runtime.driver import Driver
from tests.unit.node.backups.test_history import back_up
from tests.unit.node.harness import Cluster


@pytest.mark.slow
@pytest.mark.parametrize("stop", [1, 2])
def test_a_signal_removes_the_unfinished_store_only_when_its_node_has_stopped(
    tmp_path, monkeypatch, stop
):
    """The node's last flush creates files, and the removal would miss those."""
    archive = Archive(open_place(str(tmp_path / "backups"), create=True))
    back_up(Cluster(1), archive)
    close, remove, removing = Driver._close, shutil.rmtree, threading.Event()
    events = []

    def slow_close(driver):
        is_interrupted = len(events) + 1 == stop
        if is_interrupted:
            signal.pthread_kill(threading.main_thread().ident, signal.SIGTERM)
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
    with pytest.raises(KeyboardInterrupt), interruptible():
        restore(archive, tmp_path / "then")
    assert events == ["closed"] * stop + ["removing"]
    assert [path.name for path in tmp_path.iterdir()] == ["backups"]
