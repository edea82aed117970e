"""Jobs that clean up `*.log`, such as logrotate, may take the segment to which a node writes."""

import asyncio
import contextlib
import os
import shutil

import pytest

from quoit.gateways.resp.gateway import RespGateway, RespSettings
from quoit.runtime import directory_watch
from quoit.runtime.driver import Driver
from quoit.runtime.paths import status_of
from quoit.runtime.spares import read_own
from quoit.shard.state import decode_state, state_key
from tests.unit.runtime.test_driver import OK, Client, free_ports, options, run, until


def is_flushed(home):
    return decode_state(read_own(home / "data").get(state_key(0))).applied_index > 0


def rotate(segment):
    segment.rename(f"{segment}.1")
    segment.touch()


@pytest.mark.slow
@pytest.mark.parametrize("take", [lambda segment: segment.unlink(), rotate])
def test_a_crash_loses_nothing_after_the_present_segment_was_taken(tmp_path, monkeypatch, take):
    monkeypatch.setattr(directory_watch, "_WATCH_S", 0.01)
    home, crashed = tmp_path / "n1", tmp_path / "crashed"

    async def main():
        driver = Driver(options(tmp_path, engine="rocks"))
        await driver.start()
        client = Client(driver)
        assert await client.ask("SET", "before", "1") == OK
        take(max(home.glob("log/*.log")))
        await driver.serve_directory(RespGateway(RespSettings()))
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(until(lambda: is_flushed(home)), 20)
        assert await client.ask("SET", "after", "2") == OK
        shutil.copytree(home, crashed / "n1", ignore=shutil.ignore_patterns("sock", "*new"))
        await driver.stop()

        driver = Driver(options(crashed, engine="rocks"))
        await driver.start()
        reply = await Client(driver).ask("MGET", "before", "after")
        await driver.stop()
        assert reply == b"*2\r\n$1\r\n1\r\n$1\r\n2\r\n"

    run(main)


@pytest.mark.slow
def test_a_node_whose_directory_cannot_have_a_socket_leaves_a_taken_segment(tmp_path, monkeypatch):
    monkeypatch.setattr(directory_watch, "_WATCH_S", 0.01)
    home = tmp_path / "n1"
    (home / "sock").mkdir(parents=True)

    async def main():
        driver = Driver(options(tmp_path, engine="rocks"))
        await driver.start()
        try:
            with pytest.raises(IsADirectoryError):
                await driver.serve_directory(RespGateway(RespSettings()))
            assert await Client(driver).ask("SET", "a", "1") == OK
            max(home.glob("log/*.log")).unlink()
            await asyncio.wait_for(until(lambda: is_flushed(home)), 20)
        finally:
            await driver.stop()

    run(main)


def replace(segment):
    shutil.copy(segment, f"{segment}.tmp")
    os.replace(f"{segment}.tmp", segment)


def shorten(segment):
    """A busy node has written again by the time it looks at a segment that was emptied in place."""
    os.truncate(segment, 100)


@pytest.mark.slow
@pytest.mark.parametrize("take", [replace, shorten])
def test_a_node_leaves_a_segment_that_was_replaced_or_shortened(tmp_path, monkeypatch, take):
    monkeypatch.setattr(directory_watch, "_WATCH_S", 0.01)
    home, looks = tmp_path / "n1", []

    def look(path):
        found = status_of(path)
        looks.append(path)
        return found

    monkeypatch.setattr(directory_watch, "status_of", look)

    async def main():
        driver = Driver(options(tmp_path, engine="rocks"))
        await driver.start()
        await driver.serve_directory(RespGateway(RespSettings()))
        assert await Client(driver).ask("SET", "a", "1") == OK
        await until(lambda: len(looks) > 2)
        assert driver.directory.log.segment == 1
        take(max(home.glob("log/*.log")))
        try:
            await asyncio.wait_for(until(lambda: is_flushed(home)), 20)
        finally:
            await driver.stop()
        assert driver.directory.log.segment == 2

    run(main)


@pytest.mark.slow
def test_a_cluster_starts_again_after_all_its_nodes_have_lost_their_segments(tmp_path, monkeypatch):
    monkeypatch.setattr(directory_watch, "_WATCH_S", 0.01)
    ports = free_ports(3)

    async def start():
        drivers = [Driver(options(tmp_path, n, ports, engine="rocks")) for n in (1, 2, 3)]
        for driver in drivers:
            await driver.start()
        return drivers

    async def stop(drivers):
        await asyncio.gather(*(driver.stop(grace_s=0) for driver in drivers))

    async def main():
        drivers = await start()
        assert await Client(drivers[0]).insist("SET", "a", "1") == OK
        taken = list(tmp_path.glob("n?/log/*.log"))
        for segment in taken:
            rotate(segment)
        for driver in drivers:
            await driver.serve_directory(RespGateway(RespSettings()))
        with contextlib.suppress(TimeoutError):
            await asyncio.wait_for(until(lambda: not any(map(os.path.exists, taken))), 20)
        await stop(drivers)

        drivers = await start()
        try:
            replicas = [one for driver in drivers for one in driver.node.replicas.values()]
            assert not any(replica.core.damaged for replica in replicas)
            assert await Client(drivers[0]).insist("GET", "a") == b"$1\r\n1\r\n"
        finally:
            await stop(drivers)

    run(main)
