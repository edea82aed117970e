"""A node checks `heartbeat_ms` before it reads the election time-out of its last start."""

from pathlib import Path

import pytest

from tests.known_limits import beyond
from tests.unit.cli.test_restarts import FOUNDER, JOINED, Start, create, start

__all__ = ["start"]


@pytest.mark.parametrize("own", [FOUNDER, JOINED])
@pytest.mark.parametrize(
    "heartbeat_ms", [100, beyond("heartbeat_ms is compared with the default time-out", 200)]
)
def test_a_node_starts_if_only_its_raised_election_time_out_is_deleted(
    heartbeat_ms: int, own: int, start: Start, tmp_path: Path
) -> None:
    create(tmp_path, own)
    start("--election-timeout-ms", "1000", "--heartbeat-ms", str(heartbeat_ms))
    assert start("--heartbeat-ms", str(heartbeat_ms)).election_timeout_us == 1_000_000
