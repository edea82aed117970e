"""An observer follows voters of another release."""

import pytest

from quoit.cluster.state import OBSERVERS_LEVEL
from tests.upgrade.releases import RELEASED, SHORT_LOGS, cluster_of


@pytest.mark.slow
@pytest.mark.parametrize("observer_is_old", [True, False])
def test_an_observer_catches_up_with_a_split_that_it_has_missed(old, new, observer_is_old):
    if old.protocol < OBSERVERS_LEVEL:
        pytest.skip("this release has no observers")
    voters, observer = (new, old) if observer_is_old else (old, new)
    # A cluster that began with the new release would have a level that keeps the old one out.
    cluster = cluster_of(
        dict.fromkeys((1, 2, 3, 4), old), 1 << 50, absent=(4,), founders=(1, 2, 3), **SHORT_LOGS
    )
    cluster.pass_ms(4000)
    outcomes = []

    def propose(change):
        cluster.members[1].cluster.propose(change, outcomes.append)
        cluster.pass_ms(2000)

    far = old.part("cluster.state").NodeRecord(id=4, name="n4", observer=True)
    propose(old.part("cluster.changes").Join(far))
    cluster.start_with(4, observer)
    cluster.pass_ms(2000)
    cluster.power_off(4)
    for number in (1, 2, 3):
        cluster.replace(number, voters)
    propose(voters.part("cluster.changes").BeginSplit(0))
    for number in range(30):
        assert cluster.client(1).ask("SET", f"key{number}", "v" * 3000) == b"+OK\r\n"
    cluster.start(4)
    cluster.check_replicas()
    assert outcomes == ["", ""]
    assert cluster.nodes[4].replicas.keys() == cluster.nodes[1].replicas.keys()
    assert len(cluster.members[4].cluster.state.shards) == 2
    assert all(one.core.members.observers == (4,) for one in cluster.nodes[1].replicas.values())


@pytest.mark.slow
@pytest.mark.parametrize("old_commit", RELEASED[-1:], indirect=True)
@pytest.mark.parametrize(
    "settings", [{}, {"consensus": "paxos", "quorum": "all"}], ids=["majority", "write-all"]
)
def test_the_level_waits_for_an_observer(old, new, settings):
    cluster = cluster_of(
        dict.fromkeys((1, 2, 3, 4), old), absent=(4,), founders=(1, 2, 3), **settings
    )
    cluster.pass_ms(2000)
    far = old.part("cluster.state").NodeRecord(id=4, name="n4", observer=True)
    cluster.members[1].cluster.propose(old.part("cluster.changes").Join(far), lambda outcome: None)
    cluster.pass_ms(1000)
    cluster.start(4)
    for number in (1, 2, 3):
        cluster.replace(number, new)
    assert cluster.client(4).ask("INCR", "count") == b":1\r\n"
    assert cluster.members[1].status().upgrade.held_by == {"n4": "runs an older release"}
    assert {cluster.sealed(number) for number in cluster.members} == {old.protocol}
    cluster.replace(4, new)
    cluster.check_replicas()
    assert {node.commands.level for node in cluster.nodes.values()} == {new.protocol}
    assert cluster.client(4).ask("INCR", "count") == b":2\r\n"
