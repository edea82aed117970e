"""What a node reports while its peers run another release."""

import pytest

from tests.known_limits import beyond
from tests.upgrade.releases import cluster_of, next_release, released


@pytest.mark.slow
def test_a_node_that_catches_up_slowly_names_the_leader(old, new):
    """The oldest releases do not say which voters are behind."""
    cluster = cluster_of({1: old, 2: old, 3: new}, way_back_us=1 << 50)
    cluster.lead(2)
    cluster.stop(3)
    cluster.lead(1)
    frames, deliver = old.part("node.frames"), cluster.deliver

    def deliver_no_entries(source, target, payload):
        if target == 3:
            frame = frames.decode_frame(payload)
            frame.core[:] = [one for one in frame.core if not getattr(one[1], "entries", ())]
            payload = frames.encode_frame(frame)
        deliver(source, target, payload)

    cluster.deliver = deliver_no_entries
    cluster.start(3)
    cluster.pass_ms(6000)
    assert cluster.client(3).ask("SET", "key", "value") == b"+OK\r\n"
    assert cluster.members[3].status().shards[0].leader == 1
    cluster.deliver = deliver
    cluster.pass_ms(2000)
    assert cluster.members[3].status().shards[0].leader == 1


@pytest.mark.slow
def test_a_write_all_follower_of_86ac28cd_is_ready_although_its_reads_wait():
    """This is a limit that the manual states. The follower trusts a leader that names the frozen voter."""
    old = released("86ac28cd")
    releases = {1: old, 2: next_release(old.protocol), 3: old}
    cluster = cluster_of(releases, way_back_us=1 << 50, quorum="all", consensus="paxos")
    cluster.pass_ms(1000)
    cluster.lead(1)
    cluster.slow = {(2, 1), (3, 1)}
    assert cluster.client(1).ask("SET", "key", "value") is None
    cluster.slow |= {(1, 2), (1, 3)}
    cluster.pass_ms(7000)
    assert cluster.nodes[2].replicas[0].core.is_leader
    for number, is_ready in ((2, False), (3, True)):
        releases[number].load("gateways.admin.health")
        health = releases[number].part("gateways.admin.health")
        status = cluster.members[number].status()
        assert cluster.client(number).ask("GET", "key") is None
        assert all(health.readiness(status, False).values()) == is_ready
        assert "still catching up: n1" in health.losses(status)[0]
    cluster.release()
    cluster.pass_ms(3000)
    assert cluster.client(3).ask("GET", "key") == b"$5\r\nvalue\r\n"


@pytest.mark.slow
@pytest.mark.parametrize(
    "first", ["aa8a51ee", beyond("only nodes that block the next rise are named", "6bffdb3")]
)
def test_the_status_names_older_nodes_in_a_second_upgrade(first):
    """If the cluster began with 6bffdb3, the level of its first upgrade has not risen yet."""
    old = released("aa8a51ee")
    cluster = cluster_of(dict.fromkeys((1, 2, 3), released(first)), way_back_us=1 << 40)
    cluster.pass_ms(3000)
    for number in (1, 2, 3):
        cluster.replace(number, old)
    cluster.replace(1, next_release(old.protocol))
    cluster.pass_ms(6000)
    assert list(cluster.members[1].status().upgrade.held_by) == ["n2", "n3"]
