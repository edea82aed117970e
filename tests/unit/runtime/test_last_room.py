"""Another program takes the last room of the disk while RocksDB writes a table."""

import asyncio

import pytest

from quoit.runtime.driver import Driver
from quoit.storage import rocks
from tests.unit.runtime.test_damage_alone import short
from tests.unit.runtime.test_driver import Client, run


class RunsOutOfRoom:
    """A RocksDB that refuses all writes after two flushes, as if a compaction had failed."""

    opened = rocks.Rdict

    def __init__(self, path, options, **more):
        self.db = self.opened(path, options, **more)
        self.flushes = 0

    def __getattr__(self, name):
        return getattr(self.db, name)

    def check(self):
        if self.flushes >= 2:
            raise OSError("IO error: No space left on device: While appending to file")

    def write(self, *args):
        self.check()
        self.db.write(*args)

    def flush(self, wait):
        self.check()
        self.db.flush(wait)
        self.flushes += 1


@pytest.mark.slow
def test_a_node_that_stops_for_lack_of_room_says_so_and_loses_no_write(tmp_path, monkeypatch):
    async def main():
        with monkeypatch.context() as patch:
            patch.setattr(rocks, "Rdict", RunsOutOfRoom)
            driver = Driver(short(tmp_path))
            await driver.start()
        client, acknowledged = Client(driver), 0
        while not driver.failed.done():
            assert acknowledged < 5000
            reply = client.send("RPUSH", "list", "x" * 2000)
            await asyncio.wait([reply, driver.failed], return_when=asyncio.FIRST_COMPLETED)
            acknowledged += reply.done() and reply.result().startswith(b":")
        assert "the disk is full; make room, then start the node again" in driver.failed.result()
        # The process would end here, without writing what is in memory.
        driver.upkeep.close = lambda _: driver.directory.engine._engine.close()
        await driver.stop()
        driver = Driver(short(tmp_path))
        await driver.start()
        length = int((await Client(driver).ask("LLEN", "list"))[1:])
        await driver.stop()
        assert 0 < acknowledged <= length <= acknowledged + 1

    run(main)
