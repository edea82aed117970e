"""A node that should not lead offers its shards to another one, whose slow disk makes it pass them back."""

import pytest

from tests.unit.cluster.test_observers import sealed_site
from tests.unit.node.harness import Client

pytestmark = pytest.mark.slow
SYNC_MS = 1500


@pytest.fixture(params=["raft", "paxos"])
def site(request):
    found = sealed_site(size=3, shards=1, consensus=request.param)
    found.wait(2)
    return found


def write_while_n1_is_slow(cluster, seconds, every_ms):
    """Return the replies to the writes, and how many transfers of the shard have begun."""
    cluster.held.add(1)
    client, transfers, writing_ms = Client(cluster, 3), set(), 0
    for now_ms in range(0, seconds * 1000, 50):
        if now_ms % every_ms == 0:
            client.send("INCR", "a")
        cluster.pass_ms(50, tick_ms=50)
        writing_ms += 50 * (1 in cluster.writes)
        if writing_ms >= SYNC_MS:
            writing_ms = 0
            cluster.persist(1)
        cores = [node.replicas[0].core for node in cluster.nodes.values()]
        transfers |= {core.transfer_deadline_us for core in cores if core.transfer_to}
    return list(client.replies.values()), len(transfers)


def drain_the_others(site):
    for name in ("n2", "n3"):
        site.insist("drain", name)
    site.wait(2)


@pytest.mark.parametrize("every_ms", [200, 3000])
def test_a_drained_node_offers_its_shard_less_and_less_often(site, every_ms):
    drain_the_others(site)
    write_while_n1_is_slow(site.cluster, 30, every_ms)
    _, transfers = write_while_n1_is_slow(site.cluster, 20, every_ms)
    assert transfers <= 3
    site.cluster.held.clear()
    site.until(lambda: 0 in site.cluster.nodes[1].serving, 62)


def test_failed_offers_do_not_delay_the_one_to_a_recommissioned_node(site):
    drain_the_others(site)
    write_while_n1_is_slow(site.cluster, 20, 200)
    (other,) = {2, 3} - {site.cluster.leader()}
    site.command("recommission", f"n{other}")
    site.until(lambda: 0 in site.cluster.nodes[other].serving, 5)


def fill_the_others(site):
    for number in (2, 3):
        site.cluster.disks[number].free_bytes = lambda: 2 << 20
    site.until(lambda: 0 in site.cluster.nodes[1].serving)
    site.wait(2)


def test_a_slow_leader_keeps_its_shard_if_the_others_are_full(site):
    fill_the_others(site)
    replies, transfers = write_while_n1_is_slow(site.cluster, 8, 500)
    assert {reply[:1] for reply in replies} == {b":"}
    assert not transfers


def test_a_leader_whose_disk_hangs_for_good_hands_over_to_a_full_node(site):
    fill_the_others(site)
    site.cluster.held.add(1)
    site.wait(13)
    assert site.cluster.leader() != 1
