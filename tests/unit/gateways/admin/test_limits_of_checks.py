"""Checks that let a node stop although the others cannot go on without it (docs/how-to/run-a-cluster.md)."""

import msgspec
import pytest

from quoit.base.slots import META_SHARD
from quoit.cli.status import sentence
from quoit.cli.stop_wait import why_needed
from quoit.gateways.admin.answers import Wrong
from quoit.gateways.admin.leaving import check_drain
from tests.known_limits import beyond
from tests.unit.gateways.admin.test_broken_links import check
from tests.unit.node.harness import Client, Cluster

pytestmark = pytest.mark.slow


def stop_waits(member):
    return bool(why_needed(member.status()))


def status_fails(member):
    return not sentence(msgspec.json.decode(msgspec.json.encode(member.status())))[0]


def drain_fails(member):
    state, own = member.cluster.state, member.config.node_id
    try:
        check_drain(member, state, next(one for one in state.nodes if one.id == own))
    except Wrong:
        return True
    return False


@pytest.mark.parametrize("objects", [stop_waits, status_fails, drain_fails])
@pytest.mark.parametrize("is_own", [True, beyond("only the node's own links count", False)])
def test_a_check_notices_a_broken_link(objects, is_own):
    cluster = Cluster(meta_shard=True)
    cluster.pass_s(2)
    leader, (first, second) = cluster.leader(), cluster.followers()
    cluster.nodes[cluster.leader(META_SHARD)].replicas[META_SHARD].core.transfer(
        leader, cluster.clock.us
    )
    cluster.pass_s(2)
    assert not objects(cluster.members[leader])
    cluster.disconnect(first, leader if is_own else second)
    cluster.pass_s(3)
    assert objects(cluster.members[leader])


@pytest.mark.parametrize("writes", [True, beyond("a hanging disk shows only after a write", False)])
def test_a_node_must_stay_while_the_disk_of_another_one_hangs(writes):
    cluster = Cluster()
    cluster.pass_s(1)
    hanging, stopping = cluster.followers()
    cluster.held.add(hanging)
    if writes:
        Client(cluster, stopping).ask("SET", "k", "v")
    cluster.pass_s(5)
    assert check(cluster, stopping)[0] == 412
