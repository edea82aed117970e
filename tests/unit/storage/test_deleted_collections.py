"""Whether the engine rewrites its tables after all collections of a store were deleted."""

from contextlib import closing

import pytest

from quoit.data.keys import generation_prefix, physical_key
from quoit.storage.engine import RocksEngine
from tests.known_limits import beyond


@pytest.mark.slow
@pytest.mark.parametrize(
    "pages", [1, beyond("the pages of deleted collections count as remaining records", 6)]
)
def test_many_deleted_collections_make_the_engine_want_a_compaction(tmp_path, pages):
    keys = [physical_key(0, b"k%d" % number) for number in range(21_000)]
    prefixes = [generation_prefix(key, number) for number, key in enumerate(keys, 1)]
    addresses = [prefix + page.to_bytes(5, "big") for prefix in prefixes for page in range(pages)]
    with closing(RocksEngine(str(tmp_path))) as engine:
        engine.write([([], dict.fromkeys(keys + addresses, b"v"))])
        engine.flush()
        engine.erase()  # RocksDB has no new tables then, which it might merge by itself.
        engine.write([([], dict.fromkeys(keys + prefixes))])
        engine.flush()
        assert engine.wants_compaction
