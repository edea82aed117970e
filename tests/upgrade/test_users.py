"""Users are changed while a node of an older release leads the record."""

import pytest

from quoit.base.slots import META_SHARD
from quoit.cluster.state import SECURITY_LEVEL
from quoit.data.users import UNDECIDED, is_undecided
from tests.upgrade.releases import cluster_of


@pytest.mark.slow
def test_catching_up_works_or_says_that_the_upgrade_is_not_finished(old, new):
    cluster = cluster_of({1: new, 2: old, 3: old})
    cluster.pass_ms(4000)
    cluster.lead(2, META_SHARD)
    outcomes = []
    cluster.members[1].users.catch_up(outcomes.append)
    cluster.pass_ms(2000)
    (outcome,) = outcomes
    assert "finish the upgrade" in outcome if old.protocol < SECURITY_LEVEL else not outcome


@pytest.mark.slow
@pytest.mark.parametrize("leader", [1, 2])
def test_a_password_stays_undecided_until_a_rule_names_it(old, new, leader):
    if old.protocol < SECURITY_LEVEL:
        pytest.skip("this release has no users")
    releases = {1: new, 2: old, 3: old}
    cluster = cluster_of(releases)
    cluster.pass_ms(4000)
    cluster.lead(leader, META_SHARD)

    def undecided_after(node, rule, *first):
        part, outcomes = releases[node].part, []
        user = part("data.users").User(*first)
        change = part("cluster.changes").ChangeUser("default", (rule,), user)
        cluster.members[node].users.change(change, outcomes.append)
        cluster.pass_ms(2000)
        assert outcomes == [""]
        cluster.check_replicas()
        return [is_undecided(one.users.all["default"]) for one in cluster.members.values()]

    assert all(undecided_after(1, "+get", True, True, UNDECIDED.passwords))
    assert all(undecided_after(3, "+set"))
    assert not any(undecided_after(3, "nopass"))
