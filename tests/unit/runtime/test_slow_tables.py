"""The node's engine on a disk that takes its tables more slowly than they come."""

import contextlib
import os

import pytest

from quoit.base.errors import DiskFault
from quoit.runtime.lost import open_engine
from quoit.storage import room
from quoit.storage.rocks import Rocks
from tests.unit.storage.test_engine import until


@pytest.mark.slow
def test_no_write_waits_for_tables_that_the_disk_does_not_take(tmp_path, monkeypatch):
    """It would hold the GIL, so the node would send no heartbeats and answer nobody."""
    monkeypatch.setattr(room, "MEMTABLE_BYTES", 64 * 1024)
    engine, _, _ = open_engine(str(tmp_path / "data"), 1 << 20, 1 << 20)
    # Without this check, the test would hang instead of failing.
    options = max((tmp_path / "data").glob("OPTIONS-*")).read_text()
    assert "max_write_buffer_number=64\n" in options
    # RocksDB cannot open its next table until somebody reads this pipe. Then its sync fails.
    pipes = [tmp_path / "data" / f"{number:06}.sst" for number in range(100)]
    for pipe in pipes:
        os.mkfifo(pipe)
    with contextlib.ExitStack() as later:
        later.enter_context(contextlib.suppress(DiskFault))
        later.callback(engine.close)
        try:
            assert not engine.is_behind
            for number in range(20):
                engine.fill({b"m%d" % number: bytes(128 * 1024)})
                if number == 1:
                    assert not engine.is_behind
            assert engine.is_behind
        finally:
            for pipe in pipes:
                later.callback(os.close, os.open(pipe, os.O_RDONLY | os.O_NONBLOCK))
                pipe.unlink()
        until(lambda: not engine.is_behind)


@pytest.mark.parametrize("has_recovered", [False, True])
def test_snapshots_wait_for_an_engine_that_has_recovered(tmp_path, monkeypatch, has_recovered):
    """RocksDB goes on after a compaction has found the disk full, but keeps counting that error."""
    figures = {"rocksdb.background-errors": 1, "rocksdb.num-immutable-mem-table": 20}
    number = Rocks.number
    engine, _, _ = open_engine(str(tmp_path / "data"), 1 << 20, 1 << 20)
    with contextlib.closing(engine):
        monkeypatch.setattr(Rocks, "number", lambda one, name: figures.get(name, number(one, name)))
        if has_recovered:
            engine.flush()
        assert engine.is_behind == has_recovered
        figures["rocksdb.background-errors"] += 1
        assert not engine.is_behind
