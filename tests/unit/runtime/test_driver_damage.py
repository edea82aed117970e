"""What a node's process does when something in it raises damage: stop, note it, ask to be started again."""

import asyncio

import pytest

from quoit.base.errors import Corruption, Diverged, EngineDamaged
from quoit.runtime.dialer import Dialer
from quoit.runtime.driver import Driver
from tests.unit.runtime.test_driver import options, run
from tests.unit.runtime.test_transport import address


async def alone(driver):
    """It no longer looks for peers."""
    for dialer in driver.connections.dialers.values():
        await dialer.stop()
    driver.connections.dialers.clear()


def break_at(driver, where, error):
    part = driver.directory.engine if where == "flush" else driver.node
    original = getattr(part, where)

    def fail(*args):
        # Once: the process ends in order here, which a real one does not.
        setattr(part, where, original)
        raise error

    setattr(part, where, fail)


@pytest.mark.parametrize("where", ["end_turn", "tick", "on_persisted", "flush"])
@pytest.mark.parametrize(
    ("error", "peers", "heals", "aside"),
    [
        (EngineDamaged("block 7"), 2, True, True),
        (Corruption("entry 7"), 2, True, False),
        (Corruption("entry 7"), 1, True, False),
        (Diverged("digest"), 2, False, False),
    ],
)
def test_damage_stops_the_node_and_the_next_start_heals_it(
    tmp_path, where, error, peers, heals, aside
):
    async def main():
        driver = Driver(options(tmp_path, ports=(0,) * peers))
        await driver.start()
        await alone(driver)
        data = tmp_path / "n1" / "data"
        data.mkdir(exist_ok=True)
        break_at(driver, where, error)
        if where == "flush":
            driver.node.disk.compaction.want_flush()
        elif where == "on_persisted":
            driver.runner.run(driver.node.on_persisted, None)
        driver.kick()
        assert str(error) in await asyncio.wait_for(driver.failed, 60)
        assert driver.heals == heals
        await driver.stop()
        again = Driver(options(tmp_path, ports=(0,) * peers))
        await again.start()
        await alone(again)
        assert bool(again.member.rebuilding) == again.member.status().rebuilding.startswith(
            "block 7"
        )
        assert bool(again.member.rebuilding) == aside == (tmp_path / "n1" / "data.damaged").exists()
        await again.stop()

    run(main)


@pytest.mark.parametrize("is_marked", [False, True])
def test_differing_data_are_flushed_only_with_their_mark(tmp_path, is_marked):
    async def main():
        driver = Driver(options(tmp_path, ports=(0,) * 3))
        await driver.start()
        await alone(driver)
        engine, flushes = driver.directory.engine, []
        engine.flush = lambda flush=engine.flush: flushes.append(flush())
        driver.node.replicas[0].state.incomplete = is_marked
        driver.crash(Diverged("digest"))
        count = len(flushes)
        await driver.stop()
        assert bool(count) == is_marked

    run(main)


@pytest.mark.parametrize(("event", "args"), [("busy", (2, False)), ("drained", (2,))])
def test_an_error_after_a_connection_has_drained_stops_the_node(tmp_path, event, args):
    async def main():
        driver = Driver(options(tmp_path, ports=(0, 0)))
        await driver.start()
        await alone(driver)
        driver.connections.dialers[2] = Dialer(driver.connections, address(2))
        break_at(driver, f"on_{event}", ValueError("a bug"))
        try:
            getattr(driver.connections, f"peer_{event}")(*args)
            assert driver.failed.done()
        finally:
            await driver.stop()

    run(main)
