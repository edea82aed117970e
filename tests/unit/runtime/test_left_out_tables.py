"""A salvage leaves out new tables only if the log has what is in them, or else it says so."""

import errno
import os
import random
from contextlib import closing
from pathlib import Path

import pytest

from quoit.base.errors import DiskFull
from quoit.runtime.newest_tables import leave_out_newest
from quoit.shard.state import ShardState, encode_state, state_key
from quoit.storage.api import Group
from quoit.storage.engine import RocksEngine
from tests.unit.runtime.test_salvage import flush_state, log_between, salvaged


def page_in(slot: int) -> bytes:
    return b"s\0" + slot.to_bytes(2, "big") + b"\xff" * 13


@pytest.mark.parametrize("has_state", [False, True])
def test_a_state_record_is_never_merged_before_the_data_that_it_counts(
    tmp_path: Path, has_state: bool
) -> None:
    """A table that RocksDB has passed over would look like a new one if it had the state record of another
    shard, or once RocksDB had joined it with newer tables."""
    data = tmp_path / "data"
    other = {state_key(1): encode_state(ShardState(applied_index=1))}
    with closing(RocksEngine(str(data))) as engine:
        engine.write([([], {b"m2": b"old", b"m3": random.Random(1).randbytes(100_000)})])
        engine.flush()
        engine._compactor._merge_new()
        engine.write([([], {b"m2": b"new", **(other if has_state else {})})])
        engine.flush()
        flush_state(engine, 2, {})
        engine._compactor._merge_new()
        assert not engine.new_tables()
    assert salvaged(leave_out_newest(data, log_between(2, 2)) or data)[b"m2"] == b"new"


@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize(
    "group",
    [([], {b"m": b"1"}), ([], {page_in(255): None}), ([], {b"x1": b""}), ([(b"s1", b"s2")], {})],
)
def test_no_later_state_record_passes_over_a_table(
    tmp_path: Path, group: Group, restarts: bool
) -> None:
    engine = RocksEngine(str(tmp_path))
    flush_state(engine, 1, {})
    engine._compactor._merge_new()
    engine.write([group])
    engine.flush()
    if restarts:
        engine.close()
        engine = RocksEngine(str(tmp_path))
    with closing(engine):
        engine.write([([], {b"#1": b""}), ([], {state_key(1): encode_state(ShardState())})])
        engine.flush()
        flush_state(engine, 2, {})
        engine._compactor._merge_new()
        assert not engine.new_tables()


@pytest.mark.parametrize("key", [b"m1", b"r1", page_in(7)])
def test_small_writes_do_not_make_rocksdb_write_other_pages_again(
    tmp_path: Path, key: bytes
) -> None:
    with closing(RocksEngine(str(tmp_path))) as engine:
        engine.write([([], {page_in(8): b"page"})])
        engine.flush()
        flush_state(engine, 1, {})
        engine._compactor._merge_new()
        flush_state(engine, 2, {key: b"1"})
        (new,) = engine.new_tables()
        assert {name: last for name, _, last in engine.tables()}[new] < page_in(8)


@pytest.mark.slow
@pytest.mark.parametrize("number", [errno.ENOSPC, errno.EDQUOT])
@pytest.mark.parametrize("operation", ["mkdir", "write_bytes"])
def test_a_full_disk_does_not_pass_for_damage_to_the_older_tables(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, operation: str, number: int
) -> None:
    """If the room came back, the salvage would go on with the damaged table and lose its keys."""

    def refuse(*_: object) -> None:
        raise OSError(number, os.strerror(number))

    with closing(RocksEngine(str(tmp_path))) as engine:
        flush_state(engine, 1, {b"m1": b"1"})
        flush_state(engine, 2, {b"m2": b"2"})
        damaged = engine.new_tables()[0]
    (tmp_path / damaged).write_bytes(bytes(1000))
    with monkeypatch.context() as patch, pytest.raises(DiskFull):
        patch.setattr(Path, operation, refuse)
        leave_out_newest(tmp_path, log_between(1, 2))
    assert not (tmp_path / "older").exists()
    assert leave_out_newest(tmp_path, log_between(1, 2)) is not None


@pytest.mark.slow
def test_no_room_is_needed_if_no_table_can_be_left_out(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Without hard links, copies of all tables can need more room than the salvage itself."""

    def refuse(*_: object) -> None:
        raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

    with closing(RocksEngine(str(tmp_path))) as engine:
        flush_state(engine, 1, {b"m1": b"1"})
        engine._compactor._merge_new()
        assert engine.tables() and not engine.new_tables()
    monkeypatch.setattr(Path, "hardlink_to", refuse)
    monkeypatch.setattr("shutil.copyfile", refuse)
    assert leave_out_newest(tmp_path, log_between(1, 1)) is None
