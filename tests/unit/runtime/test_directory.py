"""Which process may use a data directory, and what happens if somebody moves things in it."""

import asyncio
import errno
import fcntl
import os
import sys

import pytest

from quoit.base.errors import BadRequest
from quoit.runtime.directory import DirectoryLock
from quoit.runtime.driver import Driver
from tests.unit.runtime.test_driver import OK, Client, options, run

_follows = pytest.mark.skipif(sys.platform != "linux", reason="needs /proc/self/fd")


def test_the_directory_stays_locked_if_somebody_removes_the_lock_file(tmp_path):
    lock = DirectoryLock(tmp_path)
    (tmp_path / "lock").unlink()
    with pytest.raises(BadRequest, match=r"another process uses .* for a new node"):
        DirectoryLock(tmp_path)
    assert not lock.is_in_place()
    lock.release()
    DirectoryLock(tmp_path).release()


def test_older_releases_lock_only_the_file_and_that_is_respected(tmp_path):
    with open(tmp_path / "lock", "w") as older:
        fcntl.flock(older, fcntl.LOCK_EX)
        with pytest.raises(BadRequest, match="another process uses"):
            DirectoryLock(tmp_path)
    DirectoryLock(tmp_path).release()


@_follows
def test_a_node_whose_directory_was_moved_writes_nothing_into_the_new_one(tmp_path):
    async def main():
        driver = Driver(options(tmp_path, engine="rocksdb"))
        await driver.start()
        assert await Client(driver).ask("SET", "a", "1") == OK
        place = tmp_path / "n1"
        place.rename(tmp_path / "moved")
        place.mkdir()
        (place / "log").mkdir()
        (place / "data").mkdir()
        # Everything that creates files:
        assert driver.directory.log.reserve()
        driver.connections.save_nodes()
        await asyncio.to_thread(driver.directory.engine.flush)
        await driver.stop(grace_s=0)
        assert [one.name for one in place.rglob("*")] in (["log", "data"], ["data", "log"])
        assert (tmp_path / "moved" / "log" / "spare.reserve").exists()

    run(main)


@_follows
def test_errors_name_the_directory_as_people_know_it(tmp_path):
    async def main():
        made = options(tmp_path)
        (tmp_path / "n1").mkdir()
        (tmp_path / "n1" / "log").write_text("a file")
        with pytest.raises(Exception, match=str(tmp_path / "n1")) as caught:
            await Driver(made).start()
        assert "/proc/self" not in str(caught.value)

    run(main)


def test_programs_may_lock_the_directory_itself(tmp_path):
    """As `flock DIR PROGRAM` does, for example to run only once."""
    place = os.open(tmp_path, os.O_RDONLY)
    fcntl.flock(place, fcntl.LOCK_EX)
    DirectoryLock(tmp_path).release()
    os.close(place)


def test_a_directory_can_be_locked_on_a_disk_without_any_room(tmp_path, monkeypatch):
    def write(*_):
        raise OSError(errno.ENOSPC, "No space left on device")

    monkeypatch.setattr(os, "pwrite", write)
    lock = DirectoryLock(tmp_path, yields=True)
    with pytest.raises(BadRequest):
        DirectoryLock(tmp_path)
    lock.release()


def test_a_full_disk_keeps_the_room_of_the_lock_file(tmp_path, monkeypatch):
    DirectoryLock(tmp_path, yields=True).release()
    sizes = []
    monkeypatch.setattr(os, "ftruncate", lambda _, size: sizes.append(size))
    DirectoryLock(tmp_path, yields=True).release()
    assert sizes == [len((tmp_path / "lock").read_bytes())]


@pytest.mark.slow
def test_a_power_cut_cannot_take_the_name_of_a_new_data_directory(tmp_path, monkeypatch):
    """A name is durable once the directory that has it was synced. Later starts need not repeat that."""
    above, synced = tmp_path / "a" / "b", set()
    parents = {path.stat().st_ino for path in tmp_path.parents}
    monkeypatch.setattr(os, "fsync", lambda descriptor: synced.add(os.fstat(descriptor).st_ino))
    run(_write_once, above)
    parents |= {path.stat().st_ino for path in (tmp_path, above.parent, above)}
    assert parents <= synced
    synced.clear()
    run(_write_once, above)
    assert not parents & synced


@pytest.mark.slow
def test_a_node_starts_below_a_directory_that_it_may_not_read(tmp_path, monkeypatch):
    real_open = os.open

    def refusing(path, *args, **more):
        if str(path) == str(tmp_path.resolve()):
            raise PermissionError(errno.EACCES, os.strerror(errno.EACCES))
        return real_open(path, *args, **more)

    with monkeypatch.context() as patch:
        patch.setattr(os, "open", refusing)
        run(_write_once, tmp_path)


async def _write_once(above):
    driver = Driver(options(above))
    await driver.start()
    try:
        assert await Client(driver).ask("SET", "a", "1") == OK
    finally:
        await driver.stop()
