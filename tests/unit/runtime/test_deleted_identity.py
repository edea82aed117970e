"""A data directory from which somebody has deleted `node.json`."""

import shutil
from pathlib import Path

import pytest

from quoit.runtime.driver import Driver
from tests.unit.runtime.test_driver import options, run


@pytest.mark.slow
@pytest.mark.parametrize("also", ["nothing", "no log", "no copy", "other settings"])
def test_a_directory_keeps_its_number_while_it_has_its_log_and_the_copy(
    tmp_path: Path, also: str
) -> None:
    """Peers refuse a node for good if its directory has another number."""
    place = tmp_path / "n1"

    async def number(**settings: int) -> int:
        driver = Driver(options(tmp_path, **settings))
        await driver.start()
        await driver.stop()
        return driver.options.node.directory

    async def main() -> None:
        first = await number()
        (place / "node.json").unlink()
        if also == "no log":
            shutil.rmtree(place / "log")
        elif also == "no copy":
            (place / "node.json.copy").write_bytes(b"\xff")
        second = await number(**({"drift_ppm": 77} if also == "other settings" else {}))
        assert (second == first) == (also == "nothing")
        assert (place / "node.json").exists()

    run(main)
