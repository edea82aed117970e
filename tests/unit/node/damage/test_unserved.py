"""A node without peers says which slots no shard will ever serve, and never says so of a healthy store."""

import random
from contextlib import suppress
from functools import partial
from itertools import count

import pytest

from quoit.base.slots import slot_of
from quoit.cluster.changes import BeginMerge, BeginSplit
from quoit.node.space import Space
from quoit.quorum.agreement import TAKE
from quoit.quorum.members import Members
from quoit.shard.merging import encode_take
from quoit.sim.disk import SimDisk
from quoit.storage.memory import MemoryEngine
from tests.unit.node import harness
from tests.unit.node.damage.test_older_than_split import KEYS, lead, write
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.members.test_membership import begin, finish
from tests.unit.node.splits.test_splitting import HALF, merge, split

LOWER = next(key for key in KEYS if slot_of(key.encode()) < HALF)
UPPER = next(key for key in KEYS if slot_of(key.encode()) >= HALF)


@pytest.fixture
def said(monkeypatch):
    """What the nodes have written to their logs about unserved slots."""
    reasons = []

    def trace(event, /, **facts):
        if event == "slots_unserved":
            reasons.append(facts["reason"])

    monkeypatch.setattr(harness, "_quiet", trace)
    return reasons


def start_without_engine(cluster):
    cluster.stop(1)
    cluster.disks[1].kill()
    cluster.engines[1] = MemoryEngine(crashable=True)
    cluster.start(1)
    cluster.pass_s(7)


def assert_unserved(cluster, said, key, slots):
    text = cluster.members[1].status().unserved
    assert text.startswith(f"no shard can serve the keys in slots {slots}")
    assert "restore a copy" in text
    assert said == [text]
    client = Client(cluster, 1)
    ticket = client.send("SET", key, "v")
    cluster.pass_ms(100)
    assert client.replies[ticket] == f"-CLUSTERDOWN nothing was changed: {text}\r\n".encode()


@pytest.mark.slow
def test_a_shard_that_waits_for_a_peer_that_has_left_is_reported(said):
    """The node got shard 1 as a snapshot, which is gone with the engine."""
    cluster = Cluster(2, shards=2, founders=(1, 2))
    lead(cluster, 1, node=2)
    finish(cluster, begin(cluster, "remove-replica", 1, shard=1))
    finish(cluster, begin(cluster, "add-replica", 1, shard=1))
    for shard in (0, 1):
        lead(cluster, shard, node=1)
        finish(cluster, begin(cluster, "remove-replica", 2, shard=shard))
    write(cluster, KEYS, "1")
    cluster.stop(2)
    cluster.size = 1
    start_without_engine(cluster)
    assert_unserved(cluster, said, UPPER, "8192 to 16383")
    assert Client(cluster, 1).ask("GET", LOWER) == b"$1\r\n1\r\n"


@pytest.mark.slow
def test_slots_whose_shard_was_merged_away_with_its_log_are_reported(said, monkeypatch):
    """The log repeats the first split, but not the second one, which was in the log of shard 1."""
    cluster = Cluster(1, meta_shard=True)
    cluster.pass_ms(1500, 50)
    for change in (BeginSplit(0, 4096), BeginSplit(1, HALF), BeginMerge(1)):
        cluster.members[1].cluster.propose(change, lambda outcome: None)
        cluster.pass_s(4)
    write(cluster, KEYS, "1")
    record = cluster.members[1].cluster.state
    monkeypatch.setattr(harness, "Member", partial(harness.Member, record=record))
    start_without_engine(cluster)
    assert_unserved(cluster, said, UPPER, "8192 to 16383")


def test_a_taker_whose_giver_has_not_given_is_reported(said):
    """A repair can leave that behind. The taker has a leader, but cannot apply its log."""
    cluster = Cluster(1, shards=2)
    splitting, giver = cluster.members[1].splitting, cluster.nodes[1].replicas[1]
    take = encode_take(splitting.merges.estate(giver))
    cluster.nodes[1].replicas[0].core.propose(take, cluster.clock.now_us(), TAKE)
    cluster.pass_s(7)
    assert_unserved(cluster, said, LOWER, "0 to 8191")


def test_a_node_that_waits_for_a_founder_that_has_left_is_reported(said):
    cluster = Cluster(2, founders=(1, 2))
    cluster.stop(2)
    cluster.size = 1
    cluster.disks[1] = SimDisk(random.Random(1))
    start_without_engine(cluster)
    assert_unserved(cluster, said, LOWER, "0 to 16383")


def test_a_change_of_members_that_needs_a_node_that_has_left_is_reported(said):
    cluster = Cluster(1)
    cluster.nodes[1].replicas[0].core.change(Members((1, 2)), cluster.clock.now_us())
    cluster.pass_s(7)
    assert_unserved(cluster, said, LOWER, "0 to 16383")


def test_a_node_that_has_peers_waits_for_them(said):
    cluster = Cluster()
    cluster.stop(2)
    cluster.stop(3)
    cluster.pass_s(8)
    assert not cluster.nodes[1].serving
    assert not said


def test_a_slow_election_and_a_hanging_disk_are_not_reported(said):
    cluster = Cluster(1)
    cluster.settings["election_timeout_us"] = 5_000_000
    cluster.power_off(1)
    cluster.start(1)
    cluster.pass_ms(4_500, 250)
    cluster.held.add(1)
    cluster.pass_ms(30_000, 250)
    cluster.held.clear()
    cluster.pass_ms(15_000, 250)
    assert cluster.nodes[1].serving
    assert not said


def test_an_election_that_late_turns_put_off_is_not_reported(said):
    cluster = Cluster(1)
    cluster.settings["election_timeout_us"] = 5_000_000
    cluster.power_off(1)
    cluster.start(1)
    for _ in range(70):
        cluster.members[1].long_work.was_away(500_000, cluster.clock.now_us())
        cluster.pass_ms(500, 500)
    assert cluster.nodes[1].serving
    assert not said


def test_elections_that_a_slow_disk_spoils_are_not_reported(said):
    cluster = Cluster(1)
    cluster.power_off(1)
    cluster.start(1)
    cluster.held.add(1)
    for _ in range(12):
        cluster.pass_ms(700, 50)
        if 1 in cluster.writes:
            cluster.persist(1)
    assert not said


def test_a_split_that_waits_for_a_flush_is_not_reported(said):
    cluster = Cluster(1)
    cluster.still.add(1)
    cluster.members[1].splitting.begin(0, HALF, 1, 0)
    cluster.pass_ms(12_000, 100)
    assert cluster.nodes[1].shards.unborn
    assert not said


def test_a_merge_that_waits_for_room_is_not_reported(said, monkeypatch):
    cluster = Cluster(1)
    split(cluster)
    monkeypatch.setattr(Space, "fits_merge", lambda space, size: False)
    cluster.members[1].splitting.give(1, 0, 1)
    cluster.pass_ms(8_000, 100)
    assert cluster.nodes[1].replicas[1].state.given
    assert not said


@pytest.mark.slow
@pytest.mark.parametrize("kept", [0, 1, 1000])
def test_no_power_cut_in_a_split_or_a_merge_is_reported(said, kept):
    """The power fails instead of each log write in turn."""
    for fatal in count(1):
        cluster = Cluster(1)
        write(cluster, [LOWER, UPPER], "1")
        writes = count(1)

        def persist(number, cluster=cluster, writes=writes, fatal=fatal):
            if next(writes) == fatal:
                raise InterruptedError
            Cluster.persist(cluster, number)

        cluster.persist = persist
        with suppress(InterruptedError):
            split(cluster)
            merge(cluster)
            break
        cluster.power_off(1, kept)
        cluster.start(1)
        cluster.pass_ms(8_000, 100)
        assert not said
        assert {Client(cluster, 1).ask("GET", key) for key in (LOWER, UPPER)} == {b"$1\r\n1\r\n"}
    assert fatal > 4
