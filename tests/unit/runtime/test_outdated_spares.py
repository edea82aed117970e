"""A node without peers crashes, and its manifest is damaged in a part that the spare copy does not have."""

import asyncio
import os
import shutil
from contextlib import closing, contextmanager, nullcontext
from functools import partial
from pathlib import Path

import pytest

from quoit.base.errors import Corruption, DataLost, EngineDamaged
from quoit.runtime import opening
from quoit.runtime.driver import Driver
from quoit.runtime.quarantine import Quarantine
from quoit.runtime.spares import SparedEngine, read_copy
from quoit.storage.room import Room
from tests.known_limits import beyond
from tests.unit.runtime.test_damage_alone import (
    KEYS,
    fill,
    long,
    serve,
    short,
    value,
    wait_for_compaction,
)
from tests.unit.runtime.test_driver import OK, Client, run
from tests.unit.runtime.test_manifest import records
from tests.unit.runtime.test_salvage import spoil
from tests.unit.runtime.test_spares import tables, wait_until

pytestmark = pytest.mark.slow

VALUES = [value(number) for number in range(KEYS)]


@pytest.fixture
def data(tmp_path, monkeypatch):
    """An engine with one table. The log no longer has the first writes."""
    monkeypatch.setattr(opening, "open_log", partial(opening.open_log, segment_bytes=1 << 20))
    run(fill, short(tmp_path))
    with closing(SparedEngine(str(tmp_path / "n1" / "data"))) as engine:
        engine.erase()
    # A start deletes the merged tables.
    SparedEngine(str(tmp_path / "n1" / "data")).close()
    return tmp_path / "n1" / "data"


@contextmanager
def no_new_copies(data, *, keeps_tables=True):
    """Afterwards the spare copies are as they were before. Tables that came and went meanwhile are gone."""
    before = shutil.copytree(data, data.parent.parent / "before")
    yield
    shutil.rmtree(data / "spare")
    (before / "spare").rename(data / "spare")
    for name in tables(before):
        if keeps_tables:
            (before / name).replace(data / name)
        else:
            (data / name).unlink(missing_ok=True)


def merge_twice(data, **options):
    """Returns the offsets of the manifest's records that its copy lacks."""
    engine = SparedEngine(str(data))
    engine.keep()
    with no_new_copies(data, **options), closing(engine):
        engine.erase()
        between = set(engine.levels())
        engine.erase()
        assert between.isdisjoint(engine.levels())
    for name in between:
        (data / name).unlink(missing_ok=True)
    (manifest,) = data.glob("MANIFEST-*")
    copied = len(read_copy(data, manifest.name))
    return [at for at in records(manifest.read_bytes()) if at >= copied]


def zero(data, start=0, end=None):
    (manifest,) = data.glob("MANIFEST-*")
    content = bytearray(manifest.read_bytes())
    content[start:end] = bytes(len(content[start:end]))
    manifest.write_bytes(content)


def overwrite(node, *, shortens_log=False):
    async def main():
        driver = Driver(node)
        await driver.start()
        client = Client(driver)
        assert await client.ask("SET", "k0", "new") == OK
        assert await client.ask("DEL", "k1") == b":1\r\n"
        if shortens_log:
            log = driver.node.replicas[0].core.log
            written = log.last_index
            # Enough for one flush. Writing until it ends would fill whole segments if the disk is slow.
            await client.ask("SET", "filler", "x" * node.node.flush_log_bytes)
            await wait_for_compaction(log, written)
            await client.ask("DEL", "filler")
        await driver.stop()

    run(main)


def read(tmp_path):
    """Start the node. Returns the last line of the reply for each key, and the node's status."""

    async def main():
        client = Client(await serve(short(tmp_path)))
        replies = [await client.ask("GET", f"k{number}") for number in range(KEYS)]
        status = client.driver.member.status()
        await client.driver.stop()
        return [reply.decode().splitlines()[-1] for reply in replies], status

    return asyncio.run(asyncio.wait_for(main(), 120))


async def start_with_salvage(tmp_path):
    Quarantine(str(tmp_path / "n1"), alone=True).found(EngineDamaged("block 7"), 1000, alone=True)
    driver = Driver(short(tmp_path))
    await driver.start()
    await driver.stop()


def assert_start_is_refused(tmp_path, data):
    before = tables(data)
    with pytest.raises(Corruption, match="backup"):
        run(start_with_salvage, tmp_path)
    assert before <= tables(data)


def assert_right_or_lost(tmp_path, expected):
    values, status = read(tmp_path)
    for found, right in zip(values, expected, strict=True):
        assert found == right or found.startswith("-LOST")
    assert status.lost


@pytest.mark.parametrize("damage", ["manifest", "merged table"])
def test_an_older_log_and_older_copies_bring_back_no_old_values(tmp_path, data, damage):
    """They fit each other, so a salvage that went back to the copies would not notice the later writes."""
    log = data.with_name("log")
    older = shutil.copytree(log, tmp_path / "older log")
    with no_new_copies(data):
        overwrite(long(tmp_path))
        with closing(SparedEngine(str(data))) as engine:
            engine.erase()
            (merged,) = engine.levels()
    shutil.rmtree(log)
    older.rename(log)
    if damage == "manifest":
        zero(data)
        assert_start_is_refused(tmp_path, data)
    else:
        spoil(data / merged, 0)
        run(start_with_salvage, tmp_path)
        assert_right_or_lost(tmp_path, ["new", "$-1", *VALUES[2:]])


# Limits that docs/explanation/storage-and-damage.md states


def test_damage_to_the_first_record_behind_the_copy_prevents_the_start(tmp_path, data):
    zero(data, *merge_twice(data)[:2])
    assert_start_is_refused(tmp_path, data)


def test_keys_are_reported_as_lost_if_the_manifest_ends_between_two_merges(tmp_path, data):
    new = merge_twice(data)
    zero(data, new[len(new) // 2])
    assert_right_or_lost(tmp_path, VALUES)


def test_damage_to_a_new_manifest_without_a_copy_prevents_the_start(tmp_path, data):
    with no_new_copies(data):
        overwrite(long(tmp_path))
    zero(data)
    assert_start_is_refused(tmp_path, data)


@pytest.mark.parametrize("intact", ["nothing", "log", "copies", "manifest"])
def test_a_zeroed_end_of_the_manifest_loses_writes_only_with_an_older_log_and_older_copies(
    tmp_path, data, intact
):
    """All three together look like a power cut during a flush of writes that the log still has."""
    log = data.with_name("log")
    older = shutil.copytree(log, tmp_path / "older log")
    with nullcontext() if intact == "copies" else no_new_copies(data):
        overwrite(long(tmp_path))
    if intact != "log":
        shutil.rmtree(log)
        older.rename(log)
    if intact != "manifest":
        (manifest,) = data.glob("MANIFEST-*")
        # A flush writes the record of its table, and then a short one.
        zero(data, list(records(manifest.read_bytes()))[-2])
    values, status = read(tmp_path)
    assert values == (VALUES if intact == "nothing" else ["new", "$-1", *VALUES[2:]])
    assert not status.lost


def test_keys_are_reported_as_lost_if_the_disk_had_no_room_for_merged_tables(tmp_path, data):
    merge_twice(data, keeps_tables=False)
    zero(data)
    before = tables(data)
    assert_right_or_lost(tmp_path, VALUES)
    assert before <= tables(data.with_name("data.damaged-1"))


@pytest.mark.parametrize("damage", ["zeros after a failed copy", "unnoticed cut"])
@pytest.mark.parametrize("has_segments", [True, False])
def test_a_manifest_that_lacks_a_flush_serves_no_old_values(tmp_path, data, damage, has_segments):
    """The log has given up the writes of that flush, but its old segments may still have them."""
    old = {path: path.read_bytes() for path in (data / "CURRENT", *data.glob("MANIFEST-*"))}

    async def write_until_the_segments_are_gone():
        segments = list((data.parent / "log").glob("*.log"))
        driver = Driver(short(tmp_path))
        await driver.start()
        client = Client(driver)
        async with asyncio.timeout(60):
            while any(path.exists() for path in segments):
                assert await client.ask("SET", "filler", "x" * 5000) == OK
        await driver.stop()

    def start_and_read():
        if damage != "unnoticed cut":
            zero(data)
            run(start_with_salvage, tmp_path)
        return read(tmp_path)[0]

    with no_new_copies(data):
        overwrite(short(tmp_path), shortens_log=True)
        if not has_segments:
            run(write_until_the_segments_are_gone)
    next(data.glob("MANIFEST-*")).unlink()
    for path, content in old.items():
        path.write_bytes(content)
    if has_segments:
        assert start_and_read() == ["new", "$-1", *VALUES[2:]]
    else:
        with pytest.raises(DataLost, match="missing"):
            start_and_read()


def test_a_running_engine_keeps_the_copy_of_a_manifest_that_was_deleted(tmp_path, data):
    with closing(SparedEngine(str(data))) as engine:
        engine.keep()
        next(data.glob("MANIFEST-*")).unlink()
        engine.keep()
        crashed = shutil.copytree(data, tmp_path / "crashed")
    shutil.rmtree(data)
    crashed.rename(data)
    run(start_with_salvage, tmp_path)
    assert read(tmp_path)[0] == VALUES


def delete_manifest(data):
    (data / (data / "CURRENT").read_text().strip()).unlink()


def replace_folder(data):
    """A copy takes the place of each file, as when somebody moves the folder to another disk and back."""
    shutil.copytree(data.rename(data.parent.parent / "moved"), data)


@pytest.mark.parametrize("take", [delete_manifest, replace_folder])
@pytest.mark.parametrize(
    "has_looked", [True, beyond("a node follows a manifest from its first copy on", False)]
)
def test_a_crash_loses_nothing_long_after_the_manifest_was_taken(tmp_path, data, take, has_looked):
    """RocksDB goes on writing to the file that it has open, and deletes the tables that it merges."""
    with closing(SparedEngine(str(data))) as engine:
        old = set(engine.levels())
        if has_looked:
            engine.keep()
        take(data)
        engine.erase()
        engine.keep()
        new = set(engine.levels())
        assert old.isdisjoint(new)
        wait_until(lambda: tables(data) == new)
        crashed = shutil.copytree(data, tmp_path / "crashed")
    shutil.rmtree(data)
    crashed.rename(data)
    assert read(tmp_path)[0] == VALUES


@pytest.mark.parametrize("take", [delete_manifest, replace_folder])
@pytest.mark.parametrize("end", ["clean", "crash"])
def test_a_stop_loses_nothing_after_the_manifest_was_taken(tmp_path, data, monkeypatch, take, end):
    """A stop deletes the tables that were merged since the last copy. RocksDB writes a new manifest only
    after that."""
    engine = SparedEngine(str(data))
    engine.keep()
    take(data)
    engine.erase()
    new, unpin, left = set(engine.levels()), Room.close, tmp_path / "left"

    def unpin_and_wait(room):
        unpin(room)
        wait_until(lambda: tables(data) == new)
        if end == "crash":
            shutil.copytree(data, left)

    with monkeypatch.context() as patch:
        patch.setattr(Room, "close", unpin_and_wait)
        engine.close()
    if end == "crash":
        shutil.rmtree(data)
        left.rename(data)
    assert read(tmp_path)[0] == VALUES


def test_a_closed_engine_keeps_no_manifest_open(tmp_path):
    engine = SparedEngine(str(tmp_path))
    engine.keep()
    engine.close()
    engine.keep()
    targets = [os.path.realpath(one) for one in Path("/proc/self/fd").iterdir()]
    assert not [one for one in targets if one.startswith(f"{tmp_path}/")]
