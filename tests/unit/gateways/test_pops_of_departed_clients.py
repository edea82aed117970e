"""A client hangs up right after a blocking pop that finds a job at once."""

import pytest

from tests.known_limits import beyond
from tests.unit.gateways.harness import encode
from tests.unit.gateways.test_early_hang_ups import hang_up, pipeline
from tests.unit.gateways.test_gone_while_blocked import Host
from tests.unit.node.harness import Cluster


@pytest.mark.parametrize(
    "counts", [True, beyond("a script that has ended its input may still read", False)]
)
def test_a_job_stays_if_its_client_hangs_up_at_once(counts: bool) -> None:
    host = Host(Cluster(1))
    other = host.client()
    other.run("RPUSH", "jobs", "job")
    hang_up(host, pipeline("BLPOP jobs 0") if counts else encode("BLPOP", "jobs", 0))
    host.cluster.pass_ms(300, tick_ms=100)
    assert other.run("LLEN", "jobs") == b":1\r\n"
