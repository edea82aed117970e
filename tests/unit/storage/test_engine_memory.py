"""How much memory RocksDB keeps."""

import random
from contextlib import closing

import pytest

from quoit.storage.engine import RocksEngine
from quoit.storage.rocks import Rocks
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


@pytest.mark.slow
@pytest.mark.parametrize("was_large_at_start", [False, True])
def test_the_end_of_a_scan_does_not_look_up_each_block_of_a_large_store(
    tmp_path, monkeypatch, was_large_at_start
):
    """That would hold the GIL for over 10 ms per GB. The cached blocks show how far RocksDB has looked."""
    keys = [b"m%04d" % number for number in range(2000)]
    with monkeypatch.context() as patch:
        engine = RocksEngine(str(tmp_path))
        engine.fill(dict.fromkeys(keys, bytes(200)))
        patch.setattr(Rocks, "table_bytes", lambda _: 1 << 30)
        if was_large_at_start:
            engine.close()
            engine = RocksEngine(str(tmp_path))
        else:
            engine.flush()
    with closing(engine):
        engine.get_many(keys[1000:])
        scan = engine.scan(b"n", b"o")
        engine.write([([(b"m", b"n")], {})])
        engine.flush()
        engine._rocks.db.compact_range(None, None)
        assert list(scan) == []
        assert engine._rocks.number("rocksdb.block-cache-usage") > 200_000
