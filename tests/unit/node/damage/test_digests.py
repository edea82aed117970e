"""Replicas compare their data; who differs stops."""

from itertools import cycle

import pytest

from quoit.base.errors import Diverged
from quoit.node.services import digests
from quoit.node.services.digests import DigestReply
from quoit.shard.state import state_key
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.letters import rewrite
from tests.unit.node.members.test_membership import begin, finish
from tests.unit.node.splits.test_merging import lead

INTERVAL_MS = 200


def a_cluster(size=3):
    """Its replicas need several ticks for the digest of their 1000 keys."""
    cluster = Cluster(size, replication_factor=size, digest_interval_us=INTERVAL_MS * 1_000)
    client = Client(cluster, cluster.leader())
    for first in range(0, 1_000, 100):
        numbers = range(first, first + 100)
        client.ask("MSET", *[word for number in numbers for word in (f"k{number}", f"v{number}")])
    return cluster


def counted(cluster, name):
    return sum(node.counters[name] for node in cluster.nodes.values())


def corrupt(cluster, number):
    """Change one value behind the node's back."""
    engine = cluster.engines[number]
    key, value = next(pair for pair in engine.scan(b"a", b"z") if b"k500" in pair[0])
    engine.write([([], {key: value[:-1] + b"?"})])


@pytest.mark.parametrize("size", [2, 3])
def test_equal_replicas_are_compared_and_go_on(size):
    cluster = a_cluster(size)
    cluster.pass_ms(3 * INTERVAL_MS)
    assert counted(cluster, "digests_compared") >= size
    assert counted(cluster, "digests_differ") == 0


@pytest.mark.slow
def test_writes_during_the_digest_make_no_difference():
    cluster = a_cluster()
    client = Client(cluster, cluster.follower())
    for number in range(100):
        client.ask("SET", f"k{number * 9}", "new")
        cluster.pass_ms(10)
    assert counted(cluster, "digests_compared") >= 6
    assert counted(cluster, "digests_differ") == 0


def test_a_follower_that_differs_stops_and_says_what_to_do():
    cluster = a_cluster()
    wrong = cluster.follower()
    corrupt(cluster, wrong)
    with pytest.raises(Diverged, match=f"node {wrong} replaces"):
        cluster.pass_ms(3 * INTERVAL_MS)


def test_a_leader_that_differs_from_the_majority_stops():
    cluster = a_cluster()
    wrong = cluster.leader()
    corrupt(cluster, wrong)
    with pytest.raises(Diverged, match=f"node {wrong} replaces"):
        cluster.pass_ms(3 * INTERVAL_MS)


def stopped_with_wrong_data(size=3, role="leader", **settings):
    """Returns the cluster, and the node that has stopped because its data differ."""
    cluster = Cluster(size, replication_factor=size, digest_interval_us=3_000_000, **settings)
    wrong = getattr(cluster, role)()
    Client(cluster, wrong).ask("SET", "k500", "value")
    cluster.pass_ms(200)
    corrupt(cluster, wrong)
    with pytest.raises(Diverged):
        cluster.pass_s(4)
    cluster.engines[wrong].flush()
    cluster.power_off(wrong)
    return cluster, wrong


@pytest.mark.slow
@pytest.mark.parametrize("role", ["leader", "follower"])
@pytest.mark.parametrize("consensus", ["raft", "paxos"])
@pytest.mark.parametrize("quorum", ["majority", "all"])
def test_a_node_that_differs_gets_the_right_data_after_a_restart(role, consensus, quorum):
    cluster, wrong = stopped_with_wrong_data(role=role, consensus=consensus, quorum=quorum)
    cluster.start(wrong)
    cluster.settle()
    cluster.pass_ms(500)
    lead(cluster, 0, wrong)
    Client(cluster, wrong).ask("APPEND", "k500", "s")
    assert Client(cluster, cluster.move_leader()).ask("GET", "k500") == b"$6\r\nvalues\r\n"


def test_one_of_two_keeps_its_data_and_can_lead_with_them():
    """A limit that docs/explanation/storage-and-damage.md states."""
    cluster, wrong = stopped_with_wrong_data(2, "follower")
    cluster.start(wrong)
    cluster.pass_ms(500)
    lead(cluster, 0, wrong)
    assert Client(cluster, wrong).ask("GET", "k500") == b"$5\r\nvalu?\r\n"


@pytest.mark.slow
@pytest.mark.parametrize("size", [2, 3])
def test_a_replica_that_differs_can_be_rebuilt_while_its_node_runs_again(size):
    cluster, wrong = stopped_with_wrong_data(size, "follower")
    cluster.start(wrong)
    cluster.pass_ms(500)
    for kind in ("remove-replica", "add-replica"):
        finish(cluster, begin(cluster, kind, wrong))
    lead(cluster, 0, wrong)
    assert Client(cluster, wrong).ask("GET", "k500") == b"$5\r\nvalue\r\n"


def test_observers_cannot_outvote_the_only_voter():
    cluster = Cluster(3, replication_factor=1, digest_interval_us=INTERVAL_MS * 1_000)
    leader = cluster.leader()
    Client(cluster, leader).ask("SET", "k500", "value")
    observers = tuple(number for number in cluster.nodes if number != leader)
    core = cluster.nodes[leader].replicas[0].core
    core.change(core.members.with_observers(observers), cluster.clock.us)
    cluster.pass_ms(5 * INTERVAL_MS)
    for number in observers:
        corrupt(cluster, number)
    stopped = {}
    for number in observers:
        digests = cluster.members[number].digests

        def received(*args, receive=digests.received, number=number):
            try:
                receive(*args)
            except Diverged as error:
                stopped[number] = str(error)

        digests.received = received
    cluster.pass_ms(3 * INTERVAL_MS)
    assert set(stopped) == set(observers)
    # `quoit shard remove-replica` refuses observers.
    assert all(f"`quoit node remove {number}`" in text for number, text in stopped.items())
    assert not any(node.replicas[0].state.incomplete for node in cluster.nodes.values())


@pytest.mark.parametrize("size", [4, 5])
def test_nobody_stops_before_a_majority_of_all_replicas_agrees(size):
    """The leader and one follower are wrong, and their digests come first."""
    cluster = a_cluster(size)
    cluster.pass_ms(20)
    right = cluster.followers()[1:]
    for number in set(cluster.nodes).difference(right):
        corrupt(cluster, number)

    def lose_the_last(source, target, frame):
        late = size == 5 and source in right[1:]
        return rewrite(frame, lambda one: None if late and isinstance(one, DigestReply) else one)

    cluster.edit = lose_the_last
    cluster.pass_ms(2 * INTERVAL_MS)
    assert counted(cluster, "digests_compared") >= 3
    assert counted(cluster, "digests_differ") == 0
    if size == 5:
        cluster.edit = None
        with pytest.raises(Diverged, match=f"node {cluster.leader()} replaces"):
            cluster.pass_ms(2 * INTERVAL_MS)


def test_a_learner_with_the_wrong_data_of_the_leader_does_not_outvote_the_others():
    """A learner gets its data from the leader, so it has the same damage."""
    cluster = Cluster(4, replication_factor=3, digest_interval_us=INTERVAL_MS * 1_000)
    leader = cluster.leader()
    Client(cluster, leader).ask("SET", "k500", "value")
    core = cluster.nodes[leader].replicas[0].core
    (learner,) = set(cluster.nodes).difference(core.members.voters)
    core.change(core.members.with_learner(learner), cluster.clock.us)
    cluster.run()
    digests = cluster.members[leader].digests
    cluster.nodes[leader].replicas[0].frozen_at = 1
    others = [voter for voter in core.members.voters if voter != leader]
    with pytest.raises(Diverged, match=f"node {leader} replaces"):
        for node in (leader, learner, *others):
            digests._compare(0, 1, node, b"right" if node in others else b"wrong")
    assert counted(cluster, "digests_differ") == 0


def test_of_two_the_follower_stops():
    cluster = a_cluster(2)
    corrupt(cluster, cluster.leader())
    with pytest.raises(Diverged, match=f"remove-replica 0 {cluster.follower()}"):
        cluster.pass_ms(3 * INTERVAL_MS)


def test_a_missing_answer_is_no_difference():
    cluster = a_cluster()
    cluster.stop(cluster.follower())
    cluster.pass_ms(5 * INTERVAL_MS)
    assert counted(cluster, "digests_compared") >= 2
    assert counted(cluster, "digests_differ") == 0


@pytest.mark.slow
def test_a_replica_that_applies_the_entry_again_after_a_crash_is_not_convicted():
    """Its engine may hold records that are newer than its applied index: they are no difference."""
    cluster = a_cluster()
    follower = cluster.follower()
    engine = cluster.engines[follower]
    before = engine.get(state_key(0))
    while not counted(cluster, "digests_compared"):
        cluster.pass_ms(10)
    compared_at = cluster.nodes[cluster.leader()].replicas[0].core.last_index
    Client(cluster, cluster.leader()).ask("SET", "k500", "newer")
    cluster.pass_ms(100)  # the follower applies it, too
    cluster.stop(follower)
    engine.write([([], {state_key(0): before})])
    cluster.start(follower)
    cluster.pass_ms(INTERVAL_MS // 2)
    assert cluster.nodes[follower].replicas[0].state.applied_index > compared_at
    assert counted(cluster, "digests_differ") == 0
    compared = counted(cluster, "digests_compared")
    cluster.pass_ms(2 * INTERVAL_MS)
    assert counted(cluster, "digests_compared") >= compared + 3
    assert counted(cluster, "digests_differ") == 0


def test_a_digest_may_take_longer_than_the_interval(monkeypatch):
    monkeypatch.setattr(digests, "_RECORDS_PER_TICK", 30)
    cluster = a_cluster()
    wrong = cluster.follower()
    corrupt(cluster, wrong)
    with pytest.raises(Diverged, match=f"node {wrong} replaces"):
        cluster.pass_ms(4 * INTERVAL_MS)


def test_a_long_digest_is_followed_by_a_pause_of_the_same_length(monkeypatch):
    """Slower followers can finish meanwhile, and the engine can remove its old files."""
    monkeypatch.setattr(digests, "_RECORDS_PER_TICK", 30)
    cluster = a_cluster(1)
    while not counted(cluster, "digests_compared") and cluster.clock.us < 3_000_000:
        cluster.pass_ms(10)
    index = cluster.nodes[1].replicas[0].core.last_index
    cluster.pass_ms(300)
    assert cluster.nodes[1].replicas[0].core.last_index == index
    cluster.pass_ms(500)
    assert counted(cluster, "digests_compared") == 2


def test_a_follower_that_cannot_finish_before_the_next_digest_is_not_compared(monkeypatch):
    """A documented limit."""
    monkeypatch.setattr(digests, "_RECORDS_PER_TICK", 100)
    cluster = a_cluster()
    wrong = cluster.follower()
    corrupt(cluster, wrong)
    service = cluster.members[wrong].digests
    step, turns = service._continue, cycle([True, False, False])
    with monkeypatch.context() as slowed:
        slowed.setattr(service, "_continue", lambda now_us: next(turns) and step(now_us))
        cluster.pass_ms(6 * INTERVAL_MS)
    assert counted(cluster, "digests_compared") >= 8
    assert counted(cluster, "digests_differ") == 0
    with pytest.raises(Diverged, match=f"node {wrong} replaces"):
        cluster.pass_ms(3 * INTERVAL_MS)


@pytest.mark.slow
def test_no_digest_finds_wrong_data_of_a_leader_after_a_write_has_built_on_them():
    """The manual states this limit."""
    cluster = Cluster(3, digest_interval_us=3_000_000)
    client = Client(cluster, cluster.leader())
    client.ask("SET", "k500", "value")
    corrupt(cluster, cluster.leader())
    client.ask("APPEND", "k500", "!")
    cluster.pass_s(4)
    assert counted(cluster, "digests_compared")
    assert not counted(cluster, "digests_differ")
    cluster.move_leader()
    assert Client(cluster, cluster.leader()).ask("GET", "k500") == b"$6\r\nvalu?!\r\n"
