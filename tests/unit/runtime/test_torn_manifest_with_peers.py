"""A power cut interrupts a write to the manifest. docs/explanation/storage-and-damage.md states the limit."""

import pytest

from quoit.base.errors import EngineDamaged
from quoit.runtime.driver import Driver
from tests.known_limits import beyond
from tests.unit.runtime.test_driver import free_ports, options, run
from tests.unit.runtime.test_manifest import records


@pytest.mark.slow
@pytest.mark.parametrize(
    ("nodes", "rest"),
    [(1, "zeros"), (3, "missing"), beyond("only a salvage cuts off a torn record", 3, "zeros")],
)
def test_a_torn_record_of_the_manifest_causes_no_rebuild(tmp_path, nodes, rest):
    ports = free_ports(nodes)

    async def start_and_stop():
        driver = Driver(options(tmp_path, 1, ports, "rocks"))
        try:
            await driver.start()
        except EngineDamaged:
            driver.directory.lock.release()
            driver = Driver(options(tmp_path, 1, ports, "rocks"))
            await driver.start()
        rebuilding = driver.member.rebuilding
        await driver.stop()
        assert not rebuilding

    run(start_and_stop)
    (manifest,) = (tmp_path / "n1" / "data").glob("MANIFEST-*")
    data = manifest.read_bytes()
    record = data[records(data)[-1] :]
    written = record[:8]
    manifest.write_bytes(data + (written.ljust(len(record), b"\0") if rest == "zeros" else written))
    run(start_and_stop)
