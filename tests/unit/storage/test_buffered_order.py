"""Walks through a buffer that keeps getting new keys, as for a SCAN beside a writer."""

import random

import pytest

from quoit.storage.buffered import BufferedEngine
from quoit.storage.memory import MemoryEngine


@pytest.fixture
def engine():
    return BufferedEngine(MemoryEngine(), 1 << 20, 1 << 30)


@pytest.mark.parametrize("new", [1, 200])
def test_a_walk_after_a_write_does_not_sort_the_whole_buffer_again(engine, new):
    compared = []

    class Key(bytes):
        def __lt__(self, other):
            compared.append(self)
            return super().__lt__(other)

    engine.write([([], {Key(b"m%05d" % number): b"old" for number in range(20_000)})])
    next(engine.walk(b"m", b"n"))
    compared.clear()
    engine.write([([], {Key(b"m%05d+" % (90 * number)): b"new" for number in range(new)})])
    assert next(engine.walk(b"m00000\0", b"n")) == (b"m00000+", b"new")
    assert len(compared) < 100 + 20 * new


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(5))
def test_walks_see_all_writes_while_the_buffer_grows_and_moves(engine, seed):
    rng, model = random.Random(seed), {}

    def key():
        return b"m%d" % rng.randrange(4000)

    for step in range(150):
        count = rng.choice([0, 1, 5, 20, 300])
        items = {key(): rng.choice([None, b"%d" % step]) for _ in range(count)}
        engine.write([([], items)])
        model |= items
        if rng.random() < 0.05:
            engine.settle(50)
        low, high = sorted((key(), key()))
        wanted = [(name, value) for name, value in model.items() if value and low <= name < high]
        assert list(engine.walk(low, high)) == sorted(wanted)
