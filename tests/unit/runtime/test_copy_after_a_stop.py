"""docs/how-to/run-a-cluster.md says that any tool can copy a directory that nobody uses."""

import shutil

from quoit.gateways.resp.gateway import RespGateway, RespSettings
from quoit.runtime.directory import DirectoryLock, connected_socket, listening_socket
from quoit.runtime.driver import Driver
from tests.unit.runtime.test_driver import options, run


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
