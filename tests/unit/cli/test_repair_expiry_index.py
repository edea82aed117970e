"""`quoit repair` in a directory whose expiry index is newer than its keys and its log."""

import random
from contextlib import closing, suppress
from unittest.mock import Mock

import pytest

from quoit.base.errors import DiskFull
from quoit.cli.main import dispatch
from quoit.data.effects import Effects, index_keys
from quoit.data.keys import physical_key
from quoit.data.record import FIELDS_EXPIRE, HASH, STRING, encode_record
from quoit.runtime import partial_flush
from quoit.storage.buffered import BufferedEngine
from quoit.storage.engine import RocksEngine
from tests.unit.cli.test_repair_later_writes import with_gap
from tests.unit.cli.test_repair_partial_flush import KEY, make, state, store

SESSION = encode_record(STRING, 20, 5000, b"session")
FIELDS = encode_record(HASH | FIELDS_EXPIRE, 20, 0, (5000).to_bytes(8, "big") + b"\x80")


def overwrite_during_flush(directory, record):
    """Store the record, and replace it just too late for a flush. The log lacks that write."""
    store(directory, {KEY: record} | index_keys({KEY: record}))
    later = Effects(1, 21, {}, [], {KEY: encode_record(STRING, 21, 0, b"later")}, True)
    with closing(RocksEngine(str(directory / "data"))) as engine:
        buffered = BufferedEngine(engine, 1 << 20, 1 << 20)
        buffered.write([([], later.outdated_index(buffered.get)), *later.groups()])
        assert not any(buffered.scan(b"x", b"y"))  # A node looks for expired keys all the time.
        buffered.flush()
        assert engine.get(KEY) == record


def index_of(directory):
    with closing(RocksEngine(str(directory / "data"))) as engine:
        return dict(engine.scan(b"x", b"y"))


@pytest.mark.slow
@pytest.mark.parametrize("record", [SESSION, FIELDS], ids=["key", "field"])
def test_a_checked_copy_knows_all_that_expires(tmp_path, record):
    make(tmp_path, [state(20)], {0: 10})
    overwrite_during_flush(tmp_path, record)
    assert dispatch(["repair", str(tmp_path), "--read-data"]) == 0
    assert index_of(tmp_path) == index_keys({KEY: record})


@pytest.mark.slow
@pytest.mark.parametrize("flags", [[], ["--stop-at-gap"]])
def test_a_key_whose_last_write_was_given_up_still_expires(tmp_path, flags):
    with_gap(tmp_path)
    overwrite_during_flush(tmp_path, SESSION)
    assert dispatch(["repair", str(tmp_path), "--accept-loss", *flags]) == 0
    assert index_of(tmp_path) == index_keys({KEY: SESSION})


@pytest.mark.slow
def test_a_repair_without_room_for_the_index_succeeds_and_warns(tmp_path, capsys, monkeypatch):
    def is_full(*_):
        raise DiskFull("the disk is full")

    with_gap(tmp_path)
    overwrite_during_flush(tmp_path, SESSION)
    monkeypatch.setattr(RocksEngine, "flush", is_full)
    assert dispatch(["repair", str(tmp_path), "--accept-loss"]) == 0
    assert "with --read-data" in capsys.readouterr().err


def with_bad_block(directory):
    """Returns the keys around the block, which have their entries in the index."""
    with_gap(directory)
    noise = random.Random(1).randbytes
    earlier = {physical_key(0, b"{b}%d" % number): SESSION + noise(5000) for number in range(9)}
    store(directory, earlier | index_keys(earlier) | {KEY: SESSION})
    (table,) = directory.glob("data/*.sst")
    with table.open("r+b") as file:
        file.seek(table.stat().st_size // 2)
        file.write(bytes(16))
    return earlier


def test_a_bad_block_ends_the_search_but_not_the_repair(tmp_path):
    """This is a limit that storage-and-damage.md states."""
    earlier = with_bad_block(tmp_path)
    assert dispatch(["repair", str(tmp_path), "--accept-loss", "--stop-at-gap"]) == 0
    assert index_of(tmp_path) == index_keys(earlier)


@pytest.mark.slow
def test_no_compaction_meets_a_bad_block_during_the_search(tmp_path, monkeypatch):
    """The repair would fail after it has changed the log, and never name the values that are in doubt."""
    search = partial_flush.missing_index

    def long_search(engine):
        engine._rocks.db.compact_range(
            None, None
        )  # RocksDB does this by itself if it has the time.
        return search(engine)

    with_bad_block(tmp_path)
    store(tmp_path, {KEY: SESSION})
    monkeypatch.setattr(partial_flush, "missing_index", long_search)
    assert dispatch(["repair", str(tmp_path), "--accept-loss", "--stop-at-gap"]) == 0


def test_an_interrupted_search_leaves_no_old_files(tmp_path, monkeypatch):
    with_gap(tmp_path)
    store(tmp_path, {KEY: SESSION})
    monkeypatch.setattr(partial_flush, "missing_index", Mock(side_effect=KeyboardInterrupt))
    with suppress(KeyboardInterrupt):
        dispatch(["repair", str(tmp_path), "--accept-loss"])
    assert not (tmp_path / "before-repair").exists()


def test_the_search_costs_one_lookup_for_each_key_that_expires():
    """storage-and-damage.md states how long that takes."""
    engine = Mock()
    lasting = physical_key(0, b"b"), encode_record(STRING, 1, 0, b"")
    engine.scan.return_value = [lasting, (KEY, SESSION)]
    assert partial_flush.missing_index(engine) == {}
    assert engine.get.call_count == 1
