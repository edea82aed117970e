"""Each start begins a new manifest, even one that fails later."""

import pytest

from quoit.base.errors import DiskFull
from quoit.runtime.driver import Driver
from quoit.storage.engine import RocksEngine
from tests.unit.runtime.test_damage_alone import short
from tests.unit.runtime.test_driver import run
from tests.unit.runtime.test_outdated_spares import VALUES, data, read, start_with_salvage, zero

__all__ = ["data"]

pytestmark = pytest.mark.slow


def refuse(*_, **__):
    raise DiskFull("the disk is full")


async def fail_to_start(node):
    driver = Driver(node)
    with pytest.raises(DiskFull):
        await driver.start()
    # Free the engine as the end of the process does, without new copies.
    RocksEngine.close(driver.directory.engine._engine)
    if hasattr(driver.directory, "log"):
        driver.directory.log.close()
    driver.directory.lock.release()


@pytest.mark.parametrize("failing", [None, "opening.open_log", "driver.Member"])
def test_a_bad_manifest_of_a_stopped_node_costs_nothing(tmp_path, data, monkeypatch, failing):
    if failing:
        with monkeypatch.context() as patch:
            patch.setattr(f"quoit.runtime.{failing}", refuse)
            run(fail_to_start, short(tmp_path))
    zero(data)
    run(start_with_salvage, tmp_path)
    assert read(tmp_path)[0] == VALUES
