"""`quoit repair` in a directory whose log has a gap, and whose engine has a bad block."""

import json
import os
import random
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest

from quoit.base.errors import DiskFull
from quoit.cli.main import dispatch
from quoit.cluster.command import RECORD_KEY
from quoit.data.keys import physical_key
from quoit.data.record import STRING, encode_record
from quoit.quorum.agreement import EFFECTS
from quoit.runtime.disk import RealDisk, RealFile
from quoit.runtime.own_records import read_log
from quoit.runtime.quarantine import Quarantine
from quoit.shard.state import ShardState, encode_state, state_key
from quoit.storage.engine import RocksEngine
from tests.unit.cli.test_repair_later_writes import LISTS, logged, new_lists, with_gap


@pytest.fixture
def store(tmp_path: Path) -> Path:
    """The bad block has a key that is written again behind the gap."""
    with_gap(tmp_path, (EFFECTS, new_lists(b"later", 200)))
    draw = random.Random(1)
    items = {
        physical_key(0, b"later-%d" % number): encode_record(STRING, 1, 0, draw.randbytes(5000))
        for number in range(LISTS)
    }
    items[state_key(0)] = encode_state(ShardState(slot_low=0, slot_high=16383))
    with closing(RocksEngine(str(tmp_path / "data"))) as engine:
        engine.write([([], items)])
        engine.flush()
    (table,) = tmp_path.glob("data/*.sst")
    with table.open("r+b") as file:
        file.seek(table.stat().st_size // 2)
        file.write(bytes(16))
    return tmp_path


def begin_start(store: Path) -> None:
    """Do what a start does before it opens the engine and the log."""
    log = RealDisk(str(store / "log"))
    Quarantine(str(store), alone=True, node=1).repair(partial(read_log, log), 1)


@pytest.mark.slow
def test_a_bad_block_does_not_cost_the_writes_behind_a_gap(store, capsys):
    repair = ["repair", str(store), "--accept-loss", "--json"]
    assert dispatch(repair) == 1
    refusal = json.loads("".join(capsys.readouterr()))
    begin_start(store)
    assert dispatch(repair) == 0
    assert b"later-0" in logged(store)
    assert "Start the node" in str(refusal)


@pytest.mark.slow
@pytest.mark.skipif(os.geteuid() != 0, reason="only root can use the files of another user")
def test_the_node_can_read_the_note_that_root_has_left(store):
    for path in (store, *store.rglob("*")):
        os.chown(path, 1234, 5678)
    assert dispatch(["repair", str(store), "--accept-loss"]) == 1
    assert (store / "damage.json").stat().st_uid == 1234


@pytest.mark.slow
@pytest.mark.skipif(os.geteuid() != 0, reason="only root can use the files of another user")
def test_the_node_can_replace_a_note_that_root_has_failed_to_write(store, capsys, monkeypatch):
    """The node writes each of its own notes to the same partial file first."""
    write = RealFile.pwrite

    def is_full_for_note(file, offset, data):
        if b"salvages" in data:
            raise DiskFull("the disk is full")
        write(file, offset, data)

    for path in (store, *store.rglob("*")):
        os.chown(path, 1234, 5678)
    monkeypatch.setattr(RealFile, "pwrite", is_full_for_note)
    assert dispatch(["repair", str(store), "--accept-loss"]) == 1
    assert "could not be noted" in capsys.readouterr().err
    assert [path for path in store.rglob("*") if path.stat().st_uid != 1234] == []


def test_a_failed_repair_names_the_files_that_it_has_kept(store, capsys, monkeypatch):
    """Erasure never removes them."""

    def is_full(*_, **__):
        raise DiskFull("the disk is full")

    monkeypatch.setattr("quoit.runtime.alone.open_log", is_full)
    assert dispatch(["repair", str(store), "--accept-loss"]) == 1
    (kept,) = store.glob("before-repair*")
    assert str(kept) in capsys.readouterr().err


def test_the_check_does_not_promise_a_salvage_at_the_next_start(store, capsys):
    assert dispatch(["repair", str(store), "--read-data"]) == 1
    begin_start(store)
    assert not any(store.glob("data.damaged*"))
    assert "only when it reads the damaged part" in capsys.readouterr().err


def test_the_check_does_not_advise_deleting_what_may_be_the_last_copy(store, capsys):
    assert dispatch(["repair", str(store), "--read-data"]) == 1
    advice = capsys.readouterr().err
    assert "delete it" not in advice
    assert "the original may be damaged" in advice


def test_the_check_names_the_way_out_if_a_gap_keeps_the_node_from_running(store, capsys):
    assert dispatch(["repair", str(store), "--accept-loss", "--read-data"]) == 1
    assert not (store / "damage.json").exists()
    assert "without --read-data" in capsys.readouterr().err


@pytest.mark.parametrize("deletes_note", [False, True])
def test_the_repair_says_how_to_avoid_a_salvage_of_restored_files(store, capsys, deletes_note):
    """A salvage needs room for a second copy, and erasure never removes the first one."""
    (table,) = store.glob("data/*.sst")
    away = table.rename(store / "away")
    assert dispatch(["repair", str(store), "--accept-loss"]) == 1
    away.rename(table)
    if deletes_note:
        (store / "damage.json").unlink()
    begin_start(store)
    assert any(store.glob("data.damaged*")) != deletes_note
    assert f"delete {store / 'damage.json'}" in capsys.readouterr().err


def test_a_check_says_what_to_do_about_a_damaged_cluster_record(tmp_path, capsys):
    """The spare copies need this record, so the repair reads it before the log."""
    with_gap(tmp_path)
    record = random.Random(1).randbytes(5000)
    with closing(RocksEngine(str(tmp_path / "data"))) as engine:
        engine.write([([], {RECORD_KEY: record})])
        engine.flush()
    (table,) = tmp_path.glob("data/*.sst")
    table.write_bytes(table.read_bytes().replace(record[100:116], bytes(16)))
    assert dispatch(["repair", str(tmp_path)]) == 1
    assert "start the node" in capsys.readouterr().err
    assert not (tmp_path / "damage.json").exists()
