"""Shards without writes send no heartbeats of their own, and keep their leaders and leases."""

import random

import pytest

from quoit.base.errors import PeerFault
from quoit.node.services.shared_beats import Leads, SharedBeats, Shares, _encode
from quoit.paxos.messages import Accepted
from quoit.raft.messages import AppendEntriesReply
from tests.unit.node.harness import Client, Cluster

OK = b"+OK\r\n"
SHARDS = 12


@pytest.fixture
def cluster(consensus):
    made = Cluster(3, SHARDS, shared_beat_shards_min=2)
    made.pass_ms(400, tick_ms=20)
    return made


def shards_that_talk(cluster, milliseconds):
    """The shards whose replicas send messages within this time."""
    shards = set()

    def note(source, target, frame):
        shards.update(shard for shard, _ in frame.core)
        return frame

    cluster.edit = note
    cluster.pass_ms(milliseconds, tick_ms=20)
    cluster.edit = None
    return shards


def cores(cluster, shard):
    return [node.replicas[shard].core for node in cluster.nodes.values()]


def terms(cluster):
    return [core.term for shard in range(SHARDS) for core in cores(cluster, shard)]


def leading(cluster, shard):
    return cluster.nodes[cluster.leader(shard)].replicas[shard].core


def shard_of(cluster, key):
    return cluster.nodes[1].commands.router.shard(0, key)


def test_idle_shards_send_nothing_and_keep_their_leaders(cluster):
    before = terms(cluster)
    assert not shards_that_talk(cluster, 1500)
    assert terms(cluster) == before


def test_a_silent_leader_answers_reads_at_once(cluster):
    client = Client(cluster, cluster.leader(shard_of(cluster, b"k")))
    assert client.ask("SET", "k", "v") == OK
    cluster.pass_ms(1000, tick_ms=20)
    assert leading(cluster, shard_of(cluster, b"k")).silent
    assert client.replies.get(client.send("GET", "k")) == b"$1\r\nv\r\n"


def test_after_a_write_only_its_shard_talks_until_all_replicas_have_applied_it(cluster):
    shard = shard_of(cluster, b"k")
    assert Client(cluster, 1).ask("SET", "k", "v") == OK
    assert shards_that_talk(cluster, 200) == {shard}
    assert not shards_that_talk(cluster, 200)
    assert {core.applied_index for core in cores(cluster, shard)} == {
        leading(cluster, shard).last_index
    }


def test_a_leader_speaks_until_a_follower_has_heard_of_the_commit(cluster):
    shard = shard_of(cluster, b"k")
    follower = cluster.follower(shard)
    assert Client(cluster, cluster.leader(shard)).ask("SET", "k", "v") == OK

    def lose_heartbeats(source, target, frame):
        if target == follower:
            frame.core.clear()
        return frame

    cluster.edit = lose_heartbeats
    cluster.pass_ms(400, tick_ms=20)
    assert shards_that_talk(cluster, 200) == {shard}
    assert {core.applied_index for core in cores(cluster, shard)} == {
        leading(cluster, shard).last_index
    }


def test_the_silent_shards_of_a_node_that_is_cut_off_get_new_leaders_after_its_leases(cluster):
    old = [replica.core for replica in cluster.nodes[1].serving.values()]
    assert all(core.silent for core in old)
    cluster.cut |= {(1, 2), (1, 3), (2, 1), (3, 1)}
    cluster.pass_ms(300, tick_ms=20)
    assert not any(core.lease_valid(cluster.clock.us) for core in old)
    cluster.pass_ms(900, tick_ms=20)
    assert not cluster.nodes[1].serving
    assert {*cluster.nodes[2].serving, *cluster.nodes[3].serving} == set(range(SHARDS))


@pytest.mark.slow
def test_a_node_that_only_one_peer_cannot_hear_keeps_its_silent_shards(cluster):
    before = terms(cluster)
    cluster.cut |= {(1, 2), (2, 1)}
    cluster.pass_ms(1500, tick_ms=20)
    assert terms(cluster) == before


def test_silent_leaders_stay_in_office_if_answers_begin_to_take_longer_than_a_time_out(cluster):
    old = [replica.core for replica in cluster.nodes[1].serving.values()]
    cluster.slow |= {(2, 1), (3, 1)}
    on_their_way = []
    for _ in range(20):
        cluster.pass_ms(60, tick_ms=20)
        on_their_way.append(cluster.waiting)
        cluster.waiting = []
        if len(on_their_way) > 6:
            for source, _, payload in on_their_way.pop(0):
                cluster.nodes[1].on_frame(source, payload)
        assert all(core.is_leader for core in old)


def test_a_silent_leader_trusts_a_follower_again_after_a_late_reply_from_when_it_was_damaged(
    cluster, consensus
):
    core, follower = leading(cluster, 0), cluster.follower(0)
    reply = Accepted if consensus == "paxos" else AppendEntriesReply
    core.step(follower, reply(core.term, 0, True, core.last_index, 0, 0, False), cluster.clock.us)
    cluster.pass_ms(200, tick_ms=20)
    assert core.keeps_up(follower)


def test_a_silent_shard_whose_leader_steps_down_gets_another_one(cluster):
    core = leading(cluster, 0)
    term = core.term
    core.become_follower(term, 0, cluster.clock.us)
    core.suspended = True
    cluster.pass_ms(1000, tick_ms=20)
    assert leading(cluster, 0).term > term


def test_a_follower_that_has_moved_on_extends_no_lease(cluster):
    old = leading(cluster, 0)
    for number in cluster.followers(0):
        core = cluster.nodes[number].replicas[0].core
        core.become_follower(core.term + (1 << 16), 0, cluster.clock.us)

    def only_shared_beats(source, target, frame):
        frame.core.clear()
        return frame

    cluster.edit = only_shared_beats
    cluster.pass_ms(320, tick_ms=20)
    assert not old.lease_valid(cluster.clock.us)


@pytest.mark.slow
def test_shards_go_on_with_their_own_heartbeats_if_a_peer_knows_no_shared_ones(cluster):
    def older_release(source, target, frame):
        if 3 in (source, target):
            frame.services[:] = [one for one in frame.services if one[0] != SharedBeats.number]
        return frame

    cluster.stop(3)
    cluster.edit = older_release
    cluster.start(3)
    cluster.pass_ms(1200, tick_ms=20)
    before = terms(cluster)
    cluster.pass_ms(800, tick_ms=20)
    assert terms(cluster) == before
    assert not any(leading(cluster, shard).silent for shard in range(SHARDS))


@pytest.mark.slow
def test_a_follower_that_restarts_learns_what_is_committed_and_shares_again(cluster):
    shard = shard_of(cluster, b"k")
    follower = cluster.follower(shard)
    assert Client(cluster, 1).ask("SET", "k", "v") == OK
    cluster.pass_ms(300, tick_ms=20)
    cluster.power_off(follower)
    cluster.start(follower)
    cluster.pass_ms(1200, tick_ms=20)
    assert len({core.applied_index for core in cores(cluster, shard)}) == 1
    assert not shards_that_talk(cluster, 200)


def test_a_damaged_message_is_the_fault_of_the_peer(cluster):
    beats, rng = cluster.nodes[1].beats, random.Random(1)
    with pytest.raises(PeerFault):
        beats.received(2, _encode(Leads(1, b"\xc1")), cluster.clock.us)
    for _ in range(20):
        beats.received(2, _encode(Shares(rng.randrange(1 << 48), b"\xc1")), cluster.clock.us)
    assert not shards_that_talk(cluster, 200)
