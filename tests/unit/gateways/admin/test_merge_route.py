"""What the admin port answers to a merge."""

from types import SimpleNamespace

import pytest

from quoit.gateways.admin.shards import ShardRoutes
from quoit.wire.handshake import PROTOCOL
from tests.unit.gateways.admin.test_used_tokens import post
from tests.unit.node.harness import Cluster

pytestmark = pytest.mark.slow


def merge(cluster, node, shard):
    routes = ShardRoutes(SimpleNamespace(member=cluster.members[node]))

    def handle(request):
        request.match_info["shard"] = str(shard)
        return routes.merge(request)

    return post(cluster, handle, {})


@pytest.mark.parametrize("is_behind", [False, True])
def test_the_answer_names_the_shard_that_gets_the_data(is_behind):
    cluster = Cluster(3, shards=3, meta_shard=True, sealed=PROTOCOL)
    cluster.pass_s(3)
    for other in (1, 2) if is_behind else ():
        cluster.disconnect(3, other)
    cluster.pass_s(3)
    assert merge(cluster, 1, 1) == (202, {"shard": 1, "into": 0})
    cluster.pass_s(5)
    assert cluster.members[1].cluster.state.shard(1) is None
    for other in (1, 2) if is_behind else ():
        cluster.connect(3, other)
    assert merge(cluster, 3, 2) == (202, {"shard": 2, "into": 0})
