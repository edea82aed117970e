"""How much memory RocksDB keeps."""

import random

from quoit.storage.engine import RocksEngine
from tests.real.nodes import until


def test_the_blocks_of_replaced_tables_leave_the_cache(tmp_path):
    engine = RocksEngine(str(tmp_path))
    rng = random.Random(1)
    keys = [b"m%d" % number for number in range(1000)]
    for _ in range(5):
        engine.fill({key: rng.randbytes(200) for key in keys})
        engine.flush()
        engine._rocks.db.compact_range(None, None)
        engine.get_many(keys)
    try:
        # Each table has 0.2 MB. A thread of RocksDB removes the old ones.
        until(lambda: engine._rocks.db.property_int_value("rocksdb.block-cache-usage") < 400_000)
    finally:
        engine.close()
