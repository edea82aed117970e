"""docs/how-to/run-a-cluster.md says that any tool can copy a directory that nobody uses."""

import contextlib
import shutil

import pytest

from quoit.base.errors import DiskFault
from quoit.gateways.resp.gateway import RespGateway, RespSettings
from quoit.runtime.directory import DirectoryLock, connected_socket, listening_socket
from quoit.runtime.driver import Driver
from tests.unit.runtime.test_driver import OK, Client, options, run


async def serving(place):
    driver = Driver(options(place))
    await driver.start()
    await driver.serve_directory(RespGateway(RespSettings()))
    return driver


def test_a_stopped_node_leaves_no_socket_on_which_a_copy_fails(tmp_path):
    async def main():
        await (await serving(tmp_path)).stop()

    run(main)
    shutil.copytree(tmp_path / "n1", tmp_path / "copy")


def test_a_node_whose_directory_was_moved_leaves_the_socket_of_its_successor(tmp_path):
    home = tmp_path / "n1"

    async def main():
        driver = await serving(tmp_path)
        home.rename(tmp_path / "moved")
        lock = DirectoryLock(home)
        with listening_socket(home):
            await driver.stop()
            connected_socket(home).close()
        lock.release()

    run(main)
    assert not (tmp_path / "moved" / "sock").exists()


def move_files(source, target):
    """Leaves the small files, which another thread of the node may be replacing."""
    target.mkdir(exist_ok=True)
    for name in ("lock", "log", "data"):
        with contextlib.suppress(FileNotFoundError):
            (source / name).rename(target / name)


def contents(directory):
    return {path: path.read_bytes() for path in directory.rglob("*") if path.is_file()}


@pytest.mark.slow
@pytest.mark.parametrize("has_lock", [True, False])
def test_a_node_that_stops_leaves_the_store_that_has_replaced_its_files(tmp_path, has_lock):
    """A node looks at its directory only once a second, and its tables have the same names as the others."""
    home = tmp_path / "old" / "n1"

    async def writing(name):
        driver = Driver(options(tmp_path / name, engine="rocks"))
        await driver.start()
        assert await Client(driver).ask("SET", "key", name) == OK
        return driver

    async def main():
        await (await writing("new")).stop()
        driver = await writing("old")
        close, before = driver._close, {}

        def swap_and_close():
            driver._close = close
            move_files(home, tmp_path / "aside")
            move_files(tmp_path / "new" / "n1", home)
            if not has_lock:
                (home / "lock").unlink()
            before.update(contents(home / "data"))
            close()

        driver._close = swap_and_close
        with listening_socket(home):
            with pytest.raises(DiskFault, match="were replaced"):
                await driver.stop()
            connected_socket(home).close()
        assert contents(home / "data") == before
        # A process would end here. This one has to close its files.
        move_files(home, tmp_path / "new" / "n1")
        move_files(tmp_path / "aside", home)
        await driver.stop()

    run(main)


def test_a_node_that_stops_adds_nothing_to_the_chronicle_of_another_store(tmp_path):
    home = tmp_path / "n1"

    async def main():
        driver = Driver(options(tmp_path))
        await driver.start()
        chronicler = driver.chronicler
        chronicler.start(driver.directory.lock.place)

        def swap():
            (home / "lock").rename(tmp_path / "lock")
            (home / "lock").touch()
            shutil.rmtree(home / "chronicle", ignore_errors=True)

        chronicler._aside(swap)  # In that thread, it cannot meet a write.
        await chronicler.stop()
        await chronicler._ended.wait()
        (tmp_path / "lock").replace(home / "lock")
        await driver.stop()

    run(main)
    assert not (home / "chronicle").exists()


def test_an_archive_that_is_unpacked_into_the_old_folders_is_another_store(tmp_path):
    lock = DirectoryLock(tmp_path)
    (tmp_path / "lock").unlink()
    assert not lock.has_other_files()
    (tmp_path / "lock").touch()
    assert lock.has_other_files()
    lock.release()
