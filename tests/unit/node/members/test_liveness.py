"""The failure detector inside a node: what it is fed, what it sends and how, and what the node tells."""

import pytest

from quoit.base import limits
from quoit.detector.messages import Ping, PingAck, PingRequest
from quoit.detector.peer import EventKind, PeerState
from quoit.detector.settings import DetectorSettings
from quoit.node.config import PeerAddress
from quoit.node.frames import decode_frame
from quoit.node.links import Links
from quoit.node.rollback_guard import RollbackGuard, Standing
from quoit.quorum.agreement import Entry
from quoit.raft.messages import AppendEntries
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.letters import letters

WORDS = (Ping, PingRequest, PingAck)
DEAD_AFTER_US = 2_000_000


@pytest.fixture
def cluster():
    return Cluster(detector=DetectorSettings(dead_after_us=DEAD_AFTER_US))


def listen(cluster, number):
    """What the node traces from now on."""
    told = []
    cluster.members[number].liveness.trace = lambda event, /, **facts: told.append(
        (event, facts["peer"])
    )
    return told


def overhear(cluster):
    """(from, to, message) of the detectors, as they are delivered."""
    found = []

    def edit(source, target, frame):
        found.extend((source, target, one) for one in letters(frame) if isinstance(one, WORDS))
        return frame

    cluster.edit = edit
    return found


def kill(cluster):
    """A follower dies, and is dead for the others."""
    victim = cluster.follower()
    cluster.stop(victim)
    cluster.pass_ms(8_000)
    return victim, cluster.leader()


@pytest.mark.slow
def test_a_link_with_traffic_carries_no_pings(cluster):
    cluster.pass_ms(1_000)
    found = overhear(cluster)
    cluster.pass_ms(3_000)
    leader = cluster.leader()
    assert [one for one in found if leader in one[:2]] == []
    # The followers say nothing else to one another: a ping after 200 ms of silence, and its answer, both
    # ways, because here they do so at the same moment.
    assert 50 <= len(found) <= 60
    assert {type(one[2]) for one in found} == {Ping, PingAck}


def test_messages_of_the_detector_overtake_what_is_bulky(monkeypatch):
    monkeypatch.setattr(limits, "FRAME_BYTES_SOFT", 1_000)
    outbox = Links(RollbackGuard(Standing(1, 1, 0), {}))
    outbox.connected = {2: 0, 3: 0, 4: 0}
    bulk = AppendEntries(1, 0, 1, 0, 1, [Entry(1, 1, 0, b"e" * 5_000)])
    outbox.outgoing(2).core.append((0, bulk))
    outbox.send(2, 3, Ping(7, 1, 0), urgent=True)
    outbox.send(3, 3, Ping(8, 1, 0), urgent=True)
    outbox.send(4, 3, Ping(9, 1, 0), urgent=True)
    outbox.drop(4)
    ordinary, urgent = outbox.drain()
    assert [(peer, letters(decode_frame(payload))) for peer, payload in urgent] == [
        (2, [Ping(7, 1, 0)]),
        (3, [Ping(8, 1, 0)]),
    ]
    assert all(not decode_frame(payload).services for _, payload in ordinary)
    assert outbox.drain() == ([], [])


@pytest.mark.slow
def test_a_node_that_dies_is_suspect_unreachable_and_dead(cluster):
    victim = cluster.follower()
    leader = cluster.leader()
    told = listen(cluster, leader)
    liveness = cluster.members[leader].liveness
    cluster.stop(victim)
    assert liveness.state_of(victim) is PeerState.SUSPECT, "the connection tells at once"
    cluster.pass_ms(4_500)
    assert liveness.state_of(victim) is PeerState.UNREACHABLE
    cluster.pass_ms(3_000)
    assert liveness.state_of(victim) is PeerState.DEAD
    assert liveness.dead() == [victim]
    assert liveness.returned() == []
    names = ["peer_suspect", "peer_unreachable", "peer_dead"]
    assert told == [(name, victim) for name in names]
    assert [event.kind.value for event in liveness.recent if event.peer == victim][-3:] == [
        name.removeprefix("peer_") for name in names
    ]


@pytest.mark.slow
def test_the_dead_stay_dead_until_readmitted(cluster):
    victim, leader = kill(cluster)
    told = listen(cluster, leader)
    cluster.start(victim)
    cluster.pass_ms(1_000)
    liveness = cluster.members[leader].liveness
    assert liveness.dead() == liveness.returned() == [victim]
    peers = {peer.id: peer for peer in cluster.members[leader].status().peers}
    assert (peers[victim].state, peers[victim].returned, peers[victim].connected) == (
        "dead",
        True,
        True,
    )
    assert ("peer_returned", victim) in told
    liveness.readmit(victim)
    assert (liveness.dead(), liveness.returned()) == ([], [])
    assert told[-1] == ("peer_live_again", victim)
    cluster.pass_ms(1_000)
    assert liveness.state_of(victim) is PeerState.LIVE
    assert Client(cluster, victim).ask("SET", "k", "v") == b"+OK\r\n"


def test_what_the_cluster_holds_for_dead_is_dead_here_even_if_unknown(cluster):
    member = cluster.members[1]
    told = listen(cluster, 1)
    member.liveness.mark_dead(2)
    member.liveness.mark_dead(2)
    member.liveness.mark_dead(9)
    member.liveness.mark_dead(1)
    assert member.liveness.dead() == [2, 9]
    assert told == [("peer_marked_dead", 2), ("peer_marked_dead", 9)]
    cluster.pass_ms(500)
    assert member.liveness.returned() == [2], "it is alive and well, and still dead"
    member.peers.add(PeerAddress(9, "n9"))
    assert member.liveness.dead() == [2, 9]
    member.liveness.remove_peer(9)
    assert member.liveness.dead() == [2]


@pytest.mark.slow
def test_a_node_that_becomes_known_is_watched(cluster):
    member = cluster.members[1]
    member.peers.add(PeerAddress(4, "n4"))
    cluster.pass_ms(7_500)
    assert member.liveness.state_of(4) is PeerState.UNREACHABLE
    assert member.liveness.phi_of(4) > 8
    assert member.status().peers[3].state == "unreachable"


@pytest.mark.slow
def test_a_slow_disk_counts_while_it_writes_and_when_it_is_done(cluster):
    leader = cluster.leader()
    liveness = cluster.members[leader].liveness
    cluster.held = {leader}
    Client(cluster, leader).send("SET", "k", "v")
    cluster.pass_ms(800)
    assert liveness.health == 1
    cluster.clock.us += 60_000
    cluster.held = set()
    cluster.run()
    assert liveness.detector.health.sync_us == 850_000, "60 ms after the tick at 790"
    cluster.pass_ms(10_000)
    assert liveness.health == 0


@pytest.mark.slow
def test_lag_is_the_latest_tick_and_forgotten_after_a_while(cluster):
    member = cluster.members[1]
    assert member.status().event_loop_lag_us == 0
    cluster.clock.us += 70_000
    cluster.pass_ms(10)
    assert member.status().event_loop_lag_us == 70_000
    assert member.status().local_health == 1
    cluster.pass_ms(9_000)
    assert member.status().event_loop_lag_us == 70_000
    cluster.pass_ms(12_000)
    assert (member.status().event_loop_lag_us, member.status().local_health) == (0, 0)


@pytest.mark.slow
def test_a_node_alone_says_so_and_declares_nobody_dead(cluster):
    for other in (2, 3):
        cluster.disconnect(1, other)
    cluster.pass_ms(20_000)
    status = cluster.members[1].status()
    assert [peer.state for peer in status.peers] == ["live", "unreachable", "unreachable"]
    assert status.isolated
    assert cluster.members[2].liveness.dead() == [1]
    kinds = [event.kind for event in cluster.members[1].liveness.recent]
    assert EventKind.DEAD not in kinds


@pytest.mark.slow
def test_a_peer_is_watched_although_it_changed_its_group_during_a_pause():
    cluster = Cluster(4, founders=(1, 2, 3))
    cluster.stop(4)
    cluster.start(4)
    # Only its first tick finds that it shares no shard with node 1.
    cluster.clock.us += 60_000_000
    cluster.cut = {(1, peer) for peer in (2, 3, 4)}
    cluster.pass_s(15)
    assert cluster.members[4].liveness.state_of(1) is not PeerState.LIVE


@pytest.mark.slow
def test_a_dead_node_that_stops_again_is_no_longer_shown_as_returned(cluster):
    victim, leader = kill(cluster)
    cluster.start(victim)
    cluster.pass_ms(100)

    def shown():
        return [peer.id for peer in cluster.members[leader].status().peers if peer.returned]

    assert shown() == [victim]
    cluster.stop(victim)
    cluster.pass_s(6)
    assert shown() == []
