"""A salvage has lost keys although the log has all entries, and the engine is damaged again later."""

import asyncio
import shutil

import pytest

from tests.known_limits import limit
from tests.unit.runtime.test_damage_alone import KEYS, fill, long, serve
from tests.unit.runtime.test_driver import Client, run
from tests.unit.runtime.test_outdated_spares import overwrite
from tests.unit.runtime.test_salvage import spoil

pytestmark = pytest.mark.slow

NAMES = [f"k{number}" for number in range(KEYS)]
_REPLAYED = "a replay of the whole log does not know of an earlier salvage that has lost keys"


def ask(tmp_path, command, names):
    """Start the node, let it salvage its engine if necessary, and return the reply for each key."""
    replies = {}

    async def main():
        driver = await serve(long(tmp_path))
        while not driver.node.replicas[0].is_counted:
            await asyncio.sleep(0.005)
        client = Client(driver)
        for name in names:
            replies[name] = await client.ask(command, name)
        await driver.stop()

    run(main)
    return replies


def lose_keys(tmp_path):
    """Without the copy of the node's records and the first block of a table, the log is not used."""
    data = tmp_path / "n1" / "data"
    run(fill, long(tmp_path))
    oldest = min(data.glob("*.sst"))
    overwrite(long(tmp_path))
    (data / "spare" / "own").unlink()
    spoil(oldest, 0)
    return [name for name, reply in ask(tmp_path, "GET", NAMES).items() if b"-LOST" in reply]


def damage_again(tmp_path):
    spoil(max(tmp_path.glob("n1/data/*.sst"), key=lambda table: table.stat().st_size), 5)


@limit(_REPLAYED)
def test_a_key_that_was_deleted_after_an_accepted_loss_stays_deleted(tmp_path):
    """That deletion writes no entry, because the key does not exist."""
    name = lose_keys(tmp_path)[0]
    shutil.rmtree(tmp_path / "n1" / "data.damaged-1")
    assert ask(tmp_path, "DEL", [name]) == {name: b":0\r\n"}
    damage_again(tmp_path)
    assert ask(tmp_path, "GET", [name]) == {name: b"$-1\r\n"}


@limit(_REPLAYED)
def test_the_count_includes_the_lost_keys_that_a_replay_brings_back(tmp_path):
    """The log also has the entry that has corrected the count after the loss."""
    assert lose_keys(tmp_path)
    damage_again(tmp_path)

    async def main():
        driver = await serve(long(tmp_path))
        while not driver.node.replicas[0].is_counted:
            await asyncio.sleep(0.005)
        client = Client(driver)
        keys, size = await client.ask("KEYS", "*"), await client.ask("DBSIZE")
        await driver.stop()
        assert int(size[1:]) == int(keys[1:].split()[0])

    run(main)
