"""A node whose processes each write little, as the server of a `file:` store does for a periodic job."""

from pathlib import Path

import pytest

from quoit.base import limits
from quoit.runtime.driver import Driver
from quoit.runtime.options import NodeOptions
from tests.unit.runtime.test_driver import OK, Client, options, run, until


async def live(node: NodeOptions, value: str) -> int:
    """Run the node for one write, and return the index of the first entry that its log still has."""
    driver = Driver(node)
    await driver.start()
    assert await Client(driver).ask("SET", "k", value) == OK
    await until(lambda: len(driver.node.serving) == len(driver.node.replicas))
    driver._do_chores()
    flush = driver.node.disk.compaction
    await until(lambda: not (flush.wanted or flush.settling or flush.flushing))
    first = driver.node.replicas[0].core.first_index
    await driver.stop()
    return first


@pytest.mark.slow
@pytest.mark.parametrize(("size", "segments_max"), [(25_000, 256), (1, 5)])
def test_the_log_is_shortened_although_no_single_process_writes_much(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, size: int, segments_max: int
) -> None:
    monkeypatch.setattr(limits, "LOG_FILES_MAX", segments_max)

    async def main() -> None:
        node = {"engine": "rocks", "flush_log_bytes": 120_000}
        firsts = [await live(options(tmp_path, **node), "v" * size) for _ in range(6)]
        # A short log stays whole, because it can replace a damaged engine.
        assert firsts[:5] == [1] * 5
        assert firsts[5] > 1

    run(main)
