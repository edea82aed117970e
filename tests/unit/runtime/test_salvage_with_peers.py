"""A node salvages its engine because it is the only voter of one shard. Other shards there have peers."""

import random
from contextlib import closing
from pathlib import Path

import pytest

from quoit.quorum.members import Members
from quoit.runtime.lost import marks_of
from quoit.runtime.salvage import salvage
from quoit.runtime.spares import SparedEngine
from quoit.shard.intents import transactions_range
from quoit.shard.receipts import receipts_range
from quoit.shard.state import ShardState, encode_state, state_key
from quoit.storage.engine import RocksEngine


@pytest.mark.parametrize("own", [receipts_range(1), transactions_range(1)])
def test_a_replica_that_has_lost_receipts_or_intents_is_rebuilt_by_its_peers(
    tmp_path: Path, own: tuple[bytes, bytes]
) -> None:
    rng = random.Random(1)
    items: dict[bytes, bytes | None] = {
        own[0] + b"%04d" % n: rng.randbytes(100) for n in range(500)
    }
    items[state_key(0)] = encode_state(ShardState(members=Members((1,)), slot_high=99))
    shared = ShardState(members=Members((1, 2, 3)), slot_low=100, slot_high=16383)
    items[state_key(1)] = encode_state(shared)
    with closing(SparedEngine(str(tmp_path / "data"))) as engine:
        engine.write([([], items)])
        engine.flush()
    (table,) = (tmp_path / "data").glob("*.sst")
    with open(table, "r+b") as file:
        file.seek(20_000)
        file.write(bytes(100))
    assert salvage(tmp_path / "data", tmp_path / "data.new", 1, marks_of(1)) == ([], True)
    with closing(RocksEngine(str(tmp_path / "data.new"))) as fresh:
        assert fresh.get(state_key(0)) is not None
        assert fresh.get(state_key(1)) is None
        assert not list(fresh.scan(*own))
