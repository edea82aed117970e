"""`quoit copy` with collections that have few elements and many bytes."""

import contextlib
import tracemalloc

import pytest

from quoit.copying import reading
from quoit.copying.store import Store
from tests.real.test_copy import copy, new, old, servers, snapshot, state  # noqa: F401  (fixtures)
from tests.real.test_copy_target import limited

# ruff: noqa: F811  (Tests name the fixtures that are imported.)

pytestmark = pytest.mark.slow

BATCH_BYTES = 500_000
ELEMENT = b"x" * 200_000
WRITES = [("HSET", "data"), ("RPUSH",), ("SADD",), ("ZADD", 1), ("XADD", "1-1", "data")]


@pytest.fixture(autouse=True)
def small_batches(monkeypatch):
    monkeypatch.setattr(reading, "COPY_BATCH_BYTES", BATCH_BYTES)


def add_heavy_keys(side, count):
    """Returns the keys. Each type has `count` of them."""
    writes = [(name, f"{name}{n}", *more, ELEMENT) for name, *more in WRITES for n in range(count)]
    side.all(writes)
    return [words[1].encode() for words in writes]


@pytest.mark.parametrize("from_redis", [False, True])
def test_a_batch_holds_only_as_many_values_as_fit_into_its_bytes(old, new, from_redis):
    source = old if from_redis else new
    keys = add_heavy_keys(source, 10)
    source.play("HSET light a 1")
    with contextlib.closing(Store(source.url, "source")) as store:
        store.greet()
        tracemalloc.start()
        try:
            *heavy, light = reading.read_small(store, 0, [*keys, b"light"])
            _, peak = tracemalloc.get_traced_memory()
        finally:
            tracemalloc.stop()
    assert peak < len(keys) * len(ELEMENT) / 2
    assert sum(not isinstance(value, reading.Unread) for value in heavy) == 2
    assert light.data == [(b"a", b"1")]


@pytest.mark.parametrize("into_redis", [False, True])
@pytest.mark.parametrize("rights", ["~*", "~* -memory -eval -watch"])
def test_keys_that_do_not_fit_into_their_batch_are_copied(old, new, into_redis, rights):
    add_heavy_keys(new if into_redis else old, 2)
    urls = [limited(old, rights), new.url]
    assert copy(*(reversed(urls) if into_redis else urls)) == 0
    assert snapshot(old) == snapshot(new)
