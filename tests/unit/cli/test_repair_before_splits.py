"""`quoit repair --accept-loss` on a store whose engine is older than a split."""

import asyncio
import shutil
from collections.abc import Awaitable, Callable
from pathlib import Path

import msgspec
import pytest

from quoit.cli import main
from quoit.cluster.changes import BeginSplit, Change, SetSettings
from quoit.node.config import NodeConfig, PeerAddress
from quoit.runtime.driver import Driver
from quoit.runtime.options import NodeOptions
from tests.known_limits import beyond
from tests.real.nodes import PATIENCE_S
from tests.unit.runtime.test_driver import OK, Client, until

pytestmark = pytest.mark.slow

LOWER, UPPER = "b", "a"
"""Keys in the slots 3300 and 15495."""


def live(directory: Path, work: Callable[[Driver], Awaitable[None]]) -> None:
    async def run() -> None:
        config = NodeConfig(node_id=1, cluster_id="local", nodes=(PeerAddress(1, "n1"),))
        driver = Driver(NodeOptions(node=config, secret=b"", data_dir=str(directory), peer_port=0))
        await driver.start()
        try:
            await until(lambda: driver.member.cluster.leads and driver.member.cluster.is_heard)
            await work(driver)
        finally:
            await driver.stop()

    asyncio.run(asyncio.wait_for(run(), PATIENCE_S))


async def change(driver: Driver, what: Change) -> None:
    outcome = asyncio.get_running_loop().create_future()
    driver.member.cluster.propose(what, outcome.set_result)
    assert await outcome == ""


async def split(driver: Driver, shard: int, at: int) -> None:
    await change(driver, BeginSplit(shard, at))
    await until(lambda: not driver.member.cluster.state.splits)


async def change_setting(driver: Driver) -> None:
    settings = driver.member.cluster.state.settings
    await change(driver, SetSettings(msgspec.structs.replace(settings, dead_after_s=77)))


def repair_without_data(directory: Path, *, has_gap: bool) -> None:
    """With `has_gap`, the log also loses the entry of `change_setting`, and no other."""
    if has_gap:
        (path,) = directory.glob("log/[0-9]*.log")
        setting = msgspec.msgpack.encode("dead_after_s") + msgspec.msgpack.encode(77)
        path.write_bytes(path.read_bytes().replace(setting, setting.upper(), 1))
    shutil.rmtree(directory / "data")
    assert main.dispatch(["repair", str(directory), "--accept-loss"]) == 0


@pytest.mark.parametrize(
    ("key", "has_gap"),
    [(LOWER, True), (UPPER, False), (UPPER, True)],
)
def test_a_shard_without_a_gap_keeps_its_writes(tmp_path: Path, key: str, has_gap: bool) -> None:
    async def write(driver: Driver) -> None:
        await change_setting(driver)
        await split(driver, 0, 8192)
        assert await Client(driver).insist("SET", key, "1") == OK

    async def read(driver: Driver) -> None:
        assert await Client(driver).insist("GET", key) == b"$1\r\n1\r\n"

    live(tmp_path, write)
    repair_without_data(tmp_path, has_gap=has_gap)
    live(tmp_path, read)


@pytest.mark.parametrize("has_gap", [False, True])
def test_splits_after_a_repair_leave_no_slots_without_a_shard(
    tmp_path: Path, has_gap: bool
) -> None:
    async def split_twice(driver: Driver) -> None:
        await change_setting(driver)
        await split(driver, 0, 8192)
        await split(driver, 0, 4096)

    async def split_again(driver: Driver) -> None:
        replicas = driver.node.replicas
        await until(lambda: {0, 1, 2} <= driver.node.serving.keys())
        await split(driver, 0, 2048)
        await change(driver, BeginSplit(1, 12288))
        await until(lambda: replicas[1].state.slot_high < 12288)
        child = driver.member.cluster.state.next_shard - 1
        await until(lambda: child in replicas)
        assert replicas[child].state.slot_low == 12288

    live(tmp_path, split_twice)
    repair_without_data(tmp_path, has_gap=has_gap)
    live(tmp_path, split_again)


def test_a_new_half_keeps_what_came_before_its_own_gap(tmp_path: Path) -> None:
    async def write(driver: Driver) -> None:
        await split(driver, 0, 8192)
        for value in ("1", "damaged value", "3"):
            assert await Client(driver).insist("SET", UPPER, value) == OK

    async def read(driver: Driver) -> None:
        assert await Client(driver).insist("GET", UPPER) == b"$1\r\n1\r\n"

    live(tmp_path, write)
    (path,) = tmp_path.glob("log/[0-9]*.log")
    path.write_bytes(path.read_bytes().replace(b"damaged value", b"DAMAGED VALUE"))
    shutil.rmtree(tmp_path / "data")
    assert main.dispatch(["repair", str(tmp_path)]) != 0
    assert main.dispatch(["repair", str(tmp_path), "--accept-loss"]) == 0
    live(tmp_path, read)


@pytest.mark.parametrize(
    "has_started", [True, beyond("a rescue does not apply the log of a new half", False)]
)
def test_a_rescue_after_a_repair_has_all_slots(tmp_path: Path, has_started: bool) -> None:
    """docs/how-to/rescue.md states this limit."""
    source = tmp_path / "source"

    async def write(driver: Driver) -> None:
        await change_setting(driver)
        await split(driver, 0, 8192)
        assert await Client(driver).insist("SET", UPPER, "1") == OK

    async def read(driver: Driver) -> None:
        assert await Client(driver).insist("GET", UPPER) == b"$1\r\n1\r\n"

    source.mkdir()
    live(source, write)
    repair_without_data(source, has_gap=True)
    if has_started:
        live(source, read)
    assert main.dispatch(["rescue", str(source), "--into", str(tmp_path / "rescued")]) == 0
