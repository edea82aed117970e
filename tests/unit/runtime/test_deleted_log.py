"""People take the folder `log` for messages, and delete it while the node runs."""

import asyncio
import os
import shutil
from contextlib import closing, suppress
from fnmatch import fnmatch
from pathlib import Path

import pytest

from quoit.data.keys import MAIN
from quoit.runtime.directory import DirectoryLock
from quoit.runtime.disk import RealDisk
from quoit.runtime.driver import Driver
from quoit.runtime.spares import read_own
from quoit.shard.state import decode_state, state_key
from quoit.storage.engine import RocksEngine
from tests.unit.runtime.test_driver import OK, Client, options, run


@pytest.mark.slow
def test_a_node_whose_log_was_deleted_saves_its_data_before_it_ends(tmp_path):
    async def main():
        driver = Driver(options(tmp_path, engine="rocks"))
        await driver.start()
        assert await Client(driver).ask("SET", "a", "precious") == OK
        shutil.rmtree(tmp_path / "n1/log")
        try:
            assert "log was deleted" in await asyncio.wait_for(driver.failed, 60)
            # The process of a node that has failed ends without `stop`.
            with closing(RocksEngine(str(tmp_path / "n1/data"), read_only=True)) as engine:
                assert any(b"precious" in value for _, value in engine.scan(MAIN, b"\xff"))
        finally:
            await driver.stop(grace_s=0)

    run(main)


@pytest.mark.slow
def test_a_node_writes_no_table_while_its_whole_directory_is_being_deleted(tmp_path, monkeypatch):
    """Otherwise the deletion fails with "Directory not empty"."""
    home, is_in_place = tmp_path / "n1", DirectoryLock.is_in_place

    def look_before_the_deletion_goes_on(lock):
        found = is_in_place(lock)
        (home / "lock").unlink(missing_ok=True)
        return found

    monkeypatch.setattr(DirectoryLock, "is_in_place", look_before_the_deletion_goes_on)

    async def main():
        driver = Driver(options(tmp_path, engine="rocks"))
        await driver.start()
        assert await Client(driver).ask("SET", "a", "1") == OK
        tables = set(home.glob("data/*.sst"))
        shutil.rmtree(home / "log")
        try:
            await asyncio.wait_for(driver.failed, 60)
            assert set(home.glob("data/*.sst")) == tables
        finally:
            await driver.stop(grace_s=0)

    run(main)


def has_deleted_segment_open(home):
    for descriptor in Path("/proc/self/fd").iterdir():
        with suppress(FileNotFoundError):
            if fnmatch(os.readlink(descriptor), f"{home}/log/*.log (deleted)"):
                return True
    return False


@pytest.mark.slow
@pytest.mark.parametrize("keeps_folder", [True, False])
def test_the_last_flush_on_a_full_disk_gets_the_room_of_a_deleted_segment(
    tmp_path, monkeypatch, keeps_folder
):
    """People delete the log to make room, but a file keeps its room for as long as it is open."""
    home, free_bytes = tmp_path / "n1", RealDisk.free_bytes
    monkeypatch.setattr(
        RealDisk, "free_bytes", lambda disk: free_bytes(disk) * (not has_deleted_segment_open(home))
    )

    async def main():
        driver = Driver(options(tmp_path, engine="rocks"))
        await driver.start()
        assert await Client(driver).ask("SET", "a", "precious") == OK
        if keeps_folder:
            max(home.glob("log/*.log")).unlink()
            await driver.stop(grace_s=0)
        else:
            shutil.rmtree(home / "log")
            await asyncio.wait_for(driver.failed, 60)
        # A spare copy shows that the node has flushed, and not only RocksDB when it was closed.
        saved = read_own(home / "data")
        if not keeps_folder:
            await driver.stop(grace_s=0)
        assert decode_state(saved.get(state_key(0))).counts == {0: 1}

    run(main)
