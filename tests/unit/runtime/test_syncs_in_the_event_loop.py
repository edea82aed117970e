"""While the event loop waits for a hanging disk, the node answers neither clients nor health checks."""

import threading

import pytest

from quoit.runtime.driver import Driver
from tests.unit.runtime.test_driver import options, run, until


@pytest.mark.slow
@pytest.mark.xfail(strict=True, raises=AssertionError, reason="the event loop writes nodes.json")
def test_the_addresses_of_the_nodes_are_written_in_another_thread(tmp_path, monkeypatch):
    threads = []
    monkeypatch.setattr(
        "quoit.runtime.connections.write_view", lambda *_: threads.append(threading.get_ident())
    )

    async def main():
        driver = Driver(options(tmp_path))
        await driver.start()
        try:
            driver.connections.follow()
            await until(lambda: threads)
        finally:
            await driver.stop(0)

    run(main)
    assert threading.get_ident() not in threads
