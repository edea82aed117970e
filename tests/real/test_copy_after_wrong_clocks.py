"""`quoit copy` compares the clocks of the nodes, but keys expire by the times of their shards."""

import asyncio
from contextlib import closing

import pytest

from quoit.node.config import NodeConfig, PeerAddress
from quoit.runtime.driver import Driver
from quoit.runtime.options import NodeOptions
from tests.known_limits import beyond
from tests.real.test_copy import Side, copy, state, then  # noqa: F401  (fixtures)
from tests.unit.runtime.test_driver import OK, Client

# ruff: noqa: F811  (Tests name the fixtures that are imported.)

pytestmark = pytest.mark.slow

HOUR_MS = 3_600_000


async def write_once(directory, ahead_ms):
    config = NodeConfig(node_id=1, cluster_id="local", nodes=(PeerAddress(1, "n1"),))
    driver = Driver(NodeOptions(node=config, secret=b"", data_dir=str(directory), peer_port=0))
    right_ms = driver.clock.wall_ms
    await driver.start()
    driver.clock.wall_ms = lambda: right_ms() + ahead_ms
    assert await Client(driver).insist("SET", "other", "1") == OK
    driver.clock.wall_ms = right_ms
    await driver.stop()


@pytest.mark.parametrize("ahead_ms", [0, beyond("a copy converts no expiry times", HOUR_MS)])
def test_a_copy_keeps_keys_with_a_time_to_live(then, ahead_ms, tmp_path):
    asyncio.run(write_once(tmp_path / "target", ahead_ms))
    then.play("SET session old EX 1800")
    with closing(Side(f"file:{tmp_path}/target?idle_s=1")) as target:
        target.play("SET session new EX 1800")
        code = copy(then.url, target.url, "--replace")
        assert (code, target.call("GET", "session")) == (0, b"old")
