"""A digest has marked a replica's data as wrong, and damage then takes the flush with that mark."""

from contextlib import closing

import pytest

from quoit.base.errors import EngineDamaged
from quoit.quorum.members import Members
from quoit.runtime.quarantine import Quarantine
from quoit.runtime.spares import SparedEngine
from quoit.shard.state import ShardState, decode_state, encode_state, state_key
from quoit.storage.api import Recovery
from quoit.storage.engine import RocksEngine
from tests.unit.runtime.test_salvage import log_between, record, spoil

pytestmark = pytest.mark.slow


def states(index, *, is_marked=False):
    """Node 1 is the only voter of shard 0, and one of three in shard 1."""
    sole = ShardState(applied_index=index, slot_high=15_999, members=Members((1,)))
    shared = ShardState(
        applied_index=index, slot_low=16_000, slot_high=16_383, members=Members((1, 2, 3)),
        incomplete=is_marked,
    )  # fmt: skip
    return {state_key(0): encode_state(sole), state_key(1): encode_state(shared)}


@pytest.mark.parametrize("is_marked", [False, True])
def test_a_salvage_that_leaves_out_the_newest_table_keeps_its_mark(tmp_path, is_marked):
    data = tmp_path / "data"
    with closing(SparedEngine(str(data))) as engine:
        engine.write([([], dict([record(1, 0)]) | states(2))])
        engine.flush()
        engine.write([([], states(3, is_marked=is_marked))])
        engine.flush()
        newest = engine.new_tables()[0]
    spoil(data / newest, 0)
    log = Recovery({shard: log_between(1, 3).shards[0] for shard in (0, 1)})
    quarantine = Quarantine(str(tmp_path), alone=False, node=1)
    quarantine.found(EngineDamaged("a bad block"), 0)
    quarantine.repair(lambda: log, 2)
    with closing(RocksEngine(str(data))) as engine:
        sole, shared = (decode_state(engine.get(state_key(shard))) for shard in (0, 1))
    assert (sole.applied_index, sole.incomplete) == (2, False)
    assert shared.incomplete == is_marked
