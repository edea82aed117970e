"""How much room RocksDB's own messages take (docs/reference/limits.md)."""

import os
import tracemalloc
from contextlib import closing

import pytest

from quoit.runtime import engine_messages
from quoit.runtime.spares import SparedEngine
from quoit.runtime.table_end import find_sessions


@pytest.mark.slow
def test_old_messages_take_no_room_and_the_session_stays_known(tmp_path, monkeypatch):
    monkeypatch.setattr(engine_messages, "_GROWTH_BYTES", 100_000)
    with closing(SparedEngine(str(tmp_path))) as engine:
        [session] = find_sessions(tmp_path)
        for _ in range(120):
            engine.write([([], {b"ma": b"value"})])
            engine.flush()
        assert (tmp_path / "LOG").stat().st_blocks * 512 < 300_000
    assert b"DB Session ID:  " + session in (tmp_path / "LOG").read_bytes()
    with closing(SparedEngine(str(tmp_path))) as engine:
        assert engine.get(b"ma") == b"value"


def test_messages_are_dropped_only_once_where_files_have_no_holes(tmp_path):
    messages, log = engine_messages.EngineMessages(tmp_path), tmp_path / "LOG"
    for size, left in ((5 << 20, engine_messages.HEAD_BYTES), (10 << 20, 10 << 20)):
        with log.open("wb") as file:
            file.write(os.urandom(size))
            os.fsync(file.fileno())
        messages.trim()
        assert log.stat().st_size == left


def test_a_deleted_file_of_messages_does_no_harm(tmp_path):
    with closing(SparedEngine(str(tmp_path))) as engine:
        (tmp_path / "LOG").unlink()
        engine.write([([], {b"ma": b"value"})])
        engine.flush()
        assert engine.tables()


def test_a_salvage_does_not_read_all_messages_into_the_memory(tmp_path):
    SparedEngine(str(tmp_path)).close()
    os.truncate(tmp_path / "LOG", 100 << 20)
    tracemalloc.start()
    try:
        assert len(find_sessions(tmp_path)) == 1
        assert tracemalloc.get_traced_memory()[1] < 50 << 20
    finally:
        tracemalloc.stop()
