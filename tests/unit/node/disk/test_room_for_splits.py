"""The new half of a split serves only after a flush, so a split waits while full disks prevent that."""

import pytest

from quoit.node.frames import Frame, encode_frame
from tests.known_limits import beyond
from tests.unit.node.disk.test_full_disk import fill
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.splits.test_splitting import HALF, OK

ONE = b"$1\r\n1\r\n"


def split_beside(cluster, full, still):
    """Begin a split while the disks of some nodes are full, and the flushes of some do not end. The key `a`
    belongs to the new half."""
    client = Client(cluster, cluster.leader())
    assert client.ask("SET", "a", "1") == OK
    cluster.still.update(still)
    if full:
        fill(cluster, *full)
    cluster.pass_ms(500)
    assert cluster.members[cluster.leader()].splitting.begin(0, HALF, 1, 0) == ""
    cluster.pass_ms(4_000, 20)
    return client


def epochs(cluster):
    return {node.replicas[0].state.epoch for node in cluster.nodes.values()}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("settings", "full", "away"),
    [
        ({"size": 1}, [1], []),
        ({}, [2, 3], []),
        ({}, [2], [3]),
        ({"consensus": "paxos", "quorum": "all"}, [3], []),
    ],
)
def test_a_split_waits_until_a_quorum_has_room_to_flush(settings, full, away):
    cluster = Cluster(**settings)
    for number in away:
        cluster.stop(number)
    cluster.pass_ms(1_000)
    client = split_beside(cluster, full, full)
    assert client.ask("GET", "a") == ONE
    assert client.ask("DEL", "a") == b":1\r\n"
    assert epochs(cluster) == {0}
    assert not cluster.members[cluster.leader()].splitting.in_a_hurry
    cluster.still.clear()
    cluster.pass_ms(1_000)
    assert epochs(cluster) == {1}
    assert client.ask("EXISTS", "a") == b":0\r\n"


@pytest.mark.slow
@pytest.mark.parametrize(
    ("full", "still"), [([3], [3]), ([1, 2, 3], []), ([], [2, 3]), ([1, 2, 3], [3])]
)
def test_a_split_waits_for_no_other_full_or_slow_disks(full, still):
    cluster = Cluster()
    split_beside(cluster, full, still)
    assert epochs(cluster) == {1}


def test_the_new_half_waits_if_the_disk_fills_after_the_first_flush():
    cluster = Cluster(1)
    client = Client(cluster, 1)
    client.ask("SET", "a", "1")
    cluster.members[1].splitting.begin(0, HALF, 1, 0)
    cluster.held.add(1)
    cluster.pass_ms(100)
    cluster.still.add(1)
    fill(cluster)
    cluster.held.clear()
    cluster.pass_ms(100)
    ticket = client.send("GET", "a")
    cluster.pass_ms(6_000, 50)
    assert client.replies[ticket].startswith(b"-CLUSTERDOWN")
    cluster.still.clear()
    cluster.pass_ms(1_000)
    assert client.ask("GET", "a") == ONE


def check_waits_for_the_flushes(cluster, client):
    cluster.pass_ms(4_000, 20)
    assert epochs(cluster) == {0}
    assert client.ask("DEL", "a") == b":1\r\n"
    cluster.still.clear()
    cluster.pass_ms(1_000)
    assert epochs(cluster) == {1}


@pytest.mark.slow
@pytest.mark.parametrize(
    ("settings", "full"), [({}, [2, 3]), ({"consensus": "paxos", "quorum": "all"}, [3])]
)
def test_a_split_still_waits_after_a_full_node_has_reconnected(settings, full):
    cluster = Cluster(**settings)
    client = split_beside(cluster, full, full)
    leader = cluster.leader()
    cluster.disconnect(leader, 3)
    cluster.pass_ms(50)
    cluster.connect(leader, 3)
    check_waits_for_the_flushes(cluster, client)


@pytest.mark.slow
@pytest.mark.parametrize(
    ("settings", "full", "away_ms"),
    [
        ({}, [2, 3], 1_000),
        ({}, [2, 3], 3_020),
        ({}, [2, 3], 4_000),
        ({"consensus": "paxos", "quorum": "all"}, [3], 100),
    ],
)
def test_a_split_waits_for_a_full_node_that_was_away_when_it_began(settings, full, away_ms):
    cluster = Cluster(**settings)
    client = Client(cluster, 1)
    assert client.ask("SET", "a", "1") == OK
    cluster.still.update(full)
    fill(cluster, *full)
    cluster.pass_ms(500)
    leader = cluster.leader()
    cluster.disconnect(leader, 3)
    assert cluster.members[leader].splitting.begin(0, HALF, 1, 0) == ""
    cluster.pass_ms(away_ms, 20)
    cluster.connect(leader, 3)
    # A heartbeat may overtake the news of the full disk.
    cluster.deliver(3, leader, encode_frame(Frame()))
    check_waits_for_the_flushes(cluster, client)


@pytest.mark.slow
def test_a_split_does_not_count_on_a_flush_from_before_its_wait():
    cluster = Cluster(consensus="paxos", quorum="all")
    client = split_beside(cluster, [3], [3])
    other = min(cluster.followers())
    cluster.still.add(other)
    fill(cluster, other)
    cluster.still.remove(3)
    check_waits_for_the_flushes(cluster, client)


@pytest.mark.slow
def test_a_split_goes_on_if_the_answer_of_a_full_node_was_lost():
    cluster = Cluster()
    split_beside(cluster, [2, 3], [2, 3])
    cluster.cut.add((3, 1))
    cluster.still.remove(3)
    cluster.pass_ms(50)
    cluster.cut.clear()
    cluster.pass_ms(7_000, 20)
    assert epochs(cluster) == {1}


@pytest.mark.slow
def test_a_long_wait_neither_piles_up_requests_nor_repeats_flushes():
    cluster = Cluster(consensus="paxos", quorum="all")
    split_beside(cluster, [3], [3])
    disks = [node.disk for node in cluster.nodes.values()]
    before = [(len(disk._waiting), disk.compaction.token) for disk in disks]
    cluster.pass_s(7)
    assert [(len(disk._waiting), disk.compaction.token) for disk in disks] == before


def test_a_split_does_not_wait_for_a_node_that_is_away():
    cluster = Cluster()
    cluster.stop(cluster.follower())
    assert cluster.members[cluster.leader()].splitting.begin(0, HALF, 1, 0) == ""
    cluster.pass_ms(200)
    assert epochs(cluster) == {1}


@pytest.mark.slow
@pytest.mark.parametrize("size", [3, beyond("a split does not wait for a disk that has room", 2)])
def test_the_new_half_serves_while_the_flush_of_one_voter_hangs(size):
    cluster = Cluster(size)
    client = split_beside(cluster, [], [cluster.follower()])
    ticket = client.send("GET", "a")
    cluster.pass_s(6)
    cluster.still.clear()
    cluster.pass_s(2)
    if client.ask("GET", "a") != ONE:
        pytest.fail("the end of the flush has not helped")
    assert client.replies[ticket] == ONE
