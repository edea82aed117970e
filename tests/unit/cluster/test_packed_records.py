"""The buffer in which the chronicle keeps its records."""

import gc
import random
import sys
import tracemalloc

import msgspec
import pytest

from quoit.cluster.chronicle import Chronicle, Sample, Scene
from quoit.cluster.narrator import Event
from quoit.cluster.packed_records import PackedRecords


@pytest.mark.parametrize("seed", range(5))
def test_packed_records_behave_like_a_list(seed):
    rng = random.Random(seed)
    packed, model = PackedRecords(Scene), []
    for _ in range(200):
        if model and rng.random() < 0.45:
            place = rng.choice([0, -1, rng.randrange(-len(model), len(model))])
            assert packed[place] == model[place]
            del packed[place], model[place]
        else:
            place = rng.randint(0, len(model))
            scene = Scene(rng.random(), rng.randbytes(rng.randrange(400)), b"")
            packed.insert(place, scene)
            model.insert(place, scene)
        assert list(packed) == model
        assert list(reversed(packed)) == model[::-1]
        assert list(packed.times) == [scene.t for scene in model]
    assert packed.size == sum(len(msgspec.msgpack.encode(scene)) for scene in model)
    with pytest.raises(IndexError):
        packed[len(model)]


def test_the_chronicle_keeps_no_object_for_each_record():
    """Such objects keep pages of the heap, which makes a node's memory grow for hours."""
    chronicle = Chronicle()
    gc.collect()
    before = sys.getallocatedblocks()
    for number in range(1, 2001):
        t = float(number)
        chronicle.add(Sample(t, 1.0, t / 2, t / 3, None, None, 0, 0))
        chronicle.add(Scene(t, b"frame %d" % number, b"status %d" % number))
        chronicle.add(Event(t, "note", "info", f"note {number}"))
    assert sys.getallocatedblocks() - before < 2000
    assert len(list(chronicle.events())) == 2000


def test_a_full_buffer_stays_in_its_place_while_new_records_displace_old_ones():
    """Otherwise it creeps through new memory, and leaves a hole of its own size whenever it has to move."""
    packed = PackedRecords(Scene, [Scene(1.0, bytes(1000), b"")] * 101)
    del packed[0]
    tracemalloc.start()
    try:
        for _ in range(100):
            packed.insert(len(packed), Scene(1.0, bytes(1000), b""))
            del packed[0]
        assert tracemalloc.get_traced_memory()[1] < packed.size // 4
    finally:
        tracemalloc.stop()


def test_displacing_the_oldest_record_seldom_moves_all_others():
    """A start reads up to twice as many records as the chronicle keeps, which would take seconds."""
    moves = []

    class Watched(bytearray):
        def __delitem__(self, span):
            moves.append(span)
            super().__delitem__(span)

    model = [Scene(float(t), b"frame %d" % t, b"") for t in range(4000)]
    packed = PackedRecords(Scene, model[:2000])
    packed._data = Watched(packed._data)
    for number, scene in enumerate(model[2000:], 1):
        packed.insert(len(packed), scene)
        del packed[0]
        assert (packed[0], packed[1]) == (model[number], model[number + 1])
    assert 0 < len(moves) < 100
    assert list(packed) == model[2000:]
    assert packed.size == sum(len(msgspec.msgpack.encode(scene)) for scene in model[2000:])
