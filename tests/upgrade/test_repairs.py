"""An older release serves a directory that this code has repaired."""

import os
import subprocess
import sys

import pytest

from quoit.runtime.driver import Driver
from tests.known_limits import beyond
from tests.real.nodes import PATIENCE_S, has_ended, until
from tests.unit.cli.test_repair_before_splits import (
    UPPER,
    change_setting,
    live,
    repair_without_data,
    split,
)
from tests.unit.runtime.test_driver import OK, Client
from tests.upgrade.releases import unpack

pytestmark = [pytest.mark.real, pytest.mark.long]

KEYS = [f"k{number}" for number in range(12)]
SERVE = """
import asyncio, sys
from quoit.node.config import NodeConfig, PeerAddress
from quoit.runtime.driver import Driver
from quoit.runtime.options import NodeOptions

async def serve():
    config = NodeConfig(node_id=1, cluster_id="local", nodes=(PeerAddress(1, "n1"),))
    driver = Driver(NodeOptions(node=config, secret=b"", data_dir=sys.argv[1], peer_port=0))
    await driver.start()
    while 0 not in driver.node.serving:
        await asyncio.sleep(0.01)
    for _ in range(500):
        if 1 not in driver.node.serving:
            await asyncio.sleep(0.01)
    print(1 in driver.node.serving, file=sys.stderr)
    await driver.stop()

asyncio.run(serve())
"""
"""Says whether a node serves shard 1 soon after shard 0. The server of `file:` would wait for ever."""


@pytest.mark.usefixtures("patience")
def test_an_older_release_finds_the_writes_that_a_repair_has_kept_for_new_halves(tmp_path):
    """The repaired log has shards that the engine does not know, and the older release starts first."""

    async def write(driver: Driver) -> None:
        await change_setting(driver)
        for shard, at in ((0, 8192), (1, 12288)):
            await split(driver, shard, at)
            for key in KEYS:
                assert await Client(driver).insist("SET", key, str(at)) == OK

    live(tmp_path, write)
    repair_without_data(tmp_path, has_gap=True)
    read = (
        "import sys, quoit; db = quoit.connect(sys.argv[1]);"
        "print(db.info()['process_id'], *map(int, db.mget(sys.argv[2:])))"
    )
    command = [sys.executable, "-P", "-c", read, f"file:{tmp_path}?idle_s=0", *KEYS]
    environment = os.environ | {"PYTHONPATH": str(unpack("fa51fcca") / "src")}
    output = subprocess.check_output(command, env=environment, timeout=PATIENCE_S)
    pid, *values = map(int, output.split())
    until(lambda: has_ended(pid))
    assert values == [12288] * len(KEYS)


@pytest.mark.parametrize(
    ("commit", "has_started"),
    [
        ("4f7b0ed2", False),
        ("dbf06799", True),
        beyond("builds up to dbf06799 cannot repeat a split", "dbf06799", False),
    ],
)
def test_an_early_build_serves_the_new_half_after_a_repair(tmp_path, commit, has_started):
    """docs/how-to/upgrade.md states this limit."""

    async def write(driver: Driver) -> None:
        await change_setting(driver)
        await split(driver, 0, 8192)
        assert await Client(driver).insist("SET", UPPER, "1") == OK

    async def read(driver: Driver) -> None:
        assert await Client(driver).insist("GET", UPPER) == b"$1\r\n1\r\n"

    live(tmp_path, write)
    repair_without_data(tmp_path, has_gap=True)
    if has_started:
        live(tmp_path, read)
    command = [sys.executable, "-P", "-c", SERVE, str(tmp_path)]
    environment = os.environ | {"PYTHONPATH": str(unpack(commit) / "src")}
    ran = subprocess.run(
        command, env=environment, timeout=PATIENCE_S, check=True, capture_output=True
    )
    assert ran.stderr.endswith(b"True\n")
