"""A salvage leaves out new tables only if the log has what is in them, or else it says so."""

import random
from contextlib import closing
from pathlib import Path

import pytest

from quoit.runtime.salvage import leave_out_newest
from quoit.shard.state import ShardState, encode_state, state_key
from quoit.storage.engine import RocksEngine
from tests.unit.runtime.test_salvage import flush_state, log_between, salvaged


@pytest.mark.parametrize("has_state", [False, True])
def test_a_state_record_is_never_merged_before_the_data_that_it_counts(
    tmp_path: Path, has_state: bool
) -> None:
    """A table that RocksDB has passed over would look like a new one if it had the state record of another
    shard, or once RocksDB had joined it with newer tables."""
    data = tmp_path / "data"
    other = {state_key(1): encode_state(ShardState(applied_index=1))}
    with closing(RocksEngine(str(data))) as engine:
        engine.write([([], {b"m2": b"old", b"m3": random.Random(1).randbytes(100_000)})])
        engine.flush()
        engine._merge_new()
        engine.write([([], {b"m2": b"new", **(other if has_state else {})})])
        engine.flush()
        flush_state(engine, 2, {})
        engine._merge_new()
        assert not engine.new_tables()
    assert salvaged(leave_out_newest(data, log_between(2, 2)) or data)[b"m2"] == b"new"
