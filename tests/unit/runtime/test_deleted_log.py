"""People take the folder `log` for messages, and delete it while the node runs."""

import asyncio
import shutil
from contextlib import closing

import pytest

from quoit.data.keys import MAIN
from quoit.runtime.directory import DirectoryLock
from quoit.runtime.driver import Driver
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
