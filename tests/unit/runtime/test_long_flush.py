"""What has to go on while the engine's thread is busy with a flush."""

import asyncio
import threading

import pytest

from quoit.runtime import audit
from quoit.runtime.driver import Driver
from quoit.runtime.record_file import RECORD_FILE
from quoit.storage.memory import MemoryEngine
from quoit.storage.peer_marks import read_peer_marks
from tests.unit.runtime.test_driver import options, run, until


def peer_is_noted(driver):
    driver.connections.peer_met(2, (7, 8, 9))
    return lambda: (found := read_peer_marks(driver.directory.files)) and 2 in found.marks


def record_is_written(driver):
    file = driver.directory.lock.place / RECORD_FILE.name
    file.unlink(missing_ok=True)
    driver.member.cluster.changed = True
    return file.exists


def event_is_audited(driver):
    driver.audit.count("login.failed", "ada")
    return lambda: any(b"login.failed" in driver.audit.read(one) for one in driver.audit.files())


@pytest.mark.parametrize("change", [peer_is_noted, record_is_written, event_is_audited])
def test_small_files_do_not_wait_for_a_flush(tmp_path, monkeypatch, change):
    begun, go_on = threading.Event(), threading.Event()

    def flush(engine):
        begun.set()
        assert go_on.wait(60)

    async def main():
        monkeypatch.setattr(audit, "_SUM_MS", 0)
        monkeypatch.setattr(MemoryEngine, "flush", flush)
        driver = Driver(options(tmp_path))
        await driver.start()
        driver.node.disk.compaction.want_flush()
        await until(begun.is_set)
        try:
            await asyncio.wait_for(until(change(driver)), 30)
        finally:
            go_on.set()
            await driver.stop(grace_s=0)

    run(main)
