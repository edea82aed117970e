"""When a replica whose digest differs gives its data up, and what that costs."""

import msgspec
import pytest

from quoit.backup.survivors import Remains
from quoit.base.errors import Diverged
from tests.known_limits import beyond
from tests.unit.node.damage.test_digests import corrupt, counted, stopped_with_wrong_data
from tests.unit.node.damage.test_lost_engine import SHORT, fill, lose_engine
from tests.unit.node.damage.test_survivors import survivor
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.members.test_membership import begin, finish
from tests.unit.node.splits.test_merging import lead
from tests.unit.node.splits.test_splitting import HALF

VALUE = b"$5\r\nvalue\r\n"


def with_a_key(size=3, voters=3, **settings):
    """Returns the cluster and its leader."""
    cluster = Cluster(size, replication_factor=voters, **settings)
    Client(cluster, cluster.leader()).ask("SET", "k500", "value")
    cluster.pass_ms(200)
    return cluster, cluster.leader()


def with_a_learner(voters):
    """Returns the cluster, its leader, and the leader's core."""
    cluster, leader = with_a_key(voters + 1, voters)
    core = cluster.nodes[leader].replicas[0].core
    (learner,) = set(cluster.nodes).difference(core.members.voters)
    core.change(core.members.with_learner(learner), cluster.clock.us)
    cluster.pass_ms(600)
    return cluster, leader, core


def hear(cluster, leader, digests):
    for node, digest in digests.items():
        cluster.nodes[node].replicas[0].frozen_at = 1
        cluster.members[leader].digests._compare(0, 1, node, digest)


def outvote(cluster, leader):
    with pytest.raises(Diverged):
        hear(cluster, leader, dict.fromkeys(cluster.nodes, b"right") | {leader: b"wrong"})


def restart(cluster, node):
    cluster.engines[node].flush()
    cluster.power_off(node)
    cluster.start(node)


@pytest.mark.slow
def test_a_leader_keeps_its_data_if_no_majority_agrees():
    """It may have the only right ones."""
    cluster, leader = with_a_key(digest_interval_us=3_000_000)
    for node in cluster.followers():
        engine = cluster.engines[node]
        key, value = next(engine.scan(b"m", b"n"))
        engine.write([([], {key: value[:-1] + b"%d" % node})])
    with pytest.raises(Diverged) as stop:
        cluster.pass_s(4)
    restart(cluster, leader)
    cluster.settle()
    cluster.pass_ms(500)
    lead(cluster, 0, leader)
    assert Client(cluster, leader).ask("GET", "k500") == VALUE
    assert "no majority" in str(stop.value)


@pytest.mark.parametrize("is_down", [False, beyond("the leader waits for the third digest", True)])
def test_a_difference_between_two_of_three_voters_is_reported(is_down):
    """docs/explanation/storage-and-damage.md states this limit."""
    cluster, _ = with_a_key(digest_interval_us=500_000)
    wrong, third = cluster.followers()
    if is_down:
        cluster.power_off(third)
    corrupt(cluster, wrong)
    try:
        cluster.pass_s(2)
    except Diverged:
        return
    assert counted(cluster, "digests_differ")


def test_a_learner_does_not_decide_a_tie_among_four_voters():
    """A move has four voters for a while. The learner only repeats the leader's data."""
    cluster, leader, core = with_a_learner(4)
    right = [node for node in core.members.voters if node != leader][:2]
    hear(cluster, leader, dict.fromkeys(cluster.nodes, b"wrong") | dict.fromkeys(right, b"right"))
    cluster.run()
    assert not counted(cluster, "digests_differ")


def test_a_leader_that_differs_while_it_adds_the_third_voter_can_lead_again():
    """The other voter needs its vote, and lacks its last entry."""
    cluster, leader, core = with_a_learner(2)
    cluster.cut |= {(leader, node) for node in cluster.followers()}
    core.change(core.members.with_voter(*core.members.learners), cluster.clock.us)
    cluster.run()
    outvote(cluster, leader)
    restart(cluster, leader)
    cluster.settle()


@pytest.mark.parametrize("wait_ms", [0, 100])
def test_one_of_two_keeps_its_data_although_it_has_missed_the_removal_of_the_third(wait_ms):
    """An older release would take a verdict for that of a majority. The next comparison stops it."""
    cluster, leader = with_a_key(digest_interval_us=3_000_000)
    right, third = cluster.followers()
    core = cluster.nodes[leader].replicas[0].core
    corrupt(cluster, leader)
    hear(cluster, leader, {right: b"right"})
    cluster.disconnect(leader, right)
    core.change(core.members.without(third), cluster.clock.us)
    cluster.run()
    cluster.pass_ms(wait_ms)
    cluster.connect(leader, right)
    hear(cluster, leader, {leader: b"wrong"})
    with pytest.raises(Diverged, match=f"remove-replica 0 {right}"):
        cluster.pass_s(4)
    assert not cluster.nodes[right].replicas[0].state.incomplete


@pytest.mark.slow
def test_a_late_digest_does_not_stop_a_repaired_replica_again():
    cluster, leader = with_a_key(5, 5)
    wrong, slow, *others = cluster.followers()
    hear(cluster, leader, dict.fromkeys([leader, *others], b"right") | {wrong: b"wrong"})
    with pytest.raises(Diverged):
        cluster.run()
    restart(cluster, wrong)
    cluster.pass_ms(600)
    assert cluster.nodes[wrong].counters["snapshots_installed"] == 1
    hear(cluster, leader, {slow: b"right"})
    cluster.run()
    assert counted(cluster, "digests_differ") == 1


@pytest.mark.slow
@pytest.mark.parametrize("quorum", ["majority", "all"])
def test_a_leader_that_differs_may_be_the_only_one_to_have_applied_a_split(quorum):
    cluster, leader = with_a_key(quorum=quorum)
    cluster.members[leader].splitting.begin(0, HALF, 1, 0)
    for _ in range(100):
        cluster.clock.us += 10_000
        cluster.nodes[leader].tick()
        cluster.turn(leader)
        if cluster.nodes[leader].replicas[0].state.epoch:
            break
        for node in cluster.followers():
            cluster.turn(node)
        frames, cluster.frames = cluster.frames, []
        for frame in frames:
            cluster.deliver(*frame)
        for node in list(cluster.writes):
            cluster.persist(node)
        for node in list(cluster.flushes):
            cluster.flush(node)
    assert sum(node.replicas[0].state.epoch for node in cluster.nodes.values()) == 1
    outvote(cluster, leader)
    restart(cluster, leader)
    cluster.pass_s(3)
    lead(cluster, 0, leader)
    assert Client(cluster, leader).ask("GET", "k500") == VALUE


def test_a_snapshot_of_a_leader_that_has_applied_nothing_leaves_the_log_whole():
    """The leader lost its power before its first flush, and commits nothing until the snapshot is in."""
    cluster, wrong = with_a_key(log_tail_entries=3)
    leader, away = cluster.followers()
    for _ in range(10):
        Client(cluster, wrong).ask("INCR", "count")
    outvote(cluster, wrong)
    cluster.stop(away)
    cluster.power_off(leader)
    restart(cluster, wrong)
    cluster.start(leader)
    cluster.pass_s(3)
    assert cluster.nodes[wrong].counters["snapshots_installed"] == 1
    assert Client(cluster, wrong).ask("GET", "count") == b"$2\r\n10\r\n"


def with_a_new_copy(*, is_wrong):
    """Returns a cluster whose leader has just sent a third voter its data, and the voters by age."""
    cluster, leader = with_a_key(3, 2, digest_interval_us=3_000_000)
    voters = cluster.nodes[leader].replicas[0].core.members.voters
    (second,), (copy,) = set(voters) - {leader}, set(cluster.nodes).difference(voters)
    if is_wrong:
        corrupt(cluster, leader)
    finish(cluster, begin(cluster, "add-replica", copy))
    return cluster, leader, second, copy


@pytest.mark.slow
@pytest.mark.parametrize("leads", range(3))
def test_a_wrong_leader_and_its_new_copy_do_not_replace_the_right_data(leads):
    cluster, *voters = with_a_new_copy(is_wrong=True)
    right = voters[1]
    lead(cluster, 0, voters[leads])
    with pytest.raises(Diverged) as stop:
        cluster.pass_s(4)
    restart(cluster, right)
    for member in cluster.members.values():
        member.digests.next_us.clear()  # The next comparison would stop it again.
    cluster.settle()
    cluster.pass_ms(500)
    lead(cluster, 0, right)
    assert Client(cluster, right).ask("GET", "k500") == VALUE
    assert "keeps its data" in str(stop.value)


@pytest.mark.slow
def test_a_copy_of_an_idle_shard_does_not_confirm_its_sender():
    """Its snapshot has the index of the comparison at which all voters agreed."""
    cluster, leader = with_a_key(digest_interval_us=3_000_000, **SHORT)
    right, copy = cluster.followers()
    fill(cluster)
    cluster.pass_s(4)
    corrupt(cluster, leader)
    lose_engine(cluster, copy)
    with pytest.raises(Diverged, match="keeps its data"):
        cluster.pass_s(4)
    assert not cluster.nodes[right].replicas[0].state.incomplete


def test_a_copy_from_a_leader_that_is_behind_does_not_confirm_its_sender():
    """Its snapshot is older than the comparison at which all voters agreed."""
    cluster, right = with_a_key(digest_interval_us=3_000_000)
    wrong, copy = cluster.followers()
    engine = cluster.engines[wrong]
    records = dict(engine.scan(b"m", b"n"))
    corrupt(cluster, wrong)
    engine.flush()
    engine.write([([], records)])  # Only the data on its disk are wrong.
    cluster.pass_s(4)
    with pytest.raises(Diverged):
        cluster.members[copy].digests._stop(cluster.nodes[copy].replicas[0], 1, is_confirmed=True)
    cluster.power_off(wrong)
    restart(cluster, copy)
    cluster.start(wrong)
    for node in (wrong, copy):
        cluster.disconnect(right, node)
    cluster.pass_s(2)
    assert cluster.nodes[copy].counters["snapshots_installed"] == 1
    for node in (wrong, copy):
        cluster.connect(right, node)
    cluster.pass_ms(300)
    assert cluster.nodes[wrong].replicas[0].core.is_leader
    cluster.nodes[wrong].replicas[0].core.transfer(right, cluster.clock.us)
    with pytest.raises(Diverged, match="keeps its data"):
        cluster.pass_s(4)


@pytest.mark.slow
@pytest.mark.parametrize("is_asked_late", [False, True])
def test_a_copy_from_a_leader_that_has_crashed_is_not_taken_for_wrong(is_asked_late):
    """That leader's records may be newer than its snapshot's index, and than the comparison after it."""
    cluster, leader = with_a_key(consensus="raft")
    crashed, copy = cluster.followers()
    pairs = [word for number in range(4_000) for word in (f"other{number}", "value")]
    Client(cluster, leader).ask("MSET", *pairs)  # A digest takes longer than a change of leader.
    cluster.pass_ms(200)
    state_key = cluster.nodes[crashed].replicas[0].state_key
    state = cluster.engines[crashed].get(state_key)
    with pytest.raises(Diverged):
        cluster.members[copy].digests._stop(cluster.nodes[copy].replicas[0], 1, is_confirmed=True)
    restart(cluster, copy)
    cluster.still.add(copy)
    if is_asked_late:
        cluster.slow.add((leader, copy))
    cluster.members[leader].digests.next_us[0] = 0
    cluster.pass_ms(1_200)
    Client(cluster, leader).ask("SET", "k500", "later")
    cluster.pass_ms(200)
    cluster.engines[crashed].write([([], {state_key: state})])  # The write buffer moves it last.
    restart(cluster, crashed)
    cluster.disconnect(leader, crashed)
    cluster.slow.add((leader, copy))
    cluster.pass_s(2)
    cluster.still.clear()
    cluster.slow.add((crashed, copy))
    cluster.pass_ms(10)
    assert cluster.nodes[copy].counters["snapshots_installed"] == 1
    cluster.release((leader, copy))
    cluster.run()
    cluster.release()
    cluster.connect(leader, crashed)
    cluster.pass_ms(10)
    cluster.nodes[crashed].replicas[0].core.transfer(leader, cluster.clock.us)
    cluster.pass_ms(500)
    assert cluster.leader() == leader
    assert counted(cluster, "digests_differ") == 0


@pytest.mark.slow
@pytest.mark.parametrize("has_slow_digest", [False, True])
def test_a_new_member_does_not_confirm_a_leader_that_was_behind(has_slow_digest, monkeypatch):
    """Its snapshot and its log end before the comparison at which all voters agreed."""
    cluster, right = with_a_key(4, digest_interval_us=3_000_000, consensus="raft")
    core = cluster.nodes[right].replicas[0].core
    wrong, leaving = (node for node in core.members.voters if node != right)
    (copy,) = set(cluster.nodes).difference(core.members.voters)
    engine = cluster.engines[wrong]
    records = dict(engine.scan(b"m", b"n"))
    corrupt(cluster, wrong)
    engine.flush()
    engine.write([([], records)])  # Only the data on its disk are wrong.
    if has_slow_digest:
        monkeypatch.setattr(cluster.members[leaving].digests, "_continue", lambda now_us: None)
    cluster.pass_s(4)
    cluster.still.add(copy)
    core.change(core.members.with_learner(copy), cluster.clock.us)
    cluster.pass_ms(200)
    cluster.power_off(wrong)
    cluster.start(wrong)
    for node in (wrong, leaving, copy):
        cluster.disconnect(right, node)
    sender = cluster.nodes[wrong]
    # As with build 9b11187e. Otherwise its restart alone would keep it from confirming.
    sender.replicas[0].core.copied_index = 0

    def commit_nothing_before_the_snapshot(source, target, frame):
        is_early = sender.replicas[0].core.is_leader and not sender.counters["snapshots_sent"]
        return None if source == leaving and is_early else frame

    cluster.edit = commit_nothing_before_the_snapshot
    cluster.nodes[leaving].replicas[0].core.suspended = True
    cluster.pass_s(1)
    cluster.still.clear()
    cluster.pass_ms(200)
    assert 0 < cluster.nodes[copy].replicas[0].core.copied_index < core.last_index - 1
    for node in (wrong, leaving, copy):
        cluster.connect(right, node)
    cluster.pass_ms(100)
    lead(cluster, 0, right)
    monkeypatch.undo()
    cluster.pass_ms(10)
    core.change(core.members.with_voter(copy), cluster.clock.us)
    cluster.pass_ms(100)
    core.change(core.members.without(leaving), cluster.clock.us)
    with pytest.raises(Diverged, match="keeps its data"):
        cluster.pass_s(4)


def test_a_new_copy_that_differs_is_replaced():
    cluster, _, _, copy = with_a_new_copy(is_wrong=False)
    corrupt(cluster, copy)
    with pytest.raises(Diverged, match=f"node {copy} replaces"):
        cluster.pass_s(4)


def test_a_copy_counts_once_all_voters_have_agreed():
    cluster, _, second, _ = with_a_new_copy(is_wrong=False)
    cluster.pass_s(4)
    corrupt(cluster, second)
    with pytest.raises(Diverged, match=f"node {second} replaces"):
        cluster.pass_s(4)


def test_a_copy_that_has_restarted_does_not_confirm_its_sender():
    cluster, _, _, copy = with_a_new_copy(is_wrong=True)
    restart(cluster, copy)
    with pytest.raises(Diverged, match="keeps its data"):
        cluster.pass_s(4)


@pytest.mark.slow
def test_the_half_of_a_copy_does_not_confirm_its_sender():
    cluster, leader, right, _ = with_a_new_copy(is_wrong=True)
    cluster.members[leader].splitting.begin(0, 1, 1, 0)
    cluster.pass_ms(1_000)
    for member in cluster.members.values():
        member.digests.next_us[0] = 1 << 60
    with pytest.raises(Diverged, match=r"shard 1 .* keeps its data"):
        cluster.pass_s(5)
    assert not cluster.nodes[right].replicas[1].state.incomplete


def test_a_replica_of_an_older_release_may_be_a_copy():
    """Its reply does not say."""
    cluster, leader = with_a_key()
    for node in cluster.followers():
        reply = msgspec.msgpack.encode((2, 0, 1, b"other"))
        cluster.members[leader].digests.received(node, reply, cluster.clock.us)
    with pytest.raises(Diverged, match="keeps its data"):
        hear(cluster, leader, {leader: b"own"})


def test_a_replica_that_differs_after_a_restart_is_replaced():
    cluster, _ = with_a_key(digest_interval_us=3_000_000)
    wrong = cluster.follower()
    restart(cluster, wrong)
    corrupt(cluster, wrong)
    with pytest.raises(Diverged, match=f"node {wrong} replaces"):
        cluster.pass_s(4)


# Limits that docs/explanation/storage-and-damage.md states


def test_a_rescue_leaves_out_a_replica_that_differs():
    cluster, wrong = stopped_with_wrong_data()
    cluster.start(wrong)
    assert Remains([survivor(cluster, wrong)]).missing


@pytest.mark.only("raft")
def test_a_leader_that_differs_does_not_vote_for_a_shorter_log():
    cluster, leader = with_a_key()
    away, behind = cluster.followers()
    cluster.cut.add((leader, behind))
    Client(cluster, leader).ask("SET", "last", "value")
    outvote(cluster, leader)
    cluster.stop(away)
    restart(cluster, leader)
    cluster.pass_s(3)
    assert not any(node.serving for node in cluster.nodes.values())
    cluster.start(away)
    cluster.settle()
    assert Client(cluster, cluster.leader()).ask("GET", "last") == VALUE
