"""Damage that only a compaction has met is recorded when the node stops."""

import asyncio
import json
import os
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

import pytest

from quoit.runtime.driver import Driver
from quoit.runtime.quarantine import Quarantine
from quoit.runtime.upkeep import Upkeep
from quoit.storage.engine import RocksEngine
from tests.unit.runtime.test_driver import OK, Client, options, run


def spoil_and_compact(engine, data):
    engine.fill({b"m%03d" % key: os.urandom(1000) for key in range(100)})
    engine.flush()
    table = max(data.glob("*.sst"))
    with open(table, "r+b") as file:
        file.seek(table.stat().st_size // 2)
        file.write(bytes(100))
    engine.erase()


def test_a_stop_counts_one_bad_block_once(tmp_path):
    """Both the last flush and the closing of the engine report the block."""
    engine = RocksEngine(str(tmp_path / "data"))
    spoil_and_compact(engine, tmp_path / "data")
    quarantine = Quarantine(str(tmp_path), alone=True)

    async def stop() -> None:
        with ThreadPoolExecutor(1) as thread:
            upkeep = Upkeep(engine, thread, SimpleNamespace(), print, print, print)
            upkeep.close(lambda error: quarantine.found(error, 1000))

    asyncio.run(stop())
    assert json.loads((tmp_path / "damage.json").read_text())["found_ms"] == [1000]


@pytest.mark.slow
def test_a_node_that_fails_while_it_stops_counts_one_bad_block_once(tmp_path):
    """The server of a `file:` store goes on with its stop after a failure, and closes the engine."""

    async def main():
        driver = Driver(options(tmp_path, engine="rocks"))
        await driver.start()
        engine = driver.directory.engine
        assert await Client(driver).ask("SET", "a", "1") == OK
        stopping = asyncio.create_task(driver.stop())
        await asyncio.sleep(0)
        spoil_and_compact(engine, tmp_path / "n1/data")
        driver.runner.run(engine.flush)
        await stopping
        assert "checksum mismatch" in driver.failed.result()

    run(main)
    assert len(json.loads((tmp_path / "n1/damage.json").read_text())["found_ms"]) == 1
