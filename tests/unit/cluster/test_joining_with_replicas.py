"""A new node stays `joining` while it has no link to the record's leader. An operator may then move replicas
to it by hand."""

from functools import partial

import pytest

from quoit.base.slots import META_SHARD
from quoit.cluster.changes import Join
from quoit.cluster.state import DEAD, JOINING, LIVE, REMOVED, NodeRecord
from quoit.gateways.admin import nodes
from tests.unit.cluster.site import NotYet, Refused, Request, Site
from tests.unit.node import harness

pytestmark = pytest.mark.slow

NEW = 4
PORT = 7401


def _moved_to_joining_node(factor, **fields):
    """The site, and the shard of which the new node has got a replica."""
    site = Site(4, shards=3, replication_factor=factor)
    cluster = site.cluster
    site.settings(rebalance=False, split=False)
    site.wait(2)
    leader = cluster.members[cluster.leader(META_SHARD)]
    own = leader.config.node_id
    # With another address or version in the record, its peers would report the node.
    new = NodeRecord(id=NEW, name="n4", version=leader.config.version, **fields)
    leader.cluster.propose(Join(new), lambda outcome: None)
    site.until(lambda: site.state.node(NEW))
    cluster.start(NEW)
    cluster.disconnect(NEW, own)
    site.wait(1)
    shard = next(one for one in range(3) if cluster.leader(one) != own)
    source = min(site.members_of(shard), key=lambda one: one == cluster.leader(shard))
    site.operate("move", shard, NEW, source)
    site.wait(7)
    site.settings(dead_after_s=3)
    assert site.state.node(NEW).state == JOINING
    return site, shard


def test_its_replicas_are_rebuilt_when_it_dies():
    site, shard = _moved_to_joining_node(3)
    assert NEW in site.state.shard(shard).replicas
    site.cluster.stop(NEW)
    site.wait(15)
    site.settings(rebalance=True)
    site.until(lambda: NEW not in site.members_of(shard), 15)
    assert site.state.node(NEW).state == DEAD
    site.cluster.start(NEW)
    site.until(lambda: site.state.node(NEW).state == LIVE, 15)
    site.check_whole()


def test_it_can_return_with_the_only_copy_although_the_record_does_not_know_of_that():
    site, _ = _moved_to_joining_node(1)
    site.cluster.stop(NEW)
    site.wait(15)
    assert site.state.node(NEW).state == JOINING
    site.cluster.start(NEW)
    site.check_whole()


def test_an_operator_cannot_remove_the_only_copy_at_a_node_that_has_forgotten_the_move():
    site, shard = _moved_to_joining_node(1)
    site.cluster.stop(NEW)
    for number in (1, 2, 3):
        site.cluster.power_off(number)
        site.cluster.start(number)
    site.wait(3)
    with pytest.raises(NotYet, match=f"shard {shard} has no leader"):
        site.command("remove", "n4")
    site.cluster.start(NEW)
    site.check_whole()


def test_an_operator_can_remove_a_node_that_has_never_connected():
    site = Site(4)
    site.join(NEW)
    site.cluster.stop(NEW)
    site.wait(1)
    assert site.state.node(NEW).state == JOINING
    site.command("remove", "n4")
    assert site.state.node(NEW).state == REMOVED


@pytest.fixture
def join(monkeypatch):
    """Asks the admin port to take in a node with the new one's name and address. Returns its number."""
    monkeypatch.setattr(harness, "PeerAddress", partial(harness.PeerAddress, peer_port=PORT))
    monkeypatch.setattr(nodes, "proven_join", lambda request, _: nodes.asked(request, nodes.Joins))

    def ask(site, nonce, at=0):
        ports = {"peer_port": PORT, "resp_port": 0, "admin_port": 0}
        body = {"name": "n4", "host": site.state.node(1).host, "nonce": nonce, **ports}
        return site._ask(nodes.NodeRoutes, "join", at, Request(body))["id"]

    return ask


@pytest.mark.parametrize("restarted", [(), (1, 2, 3)])
def test_a_new_node_with_its_name_and_address_does_not_remove_the_only_copy(join, restarted):
    site, _ = _moved_to_joining_node(1, peer_port=PORT, request="first")
    site.cluster.stop(NEW)
    for number in restarted:
        site.cluster.power_off(number)
        site.cluster.start(number)
    site.wait(3)
    with pytest.raises(Refused, match="still needed"):
        join(site, "second")
    assert join(site, "first") == NEW
    site.cluster.start(NEW)
    site.check_whole()


def test_the_only_copy_stays_if_the_asked_node_has_missed_the_first_join(join, monkeypatch):
    def arrive(request, trust):
        cluster.release()
        return nodes.asked(request, nodes.Joins)

    site = Site(4, shards=3, replication_factor=1)
    cluster = site.cluster
    site.settings(rebalance=False, split=False)
    site.wait(2)
    leader = cluster.leader(META_SHARD)
    source, asked = cluster.followers(META_SHARD)
    shard = next(one for one in range(3) if cluster.leader(one) == source)
    cluster.slow.add((leader, asked))
    member = cluster.members[leader]
    version = member.config.version
    new = NodeRecord(id=NEW, name="n4", version=version, peer_port=PORT, request="first")
    member.cluster.propose(Join(new), lambda outcome: None)
    site.until(lambda: site.state.node(NEW))
    cluster.start(NEW)
    cluster.disconnect(NEW, leader)
    cluster.disconnect(NEW, asked)
    site.wait(1)
    site.operate("move", shard, NEW, source)
    site.wait(1)
    cluster.stop(NEW)
    assert site.state.node(NEW).state == JOINING
    assert cluster.members[asked].cluster.state.node(NEW) is None

    monkeypatch.setattr(nodes, "proven_join", arrive)
    with pytest.raises(Refused, match="still needed"):
        join(site, "second", asked)
    cluster.start(NEW)
    site.check_whole()


def test_a_new_node_takes_its_name_if_the_other_replicas_are_enough(join):
    site, shard = _moved_to_joining_node(3, peer_port=PORT, request="first")
    site.cluster.stop(NEW)
    site.wait(1)
    assert join(site, "second") == NEW + 1
    assert site.state.node(NEW).state == REMOVED
    site.settings(rebalance=True)
    site.until(lambda: NEW not in site.members_of(shard), 15)


def test_a_new_node_takes_the_name_of_one_that_has_never_connected(join):
    site = Site(3)
    site.wait(1)
    assert [join(site, "first"), join(site, "second")] == [NEW, NEW + 1]
    assert site.state.node(NEW).state == REMOVED
