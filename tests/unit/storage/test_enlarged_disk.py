"""An engine whose disk has got more room needs no restart."""

import random
import re
from contextlib import closing
from types import SimpleNamespace

import pytest

from quoit.storage.engine import RocksEngine
from quoit.storage.rocks import Rocks

pytestmark = pytest.mark.slow

MIB = 1 << 20
SIZES = r"(?:target_file_size_base|max_bytes_for_level_base|max_compaction_bytes)=\d+"


def newest_options(path):
    return max(path.glob("OPTIONS-*"))


def choices(engine, path):
    sizes = re.findall(SIZES, newest_options(path).read_text())
    assert len(sizes) == 3
    return sorted(sizes), engine.reserve_bytes


@pytest.fixture
def disk(monkeypatch):
    """The free space and the size of the tables in MiB, as an engine sees them."""
    disk = SimpleNamespace(free=0, tables=0)
    monkeypatch.setattr(Rocks, "table_bytes", lambda _: disk.tables * MIB)
    return disk


def choices_at_a_start(path, disk, room):
    disk.tables = 0
    with closing(RocksEngine(str(path), lambda: room * MIB)) as engine:
        return choices(engine, path)


@pytest.mark.parametrize(
    ("tables", "free", "room"), [(20, 20, 40), (1000, 100_000, 4000), (30_000, 70_000, 100_000)]
)
def test_on_an_enlarged_disk_tables_and_reserve_grow_with_the_data(
    tmp_path, disk, tables, free, room
):
    with closing(RocksEngine(str(tmp_path), lambda: disk.free * MIB)) as engine:
        disk.free = free
        assert not engine.wants_compaction
        disk.tables = tables
        assert engine.wants_compaction
        engine.compact()
        assert not engine.wants_compaction
        found = choices(engine, tmp_path)
    assert found == choices_at_a_start(tmp_path, disk, room)


@pytest.mark.parametrize(("tables", "free", "room"), [(0, 0, 300), (0, 9000, 300), (2000, 0, 2000)])
def test_they_shrink_again_but_not_below_those_of_the_start(tmp_path, disk, tables, free, room):
    disk.free = 300
    with closing(RocksEngine(str(tmp_path), lambda: disk.free * MIB)) as engine:
        disk.tables, disk.free = 2000, 100_000
        engine.compact()
        disk.tables, disk.free = tables, free
        assert engine.wants_compaction
        engine.compact()
        assert not engine.wants_compaction
        found = choices(engine, tmp_path)
    assert found == choices_at_a_start(tmp_path, disk, room)


@pytest.mark.parametrize(("before", "after"), [(4000, 4900), (4000, 1000), (100_000, 200_000)])
def test_other_changes_of_the_free_space_write_no_options(tmp_path, before, after):
    free = before
    with closing(RocksEngine(str(tmp_path), lambda: free * MIB)) as engine:
        options = newest_options(tmp_path)
        free = after
        engine.compact()
        assert not engine.wants_compaction
        assert newest_options(tmp_path) == options


@pytest.mark.parametrize("meanwhile", [60, 100_000])
def test_deletions_make_room_on_a_disk_that_has_filled_up_again(tmp_path, meanwhile):
    free, value = 60, random.Random(1).randbytes(MIB // 8)
    keys = [b"m%03d" % number for number in range(160)]
    with closing(RocksEngine(str(tmp_path), lambda: free * MIB)) as engine:
        free = meanwhile
        engine.fill(dict.fromkeys(keys, value))
        engine.flush()
        engine.erase()
        free = 9
        engine.fill(dict.fromkeys(keys[::2]))
        engine.flush()
        engine.compact()
        assert sum(engine.sizes().values()) < 15 * MIB


@pytest.mark.xfail(
    strict=True, raises=AssertionError, reason="tables keep their size when the room disappears"
)
def test_deletions_make_room_if_the_data_grew_before_the_disk_filled_up_again(tmp_path):
    free, value = 60, random.Random(1).randbytes(MIB // 8)
    keys = [b"m%03d" % number for number in range(512)]
    with closing(RocksEngine(str(tmp_path), lambda: free * MIB)) as engine:
        free = 100_000
        engine.fill(dict.fromkeys(keys, value))
        engine.flush()
        engine.erase()
        free = 5
        engine.fill(dict.fromkeys(keys[::2]))
        engine.flush()
        engine.compact()
        assert sum(engine.sizes().values()) < 48 * MIB
