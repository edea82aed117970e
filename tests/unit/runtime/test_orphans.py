"""A salvage leaves out the pages of lost keys, and no others."""

import random
from contextlib import closing
from pathlib import Path

import msgspec
import pytest

from quoit.data.effects import Effects
from quoit.data.keys import generation_prefix, physical_key
from quoit.data.record import LIST, PAGED, encode_record
from quoit.quorum.agreement import EFFECTS, Entry, HardState
from quoit.runtime.lost import marks_of
from quoit.runtime.orphans import drop_orphans
from quoit.runtime.salvage import salvage
from quoit.runtime.spares import SparedEngine
from quoit.shard.intents import Intent, intent_key
from quoit.shard.state import ShardState, encode_state, state_key
from quoit.storage.api import Recovery, ShardRecovery
from quoit.storage.engine import RocksEngine
from quoit.storage.memory import MemoryEngine
from tests.unit.runtime.test_salvage import spoil

Items = dict[bytes, bytes | None]
encode = msgspec.msgpack.encode


def head(generation: int) -> bytes:
    payload = generation.to_bytes(8, "big") + random.Random(generation).randbytes(200)
    return encode_record(LIST | PAGED, 1, 0, payload)


def page(key: bytes, generation: int) -> bytes:
    return generation_prefix(key, generation) + bytes(5)


def log(*batches: bytes, compacted: int = 0, damaged: bool = False) -> Recovery:
    entries = [Entry(at, 1, EFFECTS, data) for at, data in enumerate(batches, compacted + 1)]
    return Recovery({0: ShardRecovery(0, HardState(), (compacted, 1), entries)}, damaged)


def batch(items: Items, transactions: Items) -> bytes:
    return encode(Effects(1, 1, {}, [], items, False, transactions))


KEY = physical_key(0, b"list")
RECORD: Items = {KEY: head(7)}
INTENT: Items = {intent_key(0, (1, 1, 1)): encode(Intent([], [], RECORD))}
STATE: Items = {state_key(0): encode_state(ShardState(applied_index=1, slot_high=16383))}


@pytest.mark.slow
@pytest.mark.parametrize("databases", [[0], [1], range(16)])
def test_exactly_the_keys_that_are_left_keep_their_pages(
    tmp_path: Path, databases: list[int]
) -> None:
    keys = {physical_key(databases[n % len(databases)], b"%d" % n): n for n in range(1, 200)}
    with closing(SparedEngine(str(tmp_path / "data"))) as engine:
        for key, generation in keys.items():
            engine.write([([], {**STATE, key: head(generation), page(key, generation): b"1"})])
        engine.flush()
    spoil(next((tmp_path / "data").glob("*.sst")), 3)
    salvage(tmp_path / "data", tmp_path / "new", 1, marks_of(1), recovery=log(compacted=1))
    with closing(RocksEngine(str(tmp_path / "new"))) as copy:
        pages = {page(key, keys[key]): b"1" for key, _ in copy.scan(b"m", b"n")}
        assert 100 < len(pages) < len(keys)
        assert dict(copy.scan(b"s", b"t")) == pages


@pytest.mark.parametrize(
    ("stored", "recovery", "stays"),
    [
        pytest.param({}, log(batch(RECORD, {})), False, id="written by an applied entry"),
        pytest.param({}, log(b"", batch(RECORD, {})), True, id="written by a later entry"),
        pytest.param({}, log(b"", batch({}, INTENT)), True, id="prepared by a later entry"),
        pytest.param(INTENT, log(b""), True, id="prepared"),
        pytest.param({}, log(b"", b""), True, id="a later entry is not loaded"),
        pytest.param({}, log(b"", damaged=True), True, id="damaged log"),
        pytest.param({}, log(), True, id="old log"),
        pytest.param({}, Recovery({}), True, id="no log"),
    ],
)
def test_pages_stay_if_their_record_may_come_back(
    stored: Items, recovery: Recovery, stays: bool
) -> None:
    engine = MemoryEngine()
    library, elsewhere = page(KEY, 0), page(physical_key(0, b"other"), 8)
    engine.write([([], {**stored, **dict.fromkeys([page(KEY, 7), library, elsewhere], b"1")})])
    drop_orphans(engine, [(KEY, KEY + b"\0")], {0: 1}, recovery)
    assert bool(engine.get(page(KEY, 7))) == stays
    assert engine.get(library) and engine.get(elsewhere)
