"""Digests and snapshots create their scans long before they read them."""

from contextlib import closing
from hashlib import blake2b

import pytest

from quoit.node.services import digests
from quoit.storage.engine import RocksEngine

ITEMS = {b"m%d" % number: bytes([number]) * 200_000 for number in range(5)}


@pytest.fixture
def engine(tmp_path):
    with closing(RocksEngine(str(tmp_path / "data"))) as engine:
        engine.write([([], dict(ITEMS))])
        engine.flush()
        yield engine


def test_a_scan_holds_no_value_before_it_is_read(engine):
    scans = [engine.scan(key, key + b"\0") for key in ITEMS]
    assert engine._rocks.number("rocksdb.block-cache-pinned-usage") < 200_000
    assert dict(pair for scan in scans for pair in scan) == ITEMS


@pytest.mark.parametrize("reverse", [False, True])
def test_a_scan_that_is_read_late_has_the_data_from_its_creation(engine, reverse):
    scan = engine.scan(b"m", b"n", reverse=reverse)
    engine.write([([(b"m", b"n")], {b"m7": b"new"})])
    engine.flush()
    engine.erase()
    assert list(scan) == sorted(ITEMS.items(), reverse=reverse)


def test_digests_at_small_records_hold_the_next_large_value_of_another_table(tmp_path):
    """A documented limit: these digests do not count as reading large values."""
    heads, value = [b"m%02d" % shard for shard in range(16)], bytes(200_000)
    with closing(RocksEngine(str(tmp_path / "data"))) as engine:
        engine.write([([], {head + b"large": value for head in heads})])
        engine.flush()
        engine.write([([], {head + b"%d" % at: b"v" for head in heads for at in range(500)})])
        service = digests.Digests(None, None, None, None, {})
        for shard, head in enumerate(heads):
            service.running[shard] = digests._Running(
                1, engine.scan(head, head + b"z"), blake2b(), 0
            )
        service._continue(0)
        pinned = engine._rocks.number("rocksdb.block-cache-pinned-usage")
        service.running.clear()
    assert pinned >= len(heads) * len(value)
