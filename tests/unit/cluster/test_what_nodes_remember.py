"""Ended shards and removed nodes leave small entries in a few known tables (docs/reference/limits.md)."""

from collections import Counter, deque

import pytest

from quoit.cluster.changes import BeginMerge, BeginSplit
from quoit.shard.replica import Replica
from tests.unit.cluster.site import Site

pytestmark = pytest.mark.slow

KEEP_SHARDS = {
    "Announcements.behind", "Announcements.changed_us", "Announcements.heard_us", "Announcements.known",
    "Leaders.hints", "Leaders.retry_us", "Membership.operations", "Rebalancer.heard_us", "Router._heard",
    "Shards._removed_at",
}  # fmt: skip
KEEP_NODES = {
    "Channels._peers", "ClusterState._nodes_by_id", "Links._sign_us", "Links.heard_us", "Links.lost_us",
    "Peers.cluster_ports", "Peers.gone", "Peers.versions",
}  # fmt: skip


def parts_of(member):
    """(Class.field, value) for everything that the packages `node` and `cluster` hold on this node."""
    seen, left = set(), deque([("", member)])
    while left:
        name, value = left.popleft()
        if id(value) in seen:
            continue
        seen.add(id(value))
        yield name, value
        kind = type(value)
        if isinstance(value, dict):
            left += [("", one) for one in (*value, *value.values())]
        elif isinstance(value, list | tuple | set | deque):
            left += [("", one) for one in value]
        elif kind.__module__.startswith(("quoit.node.", "quoit.cluster.")):
            slots = [slot for base in kind.__mro__ for slot in getattr(base, "__slots__", ())]
            for field in (*getattr(value, "__dict__", ()), *slots):
                left.append((f"{kind.__name__}.{field}", getattr(value, field, None)))


def entries(site):
    """The size of each table, added up over all nodes."""
    sizes = Counter()
    for member in site.cluster.members.values():
        for name, value in parts_of(member):
            if name and isinstance(value, dict | set) and not name.startswith("Operation."):
                sizes[name] += len(value)
            elif isinstance(value, Replica):
                assert member.node.replicas.get(value.id) is value
    return sizes


def come_and_go(site, node):
    """A new shard and a new node get work, and then both end."""
    cluster = site.cluster
    cluster.members[1].cluster.propose(BeginSplit(0, 8192), lambda outcome: None)
    site.until(lambda: len(site.state.shards) == 2)
    half = max(shard.id for shard in site.state.shards)
    site.join(node)
    site.wait(2)
    for shard in (half, 0):
        site.operate("move", shard, node, 3)
        site.wait(1)
    for shard in (half, 0):
        cluster.nodes[cluster.leader(shard)].replicas[shard].core.transfer(node, cluster.clock.us)
    site.wait(1.5)
    site.insist("decommission", f"n{node}")
    site.until(lambda: node not in cluster.members)
    site.wait(2)
    cluster.members[1].cluster.propose(BeginMerge(half), lambda outcome: None)
    site.until(lambda: len(site.state.shards) == 1)
    site.wait(3)


def test_only_the_known_tables_grow_with_ended_shards_and_removed_nodes():
    site = Site(size=8, shards=1, digest_interval_us=500_000)
    site.settings(rebalance=False)
    come_and_go(site, 4)
    before = entries(site)
    later = (5, 6, 7, 8)
    for node in later:
        come_and_go(site, node)
    grown = {name for name, more in (entries(site) - before).items() if more >= len(later)}
    assert grown - KEEP_SHARDS - KEEP_NODES == set()
