"""Limits that docs/explanation/storage-and-damage.md states under "The wrong directory"."""

import shutil
from contextlib import closing
from types import SimpleNamespace

import pytest

from quoit.base.errors import DataLost
from quoit.runtime import directory_watch
from quoit.runtime.directory import DirectoryLock, listening_socket
from quoit.runtime.directory_watch import DirectoryWatch
from quoit.runtime.disk import RealDisk
from quoit.storage.log import Log
from quoit.storage.log_format import segment_name
from tests.known_limits import beyond
from tests.unit.cli.test_limits_of_repairs import ONE, ask
from tests.unit.runtime.test_deleted_segment import replace, shorten
from tests.unit.runtime.test_driver import OK
from tests.unit.runtime.test_foreign_files import create, files, set_aside
from tests.unit.runtime.test_quarantine import fill, opened
from tests.unit.storage.helpers import entries, update, write

OWN_NAME = "the node takes the file for its own"


@pytest.mark.parametrize("name", ["notes", beyond(OWN_NAME, "lock"), beyond(OWN_NAME, "sock")])
def test_a_new_node_leaves_a_file_of_another_program_alone(tmp_path, name):
    path = tmp_path / name
    path.write_text("mine")
    lock = DirectoryLock(tmp_path)
    listening_socket(tmp_path).close()
    lock.release()
    assert path.is_file() and path.read_text() == "mine"


@pytest.mark.parametrize(
    "name", ["x.csv", beyond(OWN_NAME, "000007.sst"), beyond(OWN_NAME, "older/x.csv")]
)
def test_a_rebuild_keeps_a_file_that_came_after_the_first_start(tmp_path, name):
    fill(tmp_path)
    create(tmp_path / "data", [name])
    set_aside(tmp_path)
    opened(tmp_path).release()
    assert f"data.before-quoit-1/{name}" in files(tmp_path)


@pytest.fixture
def log(tmp_path):
    """A log whose segment 2 follows an earlier one."""
    disk = RealDisk(str(tmp_path / "log"))
    with closing(Log.open(disk, 1 << 16)[0]) as first:
        write(first, update(0, entries(1, 2), hard=(1, 1)))
    with closing(Log.open(disk, 1 << 16)[0]) as second:
        write(second, update(0, entries(2, 3)))
        yield second


@pytest.fixture
def watch(tmp_path, log):
    """A watch that has not looked at the log yet."""
    lock = DirectoryLock(tmp_path)
    yield DirectoryWatch(lock, SimpleNamespace(log=log), {}, None, None, None)
    lock.release()


@pytest.fixture(autouse=True)
def no_pause(monkeypatch):
    monkeypatch.setattr(directory_watch, "_DELETING_S", 0)


@pytest.mark.parametrize("take", [replace, shorten])
@pytest.mark.parametrize(
    "has_looked", [True, beyond("a node compares a segment with its first look", False)]
)
def test_a_node_notices_that_its_segment_was_changed(tmp_path, watch, has_looked, take):
    if has_looked:
        assert not watch.has_lost_log()
    take(tmp_path / "log" / segment_name(2))
    assert watch.has_lost_log()


@pytest.mark.parametrize("segment", [2, beyond("a node watches only its present segment", 1)])
def test_a_node_notices_that_a_segment_with_entries_was_deleted(tmp_path, watch, segment):
    (tmp_path / "log" / segment_name(segment)).unlink()
    assert watch.has_lost_log()


@pytest.mark.slow
@pytest.mark.parametrize(
    "is_taken", [False, beyond("only the segment had the write", True, raises=DataLost)]
)
def test_a_crash_before_the_node_misses_its_segment_loses_no_write(tmp_path, is_taken):
    home = tmp_path / "n1"
    assert ask(home, "SET", "a", "0") == OK
    flushed = shutil.copytree(home / "data", tmp_path / "flushed")
    assert ask(home, "SET", "a", "1") == OK
    # A crash would have prevented the flush at the stop.
    shutil.rmtree(home / "data")
    flushed.rename(home / "data")
    if is_taken:
        max(home.glob("log/[0-9]*.log")).unlink()
    assert ask(home, "GET", "a") == ONE
