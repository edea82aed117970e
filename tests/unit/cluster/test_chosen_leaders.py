"""How long a node leads after `quoit shard leader`. In these clusters, 30 s stand for the ten minutes."""

import pytest

from tests.unit.cluster.test_observers import sealed_site


@pytest.fixture
def site():
    found = sealed_site(shards=1)
    found.settings(rebalance=False)
    found.wait(2)
    return found


def test_a_chosen_leader_stays_although_it_was_preferred_when_it_last_led(site):
    preferred, chosen, _ = site.state.shards[0].replicas
    for action in ("drain", "recommission"):
        for node in (preferred, chosen):
            site.command(action, f"n{node}")
            site.wait(3)
    assert site.cluster.leader() == preferred
    site.operate("leader", 0, chosen)
    site.wait(4)
    assert site.cluster.leader() == chosen


@pytest.mark.parametrize("event", ["reconnection", "members", "drain", "lead_zones"])
def test_some_events_return_the_shard_to_its_preferred_leader_early(site, event):
    preferred, chosen, other = site.state.shards[0].replicas
    site.operate("leader", 0, chosen)
    site.wait(2)
    assert site.cluster.leader() == chosen
    if event == "reconnection":
        site.cluster.disconnect(chosen, preferred)
        site.cluster.connect(chosen, preferred)
    elif event == "members":
        site.operate("remove-replica", 0, other)
    elif event == "drain":
        site.command("drain", f"n{chosen}")
    else:
        site.settings(lead_zones=f"n{preferred}")
    site.wait(3)
    assert site.cluster.leader() == preferred
