"""The log's cache counts the length of entries, so they must not take much more memory than that."""

import tracemalloc

from quoit.data.effects import Effects, encode_effects


def test_an_entry_keeps_no_spare_room():
    effects = Effects(1, 1, {}, [], {b"key": bytes(100_000)}, False)
    tracemalloc.start()
    try:
        data = encode_effects(effects)
        taken, _ = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert taken < 1.05 * len(data)
