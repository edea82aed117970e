"""People take the folder `log` for messages, and delete it while the node runs."""

import asyncio
import shutil
from contextlib import closing

import pytest

from quoit.data.keys import MAIN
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
