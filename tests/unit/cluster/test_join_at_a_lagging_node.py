"""A machine that has lost its disk joins at a node which gets each version of the cluster's record late."""

from collections import deque

import pytest

from quoit.base.slots import META_SHARD
from quoit.cli import join
from quoit.cli.config import ServeConfig
from quoit.cluster.state import REMOVED
from quoit.gateways.admin import nodes
from quoit.gateways.admin.trust import Trust
from quoit.node.config import PeerAddress
from tests.unit.cluster.site import Request, Site
from tests.unit.node import harness

pytestmark = pytest.mark.slow


def delay_copies(record, lag_s):
    replace, tick, late = record._replace, record.tick, deque()

    def later(state, **options):
        late.append((record.clock.now_us() + lag_s * 1e6, state, options))

    def tick_with_copies(now_us):
        while late and late[0][0] <= now_us:
            _, state, options = late.popleft()
            replace(state, **options)
        tick(now_us)

    record._replace, record.tick = later, tick_with_copies


@pytest.mark.parametrize("lag_s", [3.5, 6])
def test_a_node_waits_for_the_removal_of_its_predecessor(lag_s, tmp_path, monkeypatch):
    monkeypatch.setattr(
        harness, "PeerAddress", lambda one, name: PeerAddress(one, name, name, 7401)
    )
    monkeypatch.setattr(nodes, "proven_join", lambda request, _: nodes.asked(request, nodes.Joins))
    monkeypatch.setattr(Trust, "is_node", lambda self, request: True)
    site = Site(3)
    cluster = site.cluster
    cluster.stop(3)
    site.wait(3)
    (asked,) = cluster.followers(META_SHARD)
    delay_copies(cluster.members[asked].cluster, lag_s)

    def ask(admin, path, body, timeout_s):
        began_us = cluster.clock.us
        answer = site._ask(nodes.NodeRoutes, "join", asked, Request(body))
        assert (cluster.clock.us - began_us) / 1e6 < timeout_s
        return answer

    monkeypatch.setattr(join, "ask", ask)
    config = ServeConfig(data_dir=str(tmp_path), secret="s" * 32, host="n3", peer_port=7401)
    assert join._register(config, "test", 3)["id"] == 4
    assert site.state.node(3).state == REMOVED
