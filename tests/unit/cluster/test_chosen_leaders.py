"""How long a node leads after `quoit shard leader`. In these clusters, 30 s stand for the ten minutes."""

import pytest

from tests.unit.cluster.test_observers import sealed_site


@pytest.fixture
def site():
    found = sealed_site(shards=1)
    found.settings(rebalance=False)
    found.wait(2)
    return found


@pytest.mark.slow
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


def recommission_at_the_start_of_a_leadership(site, node, leader):
    """Let `leader` take over, and recommission `node` before the new leader's first check."""
    service = site.cluster.members[leader].leadership
    due_us = service.next_check_us
    site.until(lambda: service.next_check_us != due_us)
    site.operate("leader", 0, leader)
    site.command("recommission", f"n{node}")
    site.wait(3)


@pytest.mark.slow
def test_a_node_that_leads_again_notices_a_new_preferred_leader_in_its_first_second(site):
    preferred, second, third = site.state.shards[0].replicas
    site.command("drain", f"n{preferred}")
    site.wait(3)
    site.operate("leader", 0, third)
    recommission_at_the_start_of_a_leadership(site, preferred, second)
    assert site.cluster.leader() == preferred


@pytest.mark.slow
def test_a_node_that_leads_for_the_first_time_misses_such_a_change(site):
    preferred, _, third = site.state.shards[0].replicas
    site.command("drain", f"n{preferred}")
    site.wait(3)
    recommission_at_the_start_of_a_leadership(site, preferred, third)
    assert site.cluster.leader() == third
    site.operate("leader", 0, preferred)
    site.wait(3)
    assert site.cluster.leader() == preferred


@pytest.mark.slow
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


@pytest.mark.slow
def test_a_node_that_is_chosen_right_after_a_recommission_may_have_to_be_chosen_again(site):
    preferred, _, chosen = site.state.shards[0].replicas
    for node in (chosen, preferred):
        site.operate("leader", 0, node)
        site.wait(2)
    site.command("drain", f"n{preferred}")
    site.wait(3)
    service = site.cluster.members[chosen].leadership
    due_us = service.next_check_us
    site.until(lambda: service.next_check_us != due_us)
    site.command("recommission", f"n{preferred}")
    for leader in (preferred, chosen):
        site.operate("leader", 0, chosen)
        site.wait(3)
        assert site.cluster.leader() == leader


@pytest.mark.slow
@pytest.mark.parametrize("event", ["restart", "drain"])
def test_failed_offers_do_not_count_for_a_restarted_or_new_preferred_leader(site, event):
    cluster = site.cluster
    preferred, second, chosen = site.state.shards[0].replicas
    site.operate("leader", 0, chosen)
    site.wait(1)
    # In a quiet shard, a node whose disk hangs seems to keep up.
    cluster.held.add(preferred)
    site.wait(0.3)
    cluster.pass_s(3)
    cluster.disconnect(chosen, preferred)
    cluster.connect(chosen, preferred)
    cluster.pass_s(18)
    assert cluster.leader() == chosen
    assert cluster.members[chosen].leadership.retries[0][0] > cluster.clock.us + 10_000_000
    cluster.held.clear()
    if event == "restart":
        cluster.stop(preferred)
        cluster.start(preferred)
    else:
        site.insist("drain", f"n{preferred}")
    site.wait(3)
    assert cluster.leader() == (preferred if event == "restart" else second)
