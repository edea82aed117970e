"""An engine whose disk has got more room behaves as after a restart."""

import random
import re
from contextlib import closing

import pytest

from quoit.storage.engine import RocksEngine

pytestmark = pytest.mark.slow

MIB = 1 << 20
SIZES = r"(?:target_file_size_base|max_bytes_for_level_base|max_compaction_bytes)=\d+"


def newest_options(path):
    return max(path.glob("OPTIONS-*"))


def choices(engine, path):
    sizes = re.findall(SIZES, newest_options(path).read_text())
    assert len(sizes) == 3
    return sorted(sizes), engine.reserve_bytes


@pytest.mark.parametrize(
    ("before", "after"), [(0, 40), (1, 4000), (1, 100_000), (500, 1000), (2000, 100_000)]
)
def test_an_enlarged_disk_gets_the_tables_and_the_reserve_of_a_restart(tmp_path, before, after):
    free = before
    with closing(RocksEngine(str(tmp_path), lambda: free * MIB)) as engine:
        assert not engine.wants_compaction
        free = after
        assert engine.wants_compaction
        engine.compact()
        assert not engine.wants_compaction
        found = choices(engine, tmp_path)
    with closing(RocksEngine(str(tmp_path), lambda: free * MIB)) as engine:
        assert found == choices(engine, tmp_path)


@pytest.mark.parametrize(("first", "last"), [(0, 0), (300, 300), (300, 10), (300, 4000)])
def test_room_that_was_free_for_a_while_leaves_no_large_reserve(tmp_path, first, last):
    free = first
    with closing(RocksEngine(str(tmp_path), lambda: free * MIB)) as engine:
        free = 100_000
        engine.compact()
        free = last
        assert engine.wants_compaction
        engine.compact()
        assert not engine.wants_compaction
        found = choices(engine, tmp_path)
    with closing(RocksEngine(str(tmp_path), lambda: max(first, last) * MIB)) as engine:
        assert found == choices(engine, tmp_path)


@pytest.mark.parametrize(("before", "after"), [(4000, 4900), (4000, 1000), (100_000, 200_000)])
def test_other_changes_of_the_free_space_write_no_options(tmp_path, before, after):
    free = before
    with closing(RocksEngine(str(tmp_path), lambda: free * MIB)) as engine:
        options = newest_options(tmp_path)
        free = after
        engine.compact()
        assert not engine.wants_compaction
        assert newest_options(tmp_path) == options


LARGE_TABLES = pytest.mark.xfail(
    strict=True, raises=AssertionError, reason="tables keep their size when the room disappears"
)


@pytest.mark.parametrize("meanwhile", [60, pytest.param(100_000, marks=LARGE_TABLES)])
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
