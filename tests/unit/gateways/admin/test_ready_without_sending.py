"""Each node dials its peers to send. One that cannot look up their names still hears them."""

import pytest

from quoit.gateways.admin.health import readiness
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
