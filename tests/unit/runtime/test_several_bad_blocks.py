"""A salvage copies all that can be read between bad blocks. No read would report the loss of these keys."""

import random
from contextlib import closing
from pathlib import Path

import pytest

from quoit.data.keys import generation_prefix, physical_key
from quoit.runtime.gaps import readable_pairs
from quoit.runtime.lost import Loss, marks_of
from quoit.runtime.salvage import salvage
from quoit.runtime.spares import SparedEngine
from quoit.storage.engine import RocksEngine


def store(engine: RocksEngine, keys: list[bytes]) -> None:
    engine.write([([], {key: value_of(key) for key in keys})])
    engine.flush()


def value_of(key: bytes) -> bytes:
    return random.Random(key).randbytes(400)


def spoil(path: Path, keys: list[bytes]) -> None:
    for table in (path / "data").glob("*.sst"):
        content = table.read_bytes()
        for key in keys:
            content = content.replace(value_of(key)[100:120], bytes(20))
        table.write_bytes(content)


def check(path: Path, keys: list[bytes], spoiled: list[bytes]) -> None:
    """Damage the blocks of some keys. After a salvage, each key has its value or counts as lost."""
    spoil(path, spoiled)
    gaps, _ = salvage(path / "data", path / "new", 1, marks_of(1))
    with (
        closing(RocksEngine(str(path / "new"))) as new,
        closing(RocksEngine(str(path / "data"), read_only=True)) as old,
    ):
        missing = [key for key in keys if new.get(key) != value_of(key)]
        assert set(spoiled) <= set(missing)
        assert missing == list(filter(Loss(1, gaps, old).has, missing))


@pytest.mark.slow
def test_the_blocks_between_two_bad_ones_are_copied(tmp_path: Path) -> None:
    """Both bad blocks reach from one collection to the next, so they cover most of the key space."""
    prefixes = sorted(generation_prefix(physical_key(0, name), 1) for name in (b"a", b"b", b"c"))
    keys = [prefix + number.to_bytes(5, "big") for prefix in prefixes for number in range(45)]
    with closing(SparedEngine(str(tmp_path / "data"))) as engine:
        store(engine, keys)
    check(tmp_path, keys, [keys[45], keys[90]])
    # The scan itself has to find them, because it also decides which slots are reported as damaged.
    with closing(RocksEngine(str(tmp_path / "data"), read_only=True)) as old:
        assert keys[67] in dict(readable_pairs(old, []))


@pytest.mark.slow
@pytest.mark.parametrize("is_merged", [False, True])
def test_a_damaged_table_fills_the_gap_of_another_one(tmp_path: Path, is_merged: bool) -> None:
    keys = sorted(physical_key(0, b"k%d" % number) for number in range(200))
    with closing(SparedEngine(str(tmp_path / "data"))) as engine:
        store(engine, keys[::2])
        if is_merged:
            engine.erase()
        store(engine, keys[1::2])
    check(tmp_path, keys, [keys[50], keys[151]])


@pytest.mark.parametrize("count", [0, 1])
def test_the_keys_in_front_of_a_damaged_table_are_copied(tmp_path: Path, count: int) -> None:
    """Its first block stops all scans that begin earlier. The gap ends in front of the table, because scans
    pass over a deleted collection without reading it."""
    keys = sorted(physical_key(0, b"k%d" % number) for number in range(200))
    prefix = generation_prefix(keys[0], 1)
    pages = [prefix + number.to_bytes(5, "big") for number in range(45)]
    with closing(SparedEngine(str(tmp_path / "data"))) as engine:
        store(engine, pages)
        engine.write([([], {prefix: None})])
        store(engine, keys)
    spoil(tmp_path, pages[:1])
    check(tmp_path, keys, keys[100 : 100 + count])


@pytest.mark.slow
def test_an_old_range_deletion_hides_no_newer_keys(tmp_path: Path) -> None:
    """Its table was merged with the newest keys, so only the manifest knows that it is below the others."""
    keys = sorted(physical_key(0, b"k%d" % number) for number in range(60))
    with closing(SparedEngine(str(tmp_path / "data"))) as engine:
        # This keeps the deletion in the merged table, as a lower level does in a large engine.
        snapshot = engine._rocks.db.snapshot()
        engine.write([([(b"m", b"n")], {})])
        engine.erase()
        store(engine, keys[1:30])
        store(engine, keys[31:])
        engine._rocks.set_options(
            max_compaction_bytes="1"
        )  # Otherwise it would merge both new tables.
        engine._rocks.db.compact_range(keys[31], keys[-1])
        store(engine, [keys[0], keys[30]])
        engine.interrupt()
        del snapshot
    check(tmp_path, keys, keys[:1])
