"""How much memory RocksDB keeps."""

import random

import pytest

from quoit.storage.engine import RocksEngine
from tests.real.nodes import until


@pytest.mark.parametrize("unread", [0, 500])
def test_the_blocks_of_replaced_tables_leave_the_cache(tmp_path, unread):
    engine = RocksEngine(str(tmp_path))
    rng = random.Random(1)
    keys = [b"m%04d" % number for number in range(unread + 1000)]
    for _ in range(5):
        engine.fill({key: rng.randbytes(200) for key in keys})
        engine.flush()
        engine._rocks.db.compact_range(None, None)
        engine.get_many(keys[unread:])
    try:
        # Of each table, 0.2 MB were read. A thread of RocksDB removes the old ones.
        until(lambda: engine._rocks.db.property_int_value("rocksdb.block-cache-usage") < 400_000)
    finally:
        engine.close()
