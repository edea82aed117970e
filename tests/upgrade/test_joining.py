"""A node asks an upgraded one to let it join, while any release leads the cluster's record."""

import pytest

from quoit.base.slots import META_SHARD
from quoit.cluster.changes import Raise
from tests.known_limits import beyond
from tests.unit.gateways.admin.test_used_tokens import join, post, routes_of
from tests.upgrade.releases import RELEASED, cluster_of, next_release, released

pytestmark = pytest.mark.slow

NEW, OLD = 1, 2
"""The upgraded node, and one with the older release."""


def mixed(first, older, leader):
    """A cluster that keeps the level of the release `first`."""
    cluster = cluster_of(dict.fromkeys((1, 2, 3), released(first)), way_back_us=1 << 50)
    cluster.pass_ms(3000)
    cluster.replace(OLD, released(older))
    cluster.replace(NEW, next_release(released(older).protocol))
    cluster.lead(leader, META_SHARD)
    return cluster


def test_an_older_leader_answers_the_change_that_precedes_a_join(old_commit, monkeypatch):
    """The first release refuses it. All others accept it, and keep their level."""
    cluster = mixed(old_commit, old_commit, OLD)
    token = post(cluster, routes_of(cluster, NEW).token, {}, tls=False)[1]["token"]
    record, proposals = cluster.members[NEW].cluster, []
    before, propose = record.state, record.propose

    def noting(change, done):
        proposal = propose(change, done)
        if change == Raise(0):
            proposals.append(proposal)
        return proposal

    monkeypatch.setattr(record, "propose", noting)
    assert join(cluster, token, "db4") == 201
    (proposal,) = proposals
    if old_commit == RELEASED[0]:
        assert proposal.refused
    else:
        assert proposal.outcome == "" and proposal.version >= before.version
    assert cluster.leader(META_SHARD) == OLD
    cluster.check_replicas()
    for member in cluster.members.values():
        assert member.cluster.state.node(4).host == "db4"
        assert getattr(member.cluster.state, "level", before.level) == before.level


def test_an_invalid_host_does_not_reach_an_older_leader():
    """It would accept the host. Older nodes that have joined would store it, and not start again."""
    cluster = mixed("8fa1eb08", "8fa1eb08", OLD)
    hosts = ("db4/24", "root@db4", "db4")
    token = post(cluster, routes_of(cluster, NEW).token, {}, tls=False)[1]["token"]
    assert [join(cluster, token, host) for host in hosts] == [409, 409, 201]


@pytest.mark.parametrize(
    ("first", "leader"),
    [
        ("aa8a51ee", OLD),
        ("f19666d", NEW),
        beyond("builds up to 8fa1eb08 note the use only from level 8 on", "f19666d", OLD),
    ],
)
def test_a_used_token_reveals_no_secret(first, leader):
    cluster = mixed(first, "8fa1eb08", leader)
    routes = routes_of(cluster, NEW)
    token = post(cluster, routes.token, {})[1]["token"]
    if join(cluster, token, "db4") != 201:
        pytest.fail("the token was not used")
    assert "secret" not in post(cluster, routes.trust.secrets, {}, token)[1]
