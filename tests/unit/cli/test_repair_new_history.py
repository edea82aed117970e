"""A repair that accepts a loss writes a table of its own, with the state records of a new history."""

import random
from contextlib import closing
from pathlib import Path

import pytest

from quoit.cli.main import dispatch
from quoit.data.keys import physical_key
from quoit.data.record import STRING, encode_record
from quoit.quorum.agreement import EFFECTS
from quoit.runtime.spares import SparedEngine
from quoit.shard.state import ShardState, encode_state, state_key
from tests.unit.cli.test_repair_later_writes import new_lists, with_gap, without_pages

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
