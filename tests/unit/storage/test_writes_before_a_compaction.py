"""RocksDB begins a compaction with a flush, and refuses all writes if that finds the disk full. The node goes
on to write what it has replayed or buffered while another thread prepares the compaction."""

from contextlib import closing

import pytest

from quoit.storage.compactor import Compactor
from quoit.storage.engine import RocksEngine
from quoit.storage.room import Room

FREE = 4 * 1024 * 1024
LATE = pytest.mark.xfail(
    strict=True, raises=AssertionError, reason="writes can follow the last look at the free space"
)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("owner", "step"), [(Room, "flush"), pytest.param(Compactor, "_prepare_steps", marks=LATE)]
)
def test_a_compaction_does_not_flush_more_than_fits(tmp_path, monkeypatch, owner, step):
    run = getattr(owner, step)

    def run_and_write(self):
        result = run(self)
        engine.fill({b"m2": bytes(2 * FREE)})
        return result

    with closing(RocksEngine(str(tmp_path), lambda: FREE)) as engine:
        engine.fill({b"m1": b"small"})
        monkeypatch.setattr(owner, step, run_and_write)
        engine.compact()
        assert engine.get(b"m2")
        assert [last for _, _, last in engine.tables()] == [b"m1"]


@pytest.mark.slow
@pytest.mark.parametrize(
    "freed",
    [
        4 * FREE,
        pytest.param(
            0,
            marks=pytest.mark.xfail(
                strict=True, raises=AssertionError, reason="a flush must fit without compression"
            ),
        ),
    ],
)
def test_a_compaction_that_had_to_wait_removes_the_deleted_data(tmp_path, monkeypatch, freed):
    flush, free = Room.flush, 4 * FREE

    def flush_and_write(self):
        monkeypatch.setattr(Room, "flush", flush)
        flush(self)
        engine.fill({b"n1": bytes(5 * FREE)})

    with closing(RocksEngine(str(tmp_path), lambda: free)) as engine:
        engine.fill({b"m1": b"deleted"})
        engine.flush()
        engine.write([([(b"m", b"n")], {})])
        monkeypatch.setattr(Room, "flush", flush_and_write)
        engine.compact()
        free += freed
        if engine.wants_compaction:
            engine.compact()
        assert [first for _, first, _ in engine.tables()] == [b"n1"]
