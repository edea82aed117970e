"""When the room of deleted data comes back late (docs/explanation/storage-and-damage.md, "Deleted data")."""

import os
from contextlib import closing

import pytest

from quoit.data.effects import decode_effects
from quoit.data.keys import generation_prefix, index_key, physical_key
from quoit.storage.buffered import BufferedEngine
from quoit.storage.engine import RocksEngine
from tests.unit.data.conftest import Shard

KEYS = [b"m%d" % number for number in range(25_000)]


def opened(place):
    return closing(BufferedEngine(RocksEngine(str(place)), 1 << 20, 1 << 26))


def flush(engine):
    while not engine.settle(len(KEYS)):
        pass
    engine.flush()


def test_after_a_restart_the_room_of_a_deleted_range_waits_for_erasure(tmp_path):
    with opened(tmp_path) as engine:
        engine.write([([], {key: os.urandom(1_000) for key in KEYS[:100]})])
        flush(engine)
        engine.write([([(b"m", b"n")], {})])
        flush(engine)
        assert engine.wants_compaction
    with closing(RocksEngine(str(tmp_path))) as engine:
        assert not list(engine.scan(b"m", b"n"))
        assert not engine.wants_compaction
        assert engine.bytes_used() > 100_000
        engine.erase()
        assert not engine.tables()


@pytest.mark.slow
def test_the_newest_deletions_count_only_after_the_next_flush(tmp_path):
    with opened(tmp_path) as engine:
        engine.write([([], dict.fromkeys(KEYS, b"v"))])
        flush(engine)
        engine.write([([], dict.fromkeys(KEYS[:15_000]))])
        assert engine.wants_compaction, "so the node flushes while a client is still deleting"
        flush(engine)
        engine.write([([], dict.fromkeys(KEYS[15_000:]))])
        assert not engine.wants_compaction
        flush(engine)
        assert engine.wants_compaction


def test_the_room_of_one_large_value_waits_for_erasure(tmp_path):
    prefix = generation_prefix(physical_key(0, b"large"), 1)
    with closing(RocksEngine(str(tmp_path))) as engine:
        engine.write([([], {prefix + key: b"page" for key in KEYS})])
        engine.flush()
        engine.write([([], {prefix: None})])
        engine.flush()
        assert engine.tables()
        assert not engine.wants_compaction
        engine.erase()
        assert not engine.tables()


@pytest.mark.parametrize("command", ["FLUSHALL", "FLUSHDB"])
def test_flushing_a_shard_without_keys_frees_no_room(tmp_path, command):
    class StoredShard(Shard):
        def apply(self, data):
            super().apply(data)
            engine.write(decode_effects(data).groups())

    with closing(RocksEngine(str(tmp_path))) as engine:
        shard = StoredShard()
        shard.run("SET", "large", os.urandom(100_000))
        engine.flush()
        shard.run("DEL", "large")
        shard.run(command)
        assert engine.tables()
        assert not engine.wants_compaction
        shard.run("SET", "other", "value")
        shard.run(command)
        assert engine.wants_compaction
        engine.compact()
        assert not engine.tables()


@pytest.mark.slow
@pytest.mark.parametrize("kind", ["plain", "expiring", "overwritten"])
def test_expiring_and_overwritten_keys_count_twice_against_the_deleted_ones(tmp_path, kind):
    remaining = [key + b"-stays" for key in KEYS[:15_000]]
    more = {
        "plain": [],
        "expiring": [index_key(1, key) for key in remaining],
        "overwritten": remaining,
    }
    with closing(RocksEngine(str(tmp_path))) as engine:
        engine.write([([], dict.fromkeys(KEYS + remaining, b"v"))])
        engine.flush()
        engine.write([([], dict.fromkeys(KEYS) | dict.fromkeys(more[kind], b""))])
        engine.flush()
        assert engine.wants_compaction == (kind == "plain")


@pytest.mark.slow
def test_the_last_keys_stay_on_the_disk_if_they_are_deleted_after_a_rewrite(tmp_path):
    with closing(RocksEngine(str(tmp_path))) as engine:
        engine.fill({key: os.urandom(100) for key in KEYS})
        engine.flush()
        for keys, is_rewritten in (KEYS[:21_000], True), (KEYS[21_000:], False):
            engine.fill(dict.fromkeys(keys))
            engine.flush()
            assert engine.wants_compaction == is_rewritten
            engine.compact()
        assert not list(engine.scan(b"m", b"n"))
        assert sum(engine.sizes().values()) > 100 * 4_000
