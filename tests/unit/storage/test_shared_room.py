"""Flushes and compactions count on the same free space. This is a documented limit
(docs/explanation/storage-and-damage.md, "A full disk")."""

import os
from contextlib import closing

import pytest

from quoit.base.errors import DiskFull
from quoit.storage.engine import RocksEngine

FREE = 5_000_000


def write(engine: RocksEngine, size: int) -> None:
    engine.write([([], {b"m%d" % key: os.urandom(100_000) for key in range(size // 100_000)})])


def test_a_compaction_writes_what_a_flush_had_no_room_for(tmp_path):
    with closing(RocksEngine(str(tmp_path), lambda: FREE)) as engine:
        write(engine, FREE + 1_000_000)
        with pytest.raises(DiskFull):
            engine.flush()
        assert not engine.tables()
        engine.compact()
        assert engine.bytes_used() > FREE


def test_a_flush_takes_the_room_that_a_compaction_has_counted_on(tmp_path, monkeypatch):
    small_steps = RocksEngine._small_steps
    used = []

    def flush_first(engine):
        write(engine, 3_000_000)
        engine.flush()
        used.append(engine.bytes_used())
        return small_steps(engine)

    monkeypatch.setattr(RocksEngine, "_small_steps", flush_first)
    with closing(RocksEngine(str(tmp_path), lambda: FREE)) as engine:
        write(engine, 3_000_000)
        engine.flush()
        engine.compact()
    assert used[0] > FREE
