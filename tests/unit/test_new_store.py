"""The last step of a restore or a rescue counts the keys, and writes the expiry index."""

import tracemalloc

import pytest

from quoit.backup.new_store import _index
from quoit.data.keys import index_key, physical_key
from quoit.data.record import STRING, encode_record
from quoit.data.tally import keys_of_databases
from quoit.storage.memory import MemoryEngine


class LongStrings(MemoryEngine):
    """Each string has another megabyte, which takes memory only once it is read, as on a disk."""

    def scan(self, low, high):
        return ((key, raw + bytes(1 << 20)) for key, raw in super().scan(low, high))


@pytest.mark.slow
def test_large_strings_are_not_all_in_memory_together():
    engine = LongStrings()
    keys = [physical_key(0, b"%d" % number) for number in range(101)]
    engine.write([([], dict.fromkeys(keys, encode_record(STRING, 1, 5000, b"")))])
    tracemalloc.start()
    try:
        counts = _index(engine)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert keys_of_databases(counts) == {0: len(keys)}
    assert all(engine.get(index_key(5000, key)) for key in keys)
    assert peak < 50 << 20
