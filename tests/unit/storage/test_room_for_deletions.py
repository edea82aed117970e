"""Deletions take more room in a table than in a write. After a flush that has found the disk full, RocksDB
refuses the next write, which stops the node."""

import random
from contextlib import closing

import pytest

from quoit.base.errors import DiskFull
from quoit.data.keys import flushed_ranges, generation_prefix, physical_key
from quoit.storage.engine import RocksEngine

FLUSHDB = (flushed_ranges(0, 0, 16383), {})


def keys(count):
    numbers = random.Random(1).sample(range(1_000_000), count)
    return [physical_key(0, b"%d" % number) for number in numbers]


def assert_flush_waits_for_room(tmp_path, groups):
    with closing(RocksEngine(str(tmp_path / "ample"))) as engine:
        engine.write(groups)
        engine.flush()
    (table,) = (tmp_path / "ample").glob("*.sst")
    size = table.stat().st_size
    free = size - 1
    with closing(RocksEngine(str(tmp_path / "tight"), lambda: free)) as engine:
        engine.write(groups)
        with pytest.raises(DiskFull):
            engine.flush()
        free = 3 * size
        engine.flush()


@pytest.mark.slow
@pytest.mark.parametrize("then", [[], [FLUSHDB]], ids=["alone", "before FLUSHDB"])
def test_a_flush_waits_until_the_deletions_of_collections_fit(tmp_path, then):
    """Each deleted collection also cuts a deleted range around it in two."""
    pages = [generation_prefix(key, number) for number, key in enumerate(keys(10_000), 1)]
    assert_flush_waits_for_room(tmp_path, [([], dict.fromkeys(pages)), *then])


@pytest.mark.slow
def test_a_flush_waits_until_the_deletions_of_short_keys_fit(tmp_path):
    assert_flush_waits_for_room(tmp_path, [([], dict.fromkeys(keys(100_000)))])
