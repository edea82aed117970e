"""`quoit copy` compares the clocks of the nodes, but keys expire by the times of their shards."""

import asyncio
from contextlib import closing

import pytest

from quoit.node.config import NodeConfig, PeerAddress
from quoit.runtime.driver import Driver
from quoit.runtime.options import NodeOptions
from tests.real.test_command import Serving
from tests.real.test_copy import Side, copy, state, then  # noqa: F401  (fixtures)
from tests.unit.runtime.test_driver import OK, Client

# ruff: noqa: F811  (Tests name the fixtures that are imported.)

pytestmark = pytest.mark.slow

HOUR_MS = 3_600_000


async def write_once(directory, ahead_ms, shards=1):
    config = NodeConfig(node_id=1, cluster_id="local", nodes=(PeerAddress(1, "n1"),), shards=shards)
    driver = Driver(NodeOptions(node=config, secret=b"", data_dir=str(directory), peer_port=0))
    right_ms = driver.clock.wall_ms
    await driver.start()
    driver.clock.wall_ms = lambda: right_ms() + ahead_ms
    assert await Client(driver).insist("SET", "other", "1") == OK
    driver.clock.wall_ms = right_ms
    await driver.stop()


def store(directory, ahead_ms):
    asyncio.run(write_once(directory, ahead_ms))
    return closing(Side(f"file:{directory}?idle_s=1"))


@pytest.mark.parametrize(
    ("source_ms", "target_ms"), [(0, 0), (HOUR_MS, 0), (HOUR_MS + 60_000, HOUR_MS)]
)
def test_keys_that_expire_go_to_a_target_that_is_no_further_ahead(source_ms, target_ms, tmp_path):
    with store(tmp_path / "a", source_ms) as source, store(tmp_path / "b", target_ms) as target:
        source.play("SET session old EX 1800")
        target.play("SET session new EX 1800")
        code = copy(source.url, target.url, "--replace")
        assert (code, target.call("GET", "session")) == (0, b"old")


def test_keys_that_would_expire_early_are_named_and_left_alone(then, tmp_path, capsys):
    then.play(
        "SET session old EX 1800 | HSET cart a 1 | HEXPIRE cart 9000 FIELDS 1 a | SET name old"
    )
    with store(tmp_path / "target", HOUR_MS) as target:
        target.play("SET session new EX 1800")
        assert copy(then.url, target.url, "--replace") == 1
        assert target.call("MGET", "session", "name") == [b"new", b"old"]
        assert not target.call("EXISTS", "cart")
    said = "".join(capsys.readouterr())
    assert "'session' in database 0: the target's time is" in said
    assert "'cart' in database 0: the target's time is" in said


def test_one_shard_of_the_source_that_is_ahead_does_not_excuse_the_keys_of_another(tmp_path):
    asyncio.run(write_once(tmp_path / "data", HOUR_MS, shards=2))
    with (
        Serving(tmp_path, "--shards", "2") as serving,
        closing(Side(f"redis://127.0.0.1:{serving.resp}")) as source,
        store(tmp_path / "target", HOUR_MS) as target,
    ):
        source.play("SET a old EX 1800 | SET b old EX 1800")
        target.play("SET a new EX 1800 | SET b new EX 1800")
        code = copy(source.url, target.url, "--replace")
        assert (code, target.call("MGET", "a", "b")) == (1, [b"new", b"new"])
