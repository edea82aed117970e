"""Jobs that clean up `*.log`, such as logrotate, may take the segment to which a node writes."""

import asyncio
import contextlib
import shutil

import pytest

from quoit.gateways.resp.gateway import RespGateway, RespSettings
from quoit.runtime import directory_watch
from quoit.runtime.driver import Driver
from quoit.runtime.spares import read_own
from quoit.shard.state import decode_state, state_key
from tests.unit.runtime.test_driver import OK, Client, options, run, until


def rotate(segment):
    segment.rename(f"{segment}.1")
    segment.touch()


@pytest.mark.slow
@pytest.mark.parametrize("take", [lambda segment: segment.unlink(), rotate])
def test_a_crash_loses_nothing_after_the_present_segment_was_taken(tmp_path, monkeypatch, take):
    monkeypatch.setattr(directory_watch, "_WATCH_S", 0.01)
    home, crashed = tmp_path / "n1", tmp_path / "crashed"

    def is_flushed():
        return decode_state(read_own(home / "data").get(state_key(0))).applied_index > 0

    async def main():
        driver = Driver(options(tmp_path, engine="rocks"))
        await driver.start()
        client = Client(driver)
        assert await client.ask("SET", "before", "1") == OK
        take(max(home.glob("log/*.log")))
        await driver.serve_directory(RespGateway(RespSettings()))
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(until(is_flushed), 20)
        assert await client.ask("SET", "after", "2") == OK
        shutil.copytree(home, crashed / "n1", ignore=shutil.ignore_patterns("sock", "*new"))
        await driver.stop()

        driver = Driver(options(crashed, engine="rocks"))
        await driver.start()
        reply = await Client(driver).ask("MGET", "before", "after")
        await driver.stop()
        assert reply == b"*2\r\n$1\r\n1\r\n$1\r\n2\r\n"

    run(main)
