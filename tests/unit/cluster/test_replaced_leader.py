"""The record's leader is frozen and replaced. When it goes on, it reaches other nodes before it hears of its
successor."""

import pytest

from quoit.base.slots import META_SHARD
from quoit.cluster.changes import (
    BeginJob,
    BeginSplit,
    ChangeUser,
    DeleteUsers,
    EndJob,
    Join,
    Raise,
    SetState,
)
from quoit.cluster.observed import fingerprint
from quoit.cluster.splits import SplitRequest
from quoit.cluster.state import DEAD, REMOVED, SECURITY_LEVEL, Job, NodeRecord
from quoit.data.users import User
from quoit.placement.plan import Step
from quoit.wire.handshake import PROTOCOL
from tests.known_limits import beyond
from tests.unit.cluster.site import Site
from tests.unit.node.damage.test_wrong_record import Remembering
from tests.unit.node.harness import Cluster
from tests.unit.node.splits.test_merging import lead

pytestmark = pytest.mark.slow


class Frozen:
    """A node, by default the leader of the record, whose process stands still from now on."""

    def __init__(self, cluster, number=0):
        self.cluster = cluster
        self.number = number or cluster.leader(META_SHARD)
        self.since_us = cluster.clock.us
        self.member = cluster.members.pop(self.number)
        del cluster.nodes[self.number]

    def thaw(self, *first):
        """The node closes its connections, and gets new ones with the `first` nodes."""
        cluster, member, now_us = self.cluster, self.member, self.cluster.clock.us
        cluster.members[self.number], cluster.nodes[self.number] = member, member.node
        member.long_work.was_away(now_us - self.since_us, now_us, frozen=True)
        for other in sorted(cluster.nodes.keys() - {self.number}):
            cluster.disconnect(self.number, other)
        for other in first:
            cluster.connect(self.number, other)


def apply(cluster, *changes):
    outcomes = []
    for change in changes:
        cluster.members[cluster.leader(META_SHARD)].cluster.propose(change, outcomes.append)
        cluster.run()
    assert outcomes == [""] * len(changes)


@pytest.mark.parametrize("settings", [{}, {"lease_enabled": False}, {"shards": 12}])
@pytest.mark.parametrize("protocol", ["raft", "paxos"])
def test_it_does_not_stop_a_node_that_was_taken_back(protocol, settings):
    """A node whose record is current refuses removed nodes, which stops them for good."""
    cluster = Cluster(
        4, absent=(4,), founders=(1, 2, 3), meta_shard=True, consensus=protocol, **settings
    )
    cluster.pass_s(1)
    apply(cluster, Join(NodeRecord(id=4, name="n4", peer_port=4)), SetState(4, REMOVED))
    cluster.pass_s(4)
    record = cluster.members[cluster.leader(META_SHARD)].cluster
    assert record.refuses(4)
    assert record.is_current(cluster.clock.us)
    frozen = Frozen(cluster)
    cluster.pass_s(6)
    apply(cluster, SetState(4, DEAD))
    frozen.thaw()
    assert not record.is_current(cluster.clock.us)


@pytest.mark.parametrize("seconds", [7, beyond("its reports outlast a short pause", 1)])
def test_it_does_not_go_on_with_a_job_that_was_cancelled(seconds):
    site = Site(size=6, shards=1)
    cluster = site.cluster
    site.settings(rebalance=False, split=False)
    for node in (4, 5, 6):
        site.join(node)
        site.wait(1)
        site.operate("move", 0, node, source=node - 3)
    site.until(lambda: set(site.state.shard(0).replicas) == {4, 5, 6})
    site.wait(2)
    lead(cluster, META_SHARD, 1)
    lead(cluster, 0, 4)
    site.wait(1)
    cluster.stop(2)  # The job waits for this node.
    job = Job(id=0, kind="rebalance", steps=(Step(0, 2, 5, 0),))
    apply(cluster, BeginJob(job, placed_for=fingerprint(site.state)))
    site.wait(1)
    frozen = Frozen(cluster)
    cluster.start(2)
    site.until(lambda: any(one.cluster.leads for one in cluster.members.values()))
    apply(cluster, EndJob(site.state.running().id, "cancelled"))
    site.wait(seconds)
    frozen.thaw(4)
    cluster.connect(1, 2)
    cluster.slow.add((2, 1))
    site.wait(2)
    assert set(site.members_of(0)) == {4, 5, 6}


def test_it_requests_no_split_even_after_a_short_pause():
    site = Site(size=3, shards=1)
    cluster = site.cluster
    site.settings(rebalance=False, split=False)
    site.wait(3)
    apply(cluster, BeginSplit(0))
    frozen = Frozen(cluster)
    sent = []
    frozen.member.rebalancer._send = lambda node, message: sent.append(type(message))
    site.wait(2)
    frozen.thaw()
    frozen.member.rebalancer.tick(cluster.clock.us)
    assert frozen.member.cluster.leads
    assert SplitRequest not in sent


def test_it_seals_no_directory_while_a_new_node_holds_the_level():
    cluster = Cluster(
        5, absent=(5,), founders=(1, 2, 3, 4), meta_shard=True, sealed=PROTOCOL - 1, upgraded_us=0,
        way_back_us=8_000_000,
    )  # fmt: skip
    cluster.pass_s(2)
    frozen = Frozen(cluster)
    cluster.pass_s(2)
    apply(cluster, Join(NodeRecord(id=5, name="n5", peer_port=5)))
    cluster.settings["hold_level"] = True
    cluster.start(5)
    cluster.pass_s(5)
    frozen.thaw(2, 3, 4, 5)
    for other in (2, 3, 4):
        cluster.turn(other)
    cluster.step()
    cluster.pass_s(2)
    assert {one.levels.wanted for one in cluster.members.values()} == {PROTOCOL - 1}


def test_it_does_not_bring_a_deleted_user_back_to_a_node_that_has_just_started():
    cluster = Remembering(4, founders=(1, 2, 3, 4))
    cluster.pass_s(3)
    node = next(id for id, one in cluster.nodes.items() if META_SHARD not in one.replicas)
    apply(cluster, Raise(SECURITY_LEVEL), ChangeUser("shop", ("on",), User()))
    frozen = Frozen(cluster)
    cluster.pass_s(6)
    apply(cluster, DeleteUsers(("shop",)))
    cluster.records[node] = cluster.members[node].cluster.state
    cluster.stop(node)
    cluster.start(node)
    for other in sorted(cluster.nodes.keys() - {node}):
        cluster.disconnect(node, other)
    frozen.thaw(node)
    cluster.pass_s(2)
    assert not cluster.members[node].users.all


@pytest.mark.parametrize("settings", [{}, {"lease_enabled": False}, {"shards": 12}])
@pytest.mark.parametrize("protocol", ["raft", "paxos"])
def test_answers_that_waited_during_a_short_pause_do_not_make_its_record_current(
    protocol, settings
):
    """After less than five seconds, a node keeps its connections and reads what has waited in them."""
    cluster = Cluster(
        4, absent=(4,), founders=(1, 2, 3), meta_shard=True, consensus=protocol, **settings
    )
    cluster.pass_s(1)
    apply(cluster, Join(NodeRecord(id=4, name="n4", peer_port=4)), SetState(4, REMOVED))
    cluster.pass_s(4)
    leader = cluster.leader(META_SHARD)
    cluster.slow |= {(other, leader) for other in cluster.followers(META_SHARD)}
    cluster.pass_ms(130)
    answers, cluster.waiting = cluster.waiting, []
    frozen = Frozen(cluster)
    cluster.pass_s(4)
    apply(cluster, SetState(4, DEAD))
    member, now_us = frozen.member, cluster.clock.us
    member.long_work.was_away(now_us - frozen.since_us, now_us)
    for source, _, payload in answers:
        member.node.on_frame(source, payload)
    assert member.cluster.leads
    assert not member.cluster.is_current(now_us)


def test_it_does_not_confirm_the_record_of_a_node_that_was_frozen_with_it():
    """That node would stop the one that was taken back. A machine may have several nodes."""
    cluster = Cluster(
        5, absent=(5,), founders=(1, 2, 3, 4), meta_shard=True, election_timeout_us=1_000_000
    )
    cluster.pass_s(3)
    apply(cluster, Join(NodeRecord(id=5, name="n5", peer_port=5)), SetState(5, REMOVED))
    cluster.pass_s(2)
    node = next(id for id, one in cluster.nodes.items() if META_SHARD not in one.replicas)
    frozen, neighbour = Frozen(cluster), Frozen(cluster, node)
    cluster.pass_s(6)
    apply(cluster, SetState(5, DEAD))
    frozen.thaw()
    cluster.pass_ms(10)
    neighbour.thaw(frozen.number)
    cluster.pass_ms(1500)
    record = neighbour.member.cluster
    assert record.refuses(5)
    assert not record.is_current(cluster.clock.us)


@pytest.mark.parametrize("asks", ["a backup", "a new connection"])
def test_it_does_not_bring_a_deleted_user_back_after_it_has_stepped_down(asks):
    """The node that has just started still takes it for the leader."""
    cluster = Remembering(4, founders=(1, 2, 3, 4))
    cluster.pass_s(3)
    node = next(id for id, one in cluster.nodes.items() if META_SHARD not in one.replicas)
    apply(cluster, Raise(SECURITY_LEVEL), ChangeUser("shop", ("on",), User()))
    frozen = Frozen(cluster)
    cluster.pass_s(6)
    apply(cluster, DeleteUsers(("shop",)))
    cluster.records[node] = cluster.members[node].cluster.state
    cluster.stop(node)
    cluster.start(node)
    for other in sorted(cluster.nodes.keys() - {node}):
        cluster.disconnect(node, other)
    frozen.thaw(node)
    cluster.pass_s(1)
    assert not frozen.member.cluster.leads
    assert not cluster.members[node].users.all
    if asks == "a backup":
        cluster.members[node].cluster.ask_peers()
    else:
        cluster.disconnect(node, frozen.number)
        cluster.connect(node, frozen.number)
    cluster.pass_s(1)
    assert not cluster.members[node].users.all


@pytest.mark.parametrize("protocol", ["raft", "paxos"])
def test_a_leader_without_leases_is_current_while_its_only_follower_waits_for_a_snapshot(protocol):
    cluster = Remembering(3, consensus=protocol, lease_enabled=False)
    cluster.pass_s(3)
    leader = cluster.leader(META_SHARD)
    late, lost = cluster.followers(META_SHARD)
    cluster.records[late] = cluster.members[late].cluster.state
    cluster.stop(late)
    apply(cluster, Raise(SECURITY_LEVEL), ChangeUser("shop", ("on",), User()))
    core = cluster.nodes[leader].replicas[META_SHARD].core
    core.compact(core.commit_index)
    cluster.disks[late].free_bytes = lambda: 0
    cluster.start(late)
    cluster.stop(lost)
    cluster.pass_s(1)
    cluster.stop(late)
    cluster.start(late)
    cluster.pass_s(3)
    assert cluster.members[leader].cluster.leads
    assert not cluster.members[late].users.expects_news


@pytest.mark.parametrize("settings", [{}, {"lease_enabled": False}])
@pytest.mark.parametrize("protocol", ["raft", "paxos"])
def test_a_leader_that_sends_only_shared_beats_is_current(protocol, settings):
    cluster = Cluster(3, meta_shard=True, consensus=protocol, shards=12, **settings)
    cluster.pass_s(3)
    member = cluster.members[cluster.leader(META_SHARD)]
    for _ in range(20):
        cluster.pass_ms(100, tick_ms=50)
        assert member.node.replicas[META_SHARD].core.silent
        assert member.cluster.is_current(cluster.clock.us)


@pytest.mark.parametrize("protocol", ["raft", "paxos"])
def test_a_new_leader_does_not_stop_a_node_that_was_taken_back_before_its_next_tick(protocol):
    """The power fails before any node has saved its copy, so only the logs have the change."""
    cluster = Remembering(4, absent=(4,), founders=(1, 2, 3), consensus=protocol)
    cluster.pass_s(1)
    apply(cluster, Join(NodeRecord(id=4, name="n4", peer_port=4)), SetState(4, REMOVED))
    cluster.pass_s(1)
    cluster.records = {number: one.cluster.state for number, one in cluster.members.items()}
    apply(cluster, SetState(4, DEAD))
    for number in (1, 2, 3):
        cluster.power_off(number)
    for number in (1, 2, 3):
        cluster.start(number)
    for _ in range(300):
        if any(META_SHARD in node.serving for node in cluster.nodes.values()):
            break
        cluster.pass_ms(10)
    record = cluster.members[cluster.leader(META_SHARD)].cluster
    assert record.is_current(cluster.clock.us)
    assert not record.refuses(4)
