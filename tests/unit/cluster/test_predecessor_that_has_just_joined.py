"""A node loses its disk just after it has joined, and starts again with `auto_join`."""

import msgspec
import pytest

from quoit.base.slots import META_SHARD
from quoit.cli import join
from quoit.cli.config import ServeConfig
from quoit.cluster.changes import Join
from quoit.cluster.state import LIVE, NodeRecord
from quoit.gateways.admin.nodes import NodeRoutes
from quoit.gateways.admin.shards import ShardRoutes
from quoit.runtime.nodes_file import ClusterView
from tests.known_limits import beyond
from tests.unit.cluster.site import Request, Site

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("is_late", [False, beyond("the asked node's record says `joining`", True)])
def test_it_is_taken_for_the_predecessor(monkeypatch, is_late):
    site = Site(4)
    cluster = site.cluster
    site.wait(2)
    leader, asked = cluster.leader(META_SHARD), cluster.followers(META_SHARD)[0]
    site.settings(rebalance=False)
    cluster.members[leader].cluster.propose(Join(NodeRecord(id=4, name="n4")), lambda _: None)
    site.wait(0.5)
    if is_late:
        cluster.slow.add((leader, asked))
    cluster.start(4)
    site.until(lambda: site.state.node(4).state == LIVE)
    site.wait(0.2)
    cluster.stop(4)
    monkeypatch.setattr("tests.unit.cluster.site.TICK_US", 1_000)  # The requests take little time.
    record = site._ask(NodeRoutes, "one", asked, Request({}, node="4"))
    monkeypatch.setattr(join, "ask", lambda *_: record)
    view = msgspec.convert(site._ask(ShardRoutes, "cluster", asked, Request({})), ClusterView)
    (old,) = (node for node in view.nodes if node.id == 4)
    config = ServeConfig(auto_join=True, host=old.host, peer_port=old.peer_port)
    assert join._predecessor(config, msgspec.structs.replace(view, nodes=(old,))) == 4
