"""A limit that the manual states: a script keeps the names of the keys that it has written and flushed."""

import tracemalloc

from quoit.base import limits
from tests.unit.node.harness import Client, Cluster


def test_flushed_names_take_memory_beyond_the_size_of_a_batch(monkeypatch):
    monkeypatch.setattr(limits, "ENTRY_BYTES_MAX", 1_000_000)
    client = Client(Cluster(size=1), 1)
    source = (
        "for i = 1, 100 do redis.call('SET', ARGV[1] .. i, 1) redis.call('FLUSHDB') end return 1"
    )
    tracemalloc.start()
    try:
        assert client.ask("EVAL", source, "0", "x" * 60_000) == b":1\r\n"
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak > 100 * 60_000
