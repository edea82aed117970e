"""Users and their rights beside nodes of an older release."""

import pytest

from quoit.base.slots import META_SHARD
from quoit.cluster.state import SECURITY_LEVEL
from quoit.data.rights import Rights
from quoit.data.users import UNDECIDED, Selector, is_undecided
from tests.contracts.shop import STOCK
from tests.known_limits import beyond
from tests.upgrade.releases import cluster_of, next_release, released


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


@pytest.mark.slow
@pytest.mark.parametrize(
    ("node", "leader"),
    [
        (2, 3),
        beyond("the older node does not send the user's rights", 1, 3),
        beyond("the older leader does not check them", 2, 1),
    ],
)
def test_a_user_with_limited_keys_adds_libraries_but_no_contract(node, leader):
    """d684bc00 is the last release that lets such a user add contracts."""
    old = released("d684bc00")
    new = next_release(old.protocol)
    cluster = cluster_of({1: old, 2: new, 3: new}, way_back_us=1 << 50)
    cluster.pass_ms(4000)
    cluster.lead(leader)
    client = cluster.client(node)
    client.session.rights = Rights("shop", (Selector(("+@all",), ("~shop:*",)),)).encoded
    plain = "#!lua name=plain\nredis.register_function('one', function() return 1 end)"
    if client.ask("FUNCTION", "LOAD", plain) != b"$5\r\nplain\r\n":
        pytest.fail("the library was not loaded")  # An AssertionError would pass for the limit.
    assert client.ask("FUNCTION", "LOAD", STOCK).startswith(b"-NOPERM")
