"""The server of a `file:` store ends after each run of a short program."""

import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest

import quoit
from quoit.shard.receipts import receipts_range
from quoit.storage.engine import RocksEngine
from tests.real.nodes import PATIENCE_S

pytestmark = [pytest.mark.real, pytest.mark.slow]

SERVER = """
import sys
from pathlib import Path
from quoit.client import directory_server
from quoit.runtime.seams import RealClock

wall_ms = RealClock.wall_ms
RealClock.wall_ms = lambda self: wall_ms(self) + 1000 * int(sys.argv[2])
sys.exit(directory_server.main(Path(sys.argv[1]), 0))
"""


def run_program(directory: Path, *, after_s: int) -> None:
    """Write once to a server whose clock is so far ahead, and wait until that has ended."""
    command = [sys.executable, "-c", SERVER, str(directory), str(after_s)]
    with subprocess.Popen(command, stdout=subprocess.PIPE) as server:
        try:
            assert server.stdout.read() == b""  # It closes this pipe when it is ready.
            with quoit.connect(f"file:{directory}") as db:
                db.incr("runs")
            assert server.wait(PATIENCE_S) == 0
        finally:
            server.kill()


@pytest.mark.parametrize(("pause_s", "kept"), [(100, 2), (3600, 1)])
def test_a_server_forgets_the_old_receipts_of_an_earlier_one(
    tmp_path: Path, pause_s: int, kept: int
) -> None:
    run_program(tmp_path, after_s=0)
    run_program(tmp_path, after_s=pause_s)
    with closing(RocksEngine(str(tmp_path / "data"), read_only=True)) as engine:
        assert len(list(engine.scan(*receipts_range(0)))) == kept
