"""The spare copies of the engine's files."""

import random
import shutil
import time
from contextlib import closing

import pytest

from quoit.base.errors import DiskFault, EngineDamaged
from quoit.runtime import spares
from quoit.runtime.disk import RealDisk
from quoit.runtime.lost import marks_of
from quoit.runtime.manifest import check_manifest
from quoit.runtime.salvage import salvage
from quoit.runtime.spares import SparedEngine, has_copy, read_copy, read_own
from quoit.shard.state import state_key
from tests.known_limits import beyond, limit


def tables(folder):
    return {path.name for path in folder.glob("*.sst")}


def fail(*_):
    raise DiskFault("Input/output error")


@pytest.mark.parametrize("deleted_by_hand", [False, True])
def test_an_old_copy_is_removed_although_that_has_failed_before(
    tmp_path, monkeypatch, deleted_by_hand
):
    """Its index has names of keys, which erasure must not leave behind."""
    old = tmp_path / "spare" / "999999.sst"
    old.parent.mkdir()
    old.touch()
    with closing(SparedEngine(str(tmp_path))) as engine:
        engine.write([([], {b"mkey": b"value"})])
        with monkeypatch.context() as patch:
            patch.setattr(RealDisk, "remove", fail)
            engine.flush()
            engine.keep()
            assert tables(old.parent) == tables(tmp_path) | {old.name}
        if deleted_by_hand:
            old.unlink()
        engine.keep()
        assert tables(old.parent) == tables(tmp_path)


def test_a_copy_that_does_not_fit_keeps_no_other_file_from_getting_its_own(tmp_path, monkeypatch):
    """The files are copied in any order, so the test has several tables and several starts."""
    monkeypatch.setattr(RealDisk, "free_bytes", lambda self: spares._ROOM_BYTES + 10_000)
    rng = random.Random(1)
    for start in range(8):
        with closing(SparedEngine(str(tmp_path))) as engine:
            keys = (b"m%d" % start + rng.randbytes(8) for _ in range(10_000))
            engine.write([([], dict.fromkeys(keys, b""))])
            engine.flush()
            (manifest,) = tmp_path.glob("MANIFEST-*")
            assert not tables(tmp_path / "spare")
            assert has_copy(tmp_path, manifest.name)


def test_own_records_that_do_not_fit_keep_no_file_from_getting_its_copy(tmp_path, monkeypatch):
    """An outdated copy of the manifest names tables that are gone after their next merge."""
    records = {state_key(0): bytes(20_000)}
    with closing(SparedEngine(str(tmp_path))) as engine:
        engine.write([([], records)])
        with monkeypatch.context() as patch:
            patch.setattr(RealDisk, "free_bytes", lambda self: spares._ROOM_BYTES + 10_000)
            engine.flush()
        (manifest,) = tmp_path.glob("MANIFEST-*")
        assert not read_own(tmp_path)
        assert read_copy(tmp_path, manifest.name) == manifest.read_bytes()
        assert tables(tmp_path / "spare") == tables(tmp_path)
        engine.keep()
        assert read_own(tmp_path) == records


def test_copies_that_somebody_has_deleted_are_made_again(tmp_path):
    with closing(SparedEngine(str(tmp_path))) as engine:
        engine.write([([], {b"mkey": b"value"})])
        engine.flush()
        names = [*tables(tmp_path), *(path.name for path in tmp_path.glob("MANIFEST-*"))]
        for name in names:
            (tmp_path / "spare" / name).unlink()
        engine.keep()
        assert all(read_copy(tmp_path, name) for name in names)


@pytest.mark.parametrize("is_there", [False, beyond("a start does not read the copies", True)])
def test_a_useless_copy_of_a_table_is_made_again_after_a_start(tmp_path, is_there):
    with closing(SparedEngine(str(tmp_path))) as engine:
        engine.write([([], {b"mkey": b"value"})])
        engine.flush()
        (name,) = tables(tmp_path)
    (tmp_path / "spare" / name).unlink()
    if is_there:
        (tmp_path / "spare" / name).touch()
    with closing(SparedEngine(str(tmp_path))) as engine:
        engine.keep()
        assert has_copy(tmp_path, name)


@pytest.mark.parametrize("with_folder", [False, True])
def test_the_own_records_are_copied_again_as_they_were_at_the_last_flush(tmp_path, with_folder):
    with closing(SparedEngine(str(tmp_path))) as engine:
        engine.write([([], {state_key(0): b"flushed"})])
        engine.flush()
        engine.write([([], {state_key(0): b"newer"})])
        (tmp_path / "spare" / "own").unlink()
        if with_folder:
            shutil.rmtree(tmp_path / "spare")
            engine.keep()
        engine.keep()
        assert read_own(tmp_path) == {state_key(0): b"flushed"}
        assert tables(tmp_path / "spare") == tables(tmp_path)


def test_no_folder_of_copies_appears_while_the_whole_store_is_being_deleted(tmp_path):
    """Otherwise the deletion fails with "Directory not empty"."""
    with closing(SparedEngine(str(tmp_path))) as engine:
        engine.keep()
        shutil.rmtree(tmp_path / "spare")
        left = set(tmp_path.iterdir())
        engine.keep()
        assert set(tmp_path.iterdir()) == left


def test_a_flush_leaves_copies_although_their_folder_was_deleted(tmp_path):
    """The node shortens its log next, or ends."""
    with closing(SparedEngine(str(tmp_path))) as engine:
        shutil.rmtree(tmp_path / "spare")
        engine.write([([], {state_key(0): b"flushed"})])
        engine.flush()
        assert read_own(tmp_path) == {state_key(0): b"flushed"}
        assert tables(tmp_path / "spare") == tables(tmp_path)


@limit("deleted copies are made again at once while their folder exists", raises=OSError)
def test_no_copy_appears_while_its_folder_is_being_deleted(tmp_path):
    with closing(SparedEngine(str(tmp_path))) as engine:
        engine.keep()
        for copy in (tmp_path / "spare").iterdir():
            copy.unlink()
        engine.keep()
        (tmp_path / "spare").rmdir()


def wait_until(is_done):
    """RocksDB deletes tables in another thread."""
    end = time.monotonic() + 30
    while not is_done():
        assert time.monotonic() < end
        time.sleep(0.005)


def merge(engine):
    """Flushes two tables, merges them, and returns their names."""
    for items in ({b"ma": b"old", b"mb": b"deleted", b"mc": b"kept"}, {b"ma": b"new", b"mb": None}):
        engine.write([([], items)])
        engine.flush()
    old = set(engine.levels())
    engine.erase()
    assert len(old) == 2
    assert old.isdisjoint(engine.levels())
    return old


@pytest.mark.parametrize("damage", ["all", "end"])
def test_a_bad_manifest_costs_nothing_after_a_crash_that_follows_a_compaction(tmp_path, damage):
    data, crashed = tmp_path / "data", tmp_path / "crashed"
    with closing(SparedEngine(str(data))) as engine:
        merge(engine)
        shutil.copytree(data, crashed)
    (manifest,) = crashed.glob("MANIFEST-*")
    intact = b"" if damage == "all" else read_copy(crashed, manifest.name)
    manifest.write_bytes(intact.ljust(manifest.stat().st_size, b"\0"))
    gaps, _ = salvage(crashed, tmp_path / "new", 1, marks_of(1))
    assert not gaps
    with closing(SparedEngine(str(tmp_path / "new"))) as engine:
        assert dict(engine.scan(b"m", b"n")) == {b"ma": b"new", b"mc": b"kept"}


def test_a_cut_manifest_is_found_while_deleted_tables_still_have_copies(tmp_path):
    with closing(SparedEngine(str(tmp_path / "data"))) as engine:
        old = merge(engine)
        (manifest,) = (tmp_path / "data").glob("MANIFEST-*")
        before = manifest.read_bytes()
        engine.write([([], {b"ma": b"newest"})])
        engine.flush()
        wait_until(lambda: tables(manifest.parent) == set(engine.levels()))
        crashed = shutil.copytree(manifest.parent, tmp_path / "crashed")
    assert old < tables(crashed / "spare")
    (crashed / manifest.name).write_bytes(before)
    with pytest.raises(EngineDamaged, match=f"at byte {len(before)}"):
        check_manifest(crashed)


@pytest.mark.parametrize("then", ["copy", "failed copy", "full disk", "close"])
def test_merged_tables_do_not_stay(tmp_path, monkeypatch, then):
    free = 1 << 40
    with closing(SparedEngine(str(tmp_path), lambda: free)) as engine:
        old = merge(engine)
        assert old < tables(tmp_path)
        if then == "failed copy":
            monkeypatch.setattr(RealDisk, "rename", fail)
        if then == "full disk":
            free = 100_000_000
            assert not engine.wants_compaction
        elif then == "close":
            engine.close()
            SparedEngine(str(tmp_path)).close()
        else:
            engine.keep()
        wait_until(lambda: old.isdisjoint(tables(tmp_path)))
