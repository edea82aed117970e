"""`quoit copy` compares the clocks of the nodes, but keys expire by the times of their shards."""

import asyncio
from contextlib import closing

import pytest

from quoit.node.config import NodeConfig, PeerAddress
from quoit.runtime.driver import Driver
from quoit.runtime.options import NodeOptions
from tests.real.test_command import Serving
from tests.real.test_copy import Side, copy, follow, old, servers, state, then  # noqa: F401  (fixtures)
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


@pytest.fixture(scope="module")
def node(tmp_path_factory):
    directory = tmp_path_factory.mktemp("ahead")
    asyncio.run(write_once(directory / "data", HOUR_MS))
    with Serving(directory) as serving, closing(Side(f"redis://127.0.0.1:{serving.resp}")) as side:
        yield side


@pytest.fixture
def ahead(node):
    """A store whose shard is an hour ahead of its node's clock."""
    node.play("FLUSHALL | SET probe 1 PX 1000000")
    assert node.call("PEXPIRETIME", "probe") > int(node.call("TIME")[0]) * 1000 + HOUR_MS
    node.play("DEL probe")
    return node


def address_with(side, rules):
    side.call("ACL", "SETUSER", "shop", "reset", "on", ">sesame", "~*", "+@all", *rules.split())
    return side.url.replace("//", "//shop:sesame@")


def fill(side):
    side.play(
        "SET text 1 EX 1800 | SET lasting 1 | HSET hash a 1 b 2 | HEXPIRE hash 1800 FIELDS 1 a"
    )
    side.call("RPUSH", "large", *range(5000))
    side.play("EXPIRE large 1800 | SELECT 3 | SET text 3 EX 1800")


def assert_filled(side):
    left = [side.call("TTL", "text"), side.call("TTL", "large"), *side.all([("TTL", "text")], 3)]
    on_time, lasting = side.call("HTTL", "hash", "FIELDS", 2, "a", "b")
    assert all(1500 < seconds < 1860 for seconds in (*left, on_time))
    assert (lasting, side.call("TTL", "lasting"), side.call("DBSIZE")) == (-1, -1, 4)


@pytest.mark.parametrize("ahead_ms", [0, HOUR_MS])
def test_a_copy_keeps_keys_with_a_time_to_live(then, ahead_ms, tmp_path):
    asyncio.run(write_once(tmp_path / "target", ahead_ms))
    then.play("SET session old EX 1800")
    with closing(Side(f"file:{tmp_path}/target?idle_s=1")) as target:
        target.play("SET session new EX 1800")
        code = copy(then.url, target.url, "--replace")
        assert (code, target.call("GET", "session")) == (0, b"old")
        is_exact = target.call("PEXPIRETIME", "session") == then.call("PEXPIRETIME", "session")
        assert is_exact == (not ahead_ms)


@pytest.mark.parametrize(
    ("is_target", "rules"),
    [
        (False, ""),
        (False, "-@scripting"),
        (False, "-pttl -hpttl"),
        (True, ""),
        (True, "-pttl -hpttl"),
    ],
)
def test_keys_and_fields_keep_their_times_to_live(ahead, old, is_target, rules, capsys):
    source, target = (old, ahead) if is_target else (ahead, old)
    fill(source)
    urls = [address_with(ahead, rules) if side is ahead else side.url for side in (source, target)]
    assert copy(*urls, "--keys", "*") == 0
    assert "have kept their times to live" in capsys.readouterr().err
    assert_filled(target)
    assert copy(*urls, "--keys", "*", "--check") == 0


def test_a_check_finds_a_key_that_has_lost_the_difference(ahead, old):
    old.play("SET text 1 EX 7200")
    ahead.call("SET", "text", 1, "PXAT", old.call("PEXPIRETIME", "text"))
    assert copy(old.url, ahead.url, "--check") == 1


@pytest.mark.parametrize("is_target", [False, True])
def test_times_stay_as_they_are_if_a_user_may_not_learn_those_of_shards(ahead, old, is_target):
    source, target = (old, ahead) if is_target else (ahead, old)
    source.play("SET text 1 EX 7200")
    address = address_with(ahead, "-eval_ro -pttl")
    assert copy(*[address if side is ahead else side.url for side in (source, target)]) == 0
    assert target.call("PEXPIRETIME", "text") == source.call("PEXPIRETIME", "text")


@pytest.mark.parametrize("is_target", [False, True])
def test_following_converts_the_times_of_changed_keys(ahead, old, follow, is_target):
    source, target = (old, ahead) if is_target else (ahead, old)
    source.play("SET text 0 EX 600")
    tally, _ = follow(
        source.url, target.url, lambda: fill(source), lambda: target.call("DBSIZE") == 4
    )
    assert (tally.different, tally.conflicts) == (0, 0)
    assert_filled(target)


def test_each_key_goes_by_the_time_of_its_own_shard(old, tmp_path):
    asyncio.run(write_once(tmp_path / "data", HOUR_MS, shards=2))
    keys = [f"key{n}" for n in range(20)]
    old.all(("SET", key, 1, "EX", 1800) for key in keys)
    with (
        Serving(tmp_path, "--shards", "2") as serving,
        closing(Side(f"redis://127.0.0.1:{serving.resp}")) as target,
    ):
        assert copy(old.url, target.url) == 0
        assert all(1500 < left < 1860 for left in target.all(("TTL", key) for key in keys))
        asked = [("PEXPIRETIME", key) for key in keys]
        pairs = zip(old.all(asked), target.all(asked), strict=True)
        assert {one == other for one, other in pairs} == {False, True}
