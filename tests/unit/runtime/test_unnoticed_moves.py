"""The server of a `file:` store needs up to a second to notice that its directory was moved
(docs/how-to/back-up-and-restore.md)."""

import pytest

from quoit.gateways.resp.gateway import RespGateway, RespSettings
from quoit.runtime import directory_watch
from quoit.runtime.directory import DirectoryLock
from quoit.runtime.driver import Driver
from tests.known_limits import beyond
from tests.unit.runtime.test_driver import OK, Client, options, run, until


@pytest.mark.slow
@pytest.mark.parametrize("looks", [True, beyond("only a regular look shows the move", False)])
def test_a_server_stops_before_it_writes_to_a_directory_that_was_moved(
    tmp_path, monkeypatch, looks
):
    seen, is_in_place = [], DirectoryLock.is_in_place

    def look(lock):
        found = is_in_place(lock)
        seen.append(found)
        return found

    async def main():
        driver = Driver(options(tmp_path))
        await driver.start()
        try:
            await Client(driver).insist("SET", "k", "old")
            monkeypatch.setattr(DirectoryLock, "is_in_place", look)
            await driver.serve_directory(RespGateway(RespSettings()))
            await until(lambda: seen)
            (tmp_path / "n1").rename(tmp_path / "moved")
            if looks:
                await until(driver.failed.done)
            assert driver.failed.done() or await Client(driver).ask("SET", "k", "new") != OK
        finally:
            await driver.stop(grace_s=0)

    monkeypatch.setattr(directory_watch, "_WATCH_S", 0.001 if looks else 600)
    run(main)
