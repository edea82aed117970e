"""A repair that accepts a loss writes a table of its own, with the state records of a new history."""

import random
import resource
from contextlib import closing
from pathlib import Path

import pytest
from msgspec.structs import replace

from quoit.base.errors import EngineDamaged
from quoit.base.slots import META_SHARD
from quoit.cli.main import dispatch
from quoit.data.keys import physical_key
from quoit.data.record import STRING, encode_record
from quoit.node.inventory import stored_states
from quoit.quorum.agreement import EFFECTS
from quoit.runtime.own_records import keep_new_history
from quoit.runtime.quarantine import Quarantine
from quoit.runtime.spares import SparedEngine
from quoit.shard.state import ShardState, encode_state, state_key
from quoit.storage.memory import MemoryEngine
from tests.unit.cli.test_repair_damaged_data import begin_start
from tests.unit.cli.test_repair_later_writes import new_lists, with_gap, without_pages
from tests.unit.cli.test_repair_partial_flush import store

OLD = ShardState(slot_low=0, slot_high=16383, moment=9, origin=5)


def add_bad_table(directory: Path, state: ShardState) -> None:
    """Flush this state record with some keys, and damage a block in the middle of these."""
    noise = random.Random(1).randbytes
    items = {
        physical_key(3, b"%d" % number): encode_record(STRING, 1, 0, noise(5000))
        for number in range(9)
    }
    with closing(SparedEngine(str(directory / "data"))) as engine:
        engine.write([([], items | {state_key(0): encode_state(state)})])
        engine.flush()
    table = max(directory.glob("data/*.sst"))
    with table.open("r+b") as file:
        file.seek(table.stat().st_size // 2)
        file.write(bytes(16))


@pytest.mark.slow
def test_the_repair_names_the_loss_although_a_compaction_meets_a_bad_block(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """The log is mended by then, so no later run could name the values that are in doubt."""
    flush = SparedEngine.flush

    def flush_and_compact(engine: SparedEngine) -> None:
        flush(engine)
        engine._rocks.db.compact_range(None, None)  # RocksDB does this after every fourth flush.

    with_gap(tmp_path, (EFFECTS, without_pages(new_lists(b"lost", 100))))
    add_bad_table(tmp_path, OLD)
    monkeypatch.setattr(SparedEngine, "flush", flush_and_compact)
    code = dispatch(["repair", str(tmp_path), "--accept-loss"])
    out, err = capsys.readouterr()
    assert "somebody accepted that" in out
    assert "'lost-0'" in out
    assert code == 0
    assert "the data are damaged" in err
    assert (tmp_path / "damage.json").exists()


@pytest.mark.slow
def test_the_repair_names_the_loss_although_a_compaction_cannot_write(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """A limit on the size of files stands for a disk that fails."""
    flush, limits = SparedEngine.flush, resource.getrlimit(resource.RLIMIT_FSIZE)

    def flush_and_compact(engine: SparedEngine) -> None:
        flush(engine)
        resource.setrlimit(resource.RLIMIT_FSIZE, (500_000, limits[1]))
        try:
            engine._rocks.db.compact_range(None, None)
        finally:
            resource.setrlimit(resource.RLIMIT_FSIZE, limits)

    with_gap(tmp_path, (EFFECTS, without_pages(new_lists(b"lost", 100))))
    large = encode_record(STRING, 1, 0, random.Random(1).randbytes(1_000_000))
    store(tmp_path, {state_key(0): encode_state(OLD), physical_key(3, b"large"): large})
    monkeypatch.setattr(SparedEngine, "flush", flush_and_compact)
    code = dispatch(["repair", str(tmp_path), "--accept-loss"])
    out, err = capsys.readouterr()
    assert "File too large" in err
    assert "somebody accepted that" in out
    assert "'lost-0'" in out
    assert code == 0
    assert not (tmp_path / "damage.json").exists()


def stored_state(directory: Path) -> ShardState:
    with closing(SparedEngine(str(directory / "data"))) as engine:
        return stored_states(engine)[0]


@pytest.mark.slow
@pytest.mark.parametrize("is_written", [False, True])
def test_a_salvage_that_leaves_out_the_table_of_a_repair_keeps_the_new_history(
    tmp_path: Path, is_written: bool
) -> None:
    """With the old origin, a consumer would get neither GONE nor the changes that the repair has kept."""
    with_gap(tmp_path)
    before = replace(OLD, applied_index=1, applied_term=1)
    record = encode_state(ShardState())
    store(tmp_path, {state_key(0): encode_state(before), state_key(META_SHARD): record})
    assert dispatch(["repair", str(tmp_path), "--accept-loss"]) == 0
    repaired = stored_state(tmp_path)
    first = repaired.moment + 1
    add_bad_table(
        tmp_path, replace(repaired, moment=first, origin=first) if is_written else repaired
    )
    Quarantine(str(tmp_path), alone=True).ask_for_salvage(EngineDamaged("a bad block"))
    begin_start(tmp_path)
    assert not (tmp_path / "data.damaged-1" / "lost.json").exists()
    # The replay of the first write sets the origin again, if the state's moment is before that write.
    assert stored_state(tmp_path) == (replace(before, origin=0) if is_written else repaired)


@pytest.mark.parametrize(
    "copy",
    [ShardState(), replace(OLD, moment=20), replace(OLD, moment=3, origin=2), None],
    ids=["before the first write", "same history", "before an earlier repair", "missing"],
)
def test_only_a_later_history_ends_that_of_older_tables(copy: ShardState | None) -> None:
    """The spare copy can be outdated."""
    engine = MemoryEngine()
    engine.write([([], {state_key(0): encode_state(OLD)})])
    keep_new_history(engine, {state_key(0): encode_state(copy)} if copy else {})
    assert stored_states(engine) == {0: OLD}
