"""Damage that only a compaction has met is recorded when the node stops."""

import asyncio
import json
import os
from concurrent.futures import ThreadPoolExecutor
from types import SimpleNamespace

from quoit.runtime.quarantine import Quarantine
from quoit.runtime.upkeep import Upkeep
from quoit.storage.engine import RocksEngine


def test_a_stop_counts_one_bad_block_once(tmp_path):
    """Both the last flush and the closing of the engine report the block."""
    engine = RocksEngine(str(tmp_path / "data"))
    engine.fill({b"m%03d" % key: os.urandom(1000) for key in range(100)})
    engine.flush()
    (table,) = (tmp_path / "data").glob("*.sst")
    with open(table, "r+b") as file:
        file.seek(table.stat().st_size // 2)
        file.write(bytes(100))
    engine.erase()
    quarantine = Quarantine(str(tmp_path), alone=True)

    async def stop() -> None:
        with ThreadPoolExecutor(1) as thread:
            upkeep = Upkeep(engine, thread, SimpleNamespace(), print, print, print)
            upkeep.close(lambda error: quarantine.found(error, 1000))

    asyncio.run(stop())
    assert json.loads((tmp_path / "damage.json").read_text())["found_ms"] == [1000]
