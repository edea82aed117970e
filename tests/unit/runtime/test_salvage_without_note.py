"""A salvage is interrupted between its two renames, and the next start cannot read `damage.json`."""

import shutil
from contextlib import closing

import pytest

from quoit.base.errors import DiskFault, EngineDamaged
from quoit.runtime.damaged_engine import UNFINISHED
from quoit.runtime.quarantine import Quarantine
from quoit.runtime.spares import SparedEngine
from quoit.shard.state import ShardState, encode_state, state_key
from quoit.storage.api import Recovery


def write(path, records):
    with closing(SparedEngine(str(path))) as engine:
        engine.write([([], records)])
        engine.flush()


def value_after_start(place):
    Quarantine(str(place), alone=True).repair(lambda: Recovery({}), 1)
    with closing(SparedEngine(str(place / "data"))) as engine:
        return engine.get(b"m1")


@pytest.fixture
def note(tmp_path, monkeypatch):
    """What `damage.json` had before it became unreadable."""
    state = encode_state(ShardState(applied_index=1))
    write(tmp_path / "data", {state_key(0): state, b"m1": b"kept"})
    Quarantine(str(tmp_path), alone=True).found(EngineDamaged("block 7"), 1)

    def crashing(_, old, new):
        old.rename(new)
        raise DiskFault("crash")

    with monkeypatch.context() as patch, pytest.raises(DiskFault, match="crash"):
        patch.setattr(Quarantine, "_rename", crashing)
        value_after_start(tmp_path)
    content = (tmp_path / "damage.json").read_bytes()
    (tmp_path / "damage.json").write_bytes(bytes(len(content)))
    return content


@pytest.mark.slow
@pytest.mark.parametrize("from_log", [False, True])
def test_a_complete_copy_becomes_the_data(tmp_path, note, from_log):
    if from_log:
        shutil.rmtree(tmp_path / "data.new")
        (tmp_path / "data.new").mkdir()
    assert value_after_start(tmp_path) == (None if from_log else b"kept")
    write(tmp_path / "data", {b"m1": b"later"})
    (tmp_path / "damage.json").write_bytes(note)
    assert value_after_start(tmp_path) == b"later"


@pytest.mark.parametrize(
    "change",
    [
        lambda place: write(place / "data.new", {UNFINISHED: b""}),
        lambda place: (place / "data.new" / "CURRENT").write_bytes(b"?"),
        lambda place: (place / "data.damaged-1").rename(place / "elsewhere"),
        lambda place: (place / "data").mkdir(),
    ],
    ids=["unfinished", "damaged", "data moved away", "other data"],
)
def test_a_doubtful_copy_stays_where_it_is(tmp_path, note, change):
    change(tmp_path)
    assert value_after_start(tmp_path) is None
    assert list((tmp_path / "data.new").glob("*.sst"))


@pytest.mark.slow
def test_the_copy_has_to_be_renamed_by_hand_if_the_note_was_deleted(tmp_path, note):
    """The manual states this limit."""
    (tmp_path / "damage.json").unlink()
    assert value_after_start(tmp_path) is None
    (tmp_path / "data").rename(tmp_path / "empty")
    (tmp_path / "data.new").rename(tmp_path / "data")
    assert value_after_start(tmp_path) == b"kept"
