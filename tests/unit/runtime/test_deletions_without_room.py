"""These tests pin the documented cases in which deletions free nothing, because other programs have taken the
engine's room (docs/explanation/storage-and-damage.md, "A full disk")."""

import asyncio
import os
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from types import SimpleNamespace

import pytest

from quoit.runtime import upkeep
from quoit.storage.buffered import BufferedEngine
from quoit.storage.engine import RocksEngine

MIB = 1024 * 1024
KEYS = [b"m%03d" % key for key in range(120)]


def fill(engine: RocksEngine) -> None:
    engine.write([([], {key: os.urandom(100_000) for key in KEYS})])


@pytest.mark.slow
def test_without_room_for_a_step_a_rewrite_waits_until_all_data_fit(tmp_path):
    free = 128 * MIB
    with closing(RocksEngine(str(tmp_path), lambda: free)) as engine:
        fill(engine)
        engine.erase()
        free = 7 * MIB
        engine.write([([], dict.fromkeys(KEYS[:50]))])
        engine.compact()
        assert engine.new_tables()
        engine.write([([], dict.fromkeys(KEYS[:60]))])
        engine.compact()
        assert not engine.new_tables()


def test_a_flush_that_waits_for_room_sees_deleted_ranges_but_no_deleted_keys(tmp_path, monkeypatch):
    monkeypatch.setattr(upkeep, "_FLUSH_AGAIN_S", 0.01)

    async def delete(engine: BufferedEngine, executor: ThreadPoolExecutor) -> None:
        events: asyncio.Queue[str] = asyncio.Queue()
        upkeep.Upkeep(
            engine,
            executor,
            SimpleNamespace(run=lambda call, *arguments: call(*arguments)),
            flushed=lambda token: events.put_nowait("flushed"),
            lacks_room=lambda: events.put_nowait("waits"),
            fail=lambda message, error: events.put_nowait(message),
        ).flush(1)
        assert await events.get() == "waits"
        engine.write([([], dict.fromkeys(KEYS))])
        assert [await events.get() for _ in range(3)] == ["waits"] * 3
        engine.write([([(b"m", b"n")], {})])
        # An attempt may have begun before that write.
        assert await events.get() == "flushed" or await events.get() == "flushed"

    with closing(RocksEngine(str(tmp_path), lambda: MIB)) as rocks, ThreadPoolExecutor(1) as thread:
        fill(rocks)
        asyncio.run(delete(BufferedEngine(rocks, MIB, MIB), thread))
