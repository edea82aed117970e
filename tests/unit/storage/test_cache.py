"""The record cache stays within its size. A follower writes records that it has not read before."""

import gc
import random
from collections import deque

import pytest

from quoit.storage.buffered import BufferedEngine
from quoit.storage.cache import _OVERHEAD_BYTES, RecordCache
from quoit.storage.memory import MemoryEngine


def size_of(cache: RecordCache) -> int:
    return sum(len(key) + len(value) + _OVERHEAD_BYTES for key, value in cache.values.items())


def test_the_cache_counts_keys_of_different_lengths_exactly() -> None:
    """An error would add up for as long as the node runs, because evictions count exactly."""
    rng = random.Random(1)
    keys = [b"m%d" % number + bytes(rng.randrange(100)) for number in range(200)]
    engine = BufferedEngine(MemoryEngine(), 10_000, 1 << 30)
    for _ in range(300):
        some = rng.sample(keys, 5)
        if rng.random() < 0.3:
            list(engine.get_many(some))
        else:
            engine.write([([], {key: rng.choice([b"v", b"value", None]) for key in some})])
        assert engine.cache.bytes == size_of(engine.cache)


@pytest.mark.parametrize(("count", "value_bytes"), [(5000, 1), (2, 900_000)])
def test_the_cache_evicts_as_much_as_large_batches_add(count: int, value_bytes: int) -> None:
    engine = BufferedEngine(MemoryEngine(), 3_000_000, 1 << 30)
    engine.write([([], {b"m%d" % number: b"v" for number in range(14_000)})])
    for batch in range(3):
        keys = [b"m%d:%d" % (batch, number) for number in range(count)]
        engine.write([([], dict.fromkeys(keys, bytes(value_bytes)))])
        assert size_of(engine.cache) <= 3_000_000


def test_a_garbage_collection_does_not_visit_the_keys_of_a_cache_that_was_cleared() -> None:
    """A node freezes its objects at the start (runtime/memory.py). The visit would block it for about 0.1 s
    per GiB of cache."""
    cache = RecordCache(10_000)
    gc.freeze()
    try:
        cache.clear()
        cache.update({b"m%03d" % number: b"v" for number in range(100)}, 400, 100)
        visited = gc.get_referents(*(one for one in gc.get_objects() if isinstance(one, deque)))
    finally:
        gc.unfreeze()
    assert b"m099" in cache.values
    assert b"m099" not in visited
