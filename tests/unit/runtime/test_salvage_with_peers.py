"""The salvage of an engine with shards that have other voters, or had some at the last flush."""

import random
from contextlib import closing
from pathlib import Path

import pytest
from structlog.testing import CapturingLogger

from quoit.base.errors import EngineDamaged
from quoit.data.keys import physical_key
from quoit.data.record import STRING, encode_record
from quoit.quorum.agreement import CONFIG, Entry, HardState
from quoit.quorum.members import Members, encode_members
from quoit.runtime.lost import marks_of, open_engine
from quoit.runtime.quarantine import Quarantine
from quoit.runtime.salvage import salvage
from quoit.runtime.spares import SparedEngine
from quoit.shard.intents import transactions_range
from quoit.shard.receipts import receipts_range
from quoit.shard.state import ShardState, encode_state, state_key
from quoit.storage.api import Recovery, ShardRecovery
from quoit.storage.engine import RocksEngine


def store_and_spoil(path: Path, keys: list[bytes], states: dict[int, ShardState]) -> None:
    """Write an engine with one table, and damage a block in the middle of these keys."""
    rng = random.Random(1)
    items: dict[bytes, bytes | None] = {
        key: encode_record(STRING, 1, 0, rng.randbytes(100)) for key in keys
    }
    items |= {state_key(shard): encode_state(state) for shard, state in states.items()}
    with closing(SparedEngine(str(path / "data"))) as engine:
        engine.write([([], items)])
        engine.flush()
    (table,) = (path / "data").glob("*.sst")
    with open(table, "r+b") as file:
        file.seek(20_000)
        file.write(bytes(100))


@pytest.mark.parametrize("own", [receipts_range(1), transactions_range(1)])
def test_a_replica_that_has_lost_receipts_or_intents_is_rebuilt_by_its_peers(
    tmp_path: Path, own: tuple[bytes, bytes]
) -> None:
    sole = ShardState(members=Members((1,)), slot_high=99)
    shared = ShardState(members=Members((1, 2, 3)), slot_low=100, slot_high=16383)
    store_and_spoil(tmp_path, [own[0] + b"%04d" % n for n in range(500)], {0: sole, 1: shared})
    assert salvage(tmp_path / "data", tmp_path / "data.new", 1, marks_of(1)) == ([], True)
    with closing(RocksEngine(str(tmp_path / "data.new"))) as fresh:
        assert fresh.get(state_key(0)) is not None
        assert fresh.get(state_key(1)) is None
        assert not list(fresh.scan(*own))


@pytest.mark.parametrize("prefix", [receipts_range(0)[0], transactions_range(0)[0], b"m"])
def test_the_only_voter_says_that_it_may_have_lost_receipts_or_intents(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, prefix: bytes
) -> None:
    """No read reports them as lost."""
    sole = ShardState(members=Members((1,)), slot_high=16383)
    store_and_spoil(tmp_path, [prefix + b"%04d" % n for n in range(500)], {0: sole})
    logger = CapturingLogger()
    monkeypatch.setattr("quoit.runtime.own_records.logger", logger)
    salvage(tmp_path / "data", tmp_path / "data.new", 1, marks_of(1))
    said = [call.kwargs["shards"] for call in logger.calls if call.args == ("outcomes_lost",)]
    assert said == ([] if prefix == b"m" else [[0]])


@pytest.mark.slow
@pytest.mark.parametrize("alone", [True, None])
@pytest.mark.parametrize("flushed", [(1, 2), (2,)])
def test_a_shard_whose_other_voters_have_left_since_the_last_flush_keeps_its_readable_keys(
    tmp_path: Path, flushed: tuple[int, ...], alone: bool | None
) -> None:
    """A running node knows that it is `alone`, but one that finds the damage at its start does not."""
    keys = [physical_key(0, b"k%d" % number) for number in range(500)]
    state = ShardState(applied_index=5, members=Members(flushed), slot_high=16383)
    store_and_spoil(tmp_path, keys, {0: state})
    change = Entry(6, 1, CONFIG, encode_members(Members((1,))))
    log = Recovery({0: ShardRecovery(0, HardState(1, 1), (5, 1), [change])})
    Quarantine(str(tmp_path), alone=False, node=1).found(EngineDamaged("block 7"), 1000, alone)
    quarantine = Quarantine(str(tmp_path), alone=False, node=1)
    quarantine.repair(lambda: log, 1)
    engine, _, lost = open_engine(str(tmp_path / "data"), 0, 1 << 20)
    with closing(engine):
        assert 400 < len(list(engine.scan(b"m", b"n"))) < 500
    assert lost
    assert not quarantine.rebuilding
