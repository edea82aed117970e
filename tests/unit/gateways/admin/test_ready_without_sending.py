"""Each node dials its peers to send. One that cannot look up their names still hears them."""

import pytest

from quoit.gateways.admin.health import readiness
from quoit.gateways.admin.metrics import StatusCollector
from tests.unit.cluster.test_missing_replicas import ALERTS
from tests.unit.node.harness import Client, Cluster


@pytest.mark.slow
@pytest.mark.parametrize("hears", [False, True])
def test_a_node_that_cannot_send_to_its_peers_is_not_ready(hears):
    cluster = Cluster()
    mute = cluster.followers()[0]
    for other in sorted(cluster.nodes.keys() - {mute}):
        if hears:
            cluster.cut.add((mute, other))
            cluster.nodes[mute].on_peer(other, False)
        else:
            cluster.disconnect(mute, other)
    client = Client(cluster, mute)
    ticket = client.send("SET", "a", "1")
    cluster.pass_s(6)
    if not client.replies[ticket].startswith(b"-CLUSTERDOWN"):
        pytest.fail("the node was expected to serve no clients")
    assert not all(readiness(cluster.members[mute].status(), False).values())


@pytest.mark.slow
def test_an_alert_names_a_voter_that_cannot_send():
    cluster = Cluster()
    mute = cluster.followers()[0]
    for other in sorted(cluster.nodes.keys() - {mute}):
        cluster.cut.add((mute, other))
        cluster.nodes[mute].on_peer(other, False)
    cluster.pass_s(6)
    for number, member in cluster.members.items():
        values = {
            family.name: {sample.value for sample in family.samples}
            for family in StatusCollector(member.status).collect()
        }
        assert values["quoit_shard_has_leader"] == {int(number != mute)}
        assert values["quoit_isolated"] == {0}
    alerts = ALERTS.read_text().split("- alert: ")
    (alert,) = (one for one in alerts if "quoit_shard_has_leader == 0" in one)
    assert "by (job, instance)" in alert and "severity: page" in alert
