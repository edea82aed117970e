"""The record cache stays within its size. A follower writes records that it has not read before."""

import random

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
