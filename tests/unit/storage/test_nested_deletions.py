"""RocksDB needs time and memory for each pair of a deleted collection and a deleted range around it."""

import random
from contextlib import closing
from unittest.mock import Mock

import pytest

from quoit.data.keys import flushed_ranges, generation_prefix, physical_key
from quoit.storage.engine import RocksEngine
from quoit.storage.memory import MemoryEngine

KEY = physical_key(0, b"key")
RANGES = flushed_ranges(0, 0, 16383)
FLUSHDB = (RANGES, {})


def deletions(first, count):
    return [], {generation_prefix(KEY, 1 + first + number): None for number in range(count)}


def in_memtable(engine):
    return engine._rocks.number("rocksdb.num-entries-active-mem-table")


@pytest.fixture
def engine(tmp_path):
    with closing(RocksEngine(str(tmp_path), is_paced=True)) as opened:
        yield opened


@pytest.mark.slow
def test_a_memtable_does_not_collect_many_flushes_and_deleted_collections(engine):
    for turn in range(150):
        engine.write([deletions(20 * turn, 20), FLUSHDB])
        assert in_memtable(engine) < 60 * 22


def test_many_deleted_collections_do_not_join_earlier_flushes(engine):
    for _ in range(100):
        engine.write([FLUSHDB])
    engine.write([deletions(0, 1000)])
    assert in_memtable(engine) == 1000


@pytest.mark.slow
def test_a_memtable_does_not_collect_very_many_deleted_collections(engine):
    """The first read after each of these writes sorts all deleted ranges of the memtable again."""
    sizes = []
    for turn in range(7):
        engine.write([deletions(5000 * turn, 5000)])
        sizes.append(in_memtable(engine))
    assert sizes == [5000, 10_000, 15_000, 20_000, 5000, 10_000, 15_000]


def test_one_write_deletes_each_range_only_once(engine):
    engine.write([deletions(0, 1000), *[FLUSHDB] * 100])
    assert in_memtable(engine) == 1000 + len(RANGES)


def test_flushes_of_different_shards_begin_no_memtable(engine):
    engine.write([deletions(0, 1000)])
    for slot in range(100):
        engine.write([(flushed_ranges(0, slot, slot), {})])
    assert in_memtable(engine) == 1200


def test_a_full_disk_keeps_the_deletions_in_one_memtable_until_it_has_room(tmp_path):
    free = Mock(return_value=1 << 20)
    with closing(RocksEngine(str(tmp_path), free)) as engine:
        for turn in range(60):
            engine.write([deletions(20 * turn, 20), FLUSHDB])
        assert in_memtable(engine) == 60 * 22
        free.return_value = 1 << 30
        engine.write([FLUSHDB])
        assert in_memtable(engine) == len(RANGES)


def test_no_memtable_begins_while_many_wait_for_the_disk(engine, monkeypatch):
    with monkeypatch.context() as patch:
        patch.setattr(engine._rocks, "number", lambda name: 32)
        for turn in range(60):
            engine.write([deletions(20 * turn, 20), FLUSHDB])
    assert in_memtable(engine) == 60 * 22


@pytest.mark.slow
def test_writes_between_repeated_flushes_have_the_same_result_as_in_memory(engine):
    rng, model = random.Random(1), MemoryEngine()
    for _ in range(100):
        groups = []
        for _ in range(6):
            page = generation_prefix(KEY, rng.randrange(200)) + bytes(5)
            ranges = rng.choice([[], [], RANGES, flushed_ranges(0, 9000, 16383)])
            groups += [deletions(rng.randrange(200), 10), (ranges, {page: rng.randbytes(4)})]
        engine.write(groups)
        model.write(groups)
        assert dict(engine.scan(b"m", b"t")) == model.data
