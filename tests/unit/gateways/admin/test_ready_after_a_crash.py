"""If all survivors of a crash fail /readyz, a load balancer closes the sessions of all their clients."""

import pytest

from quoit.gateways.admin.health import readiness
from tests.unit.node.harness import Client, Cluster

PROBES_BEFORE_DOWN = 3
"""HAProxy's default. With the manual's configuration, it sends one probe each second."""


class PatientCluster(Cluster):
    def settle(self):
        self.pass_s(7)
        super().settle()


@pytest.mark.slow
@pytest.mark.parametrize("timeout_ms", [300, 3000])
def test_a_crashed_leader_does_not_take_the_survivors_out_of_a_load_balancer(timeout_ms):
    cluster = PatientCluster(election_timeout_us=timeout_ms * 1000)
    cluster.power_off(cluster.leader())
    passed = []
    for _ in range(PROBES_BEFORE_DOWN):
        cluster.pass_ms(100)
        passed += [all(readiness(one.status(), False).values()) for one in cluster.members.values()]
        cluster.pass_ms(900, tick_ms=50)
    client = Client(cluster, min(cluster.nodes))
    ticket = client.send("SET", "a", "1")
    cluster.pass_s(4)
    if client.replies.get(ticket) != b"+OK\r\n":
        pytest.fail("the survivors were expected to serve their clients")
    assert any(passed)
