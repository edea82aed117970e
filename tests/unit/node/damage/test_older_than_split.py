"""A single node whose engine is older than a split, because its directory was copied while it ran, or because
somebody has deleted the engine's files."""

from functools import partial

import pytest

from quoit.base.errors import DataLost
from quoit.base.slots import slot_of
from quoit.cluster.changes import BeginMerge, BeginSplit
from quoit.quorum.agreement import SnapshotMeta
from quoit.quorum.members import Members
from quoit.storage.api import ShardUpdate
from quoit.storage.memory import MemoryEngine
from tests.known_limits import beyond
from tests.unit.node import harness
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.members.test_membership import begin, finish
from tests.unit.node.splits.test_splitting import HALF, split

KEYS = [f"k{number}" for number in range(20)]


def write(cluster, keys, value):
    for key in keys:
        assert Client(cluster, 1).ask("SET", key, value) == b"+OK\r\n"


@pytest.mark.parametrize("is_deleted", [False, True])
def test_the_log_brings_both_halves_back(monkeypatch, is_deleted):
    cluster = Cluster(1, meta_shard=True)
    cluster.pass_ms(1500, 50)
    write(cluster, KEYS, "0")
    cluster.engines[1].flush()
    older = cluster.engines[1].crash(0)
    write(cluster, KEYS, "1")
    cluster.members[1].cluster.propose(BeginSplit(0), lambda outcome: None)
    cluster.pass_s(6)
    write(cluster, KEYS[:10], "2")
    record = cluster.members[1].cluster.state
    assert len(record.shards) == 2
    cluster.stop(1)
    cluster.disks[1].kill()
    cluster.engines[1] = MemoryEngine(crashable=True) if is_deleted else older
    monkeypatch.setattr(harness, "Member", partial(harness.Member, record=record))
    cluster.start(1)
    cluster.pass_s(5)
    values = [Client(cluster, 1).ask("GET", key) for key in KEYS]
    assert values == [b"$1\r\n2\r\n"] * 10 + [b"$1\r\n1\r\n"] * 10


@pytest.mark.parametrize("is_last_record", [False, True])
def test_the_new_shard_gets_back_the_entries_that_the_log_has_shed(is_last_record):
    """They are still in the segment. The newest ones stay there when somebody brings the engine back."""
    cluster = Cluster(1, log_tail_entries=10)
    split(cluster)
    upper = [key for key in KEYS if slot_of(key.encode()) >= HALF]
    write(cluster, upper * 3, "1")
    cluster.nodes[1].disk.when_flushed(lambda now_us: None)
    cluster.turn(1)
    cluster.flush(1)
    if is_last_record:
        cluster.turn(1)
        cluster.nodes[1].disk.log.commit(cluster.writes[1])
    else:
        write(cluster, upper, "2")
    cluster.stop(1)
    cluster.disks[1].kill()
    real, cluster.engines[1] = cluster.engines[1].crash(0), MemoryEngine(crashable=True)
    for engine in (cluster.engines[1], real):
        cluster.engines[1] = engine
        cluster.start(1)
        cluster.settle()
        values = {Client(cluster, 1).ask("GET", key) for key in upper}
        assert values == {b"$1\r\n1\r\n" if is_last_record else b"$1\r\n2\r\n"}
        cluster.stop(1)
        cluster.disks[1].kill()


@pytest.mark.parametrize(
    "dies",
    [False, beyond("the merged half counts as damaged until a flush", True, raises=DataLost)],
)
def test_a_node_may_die_while_it_repeats_a_split_whose_half_has_merged(monkeypatch, dies):
    """docs/explanation/storage-and-damage.md states this limit."""
    cluster = Cluster(1, meta_shard=True)
    cluster.pass_ms(1500, 50)
    cluster.engines[1].flush()
    older = cluster.engines[1].crash(0)
    for change in (BeginSplit(0, HALF), BeginMerge(1), BeginSplit(0, HALF)):
        cluster.members[1].cluster.propose(change, lambda outcome: None)
        cluster.pass_s(3)
    write(cluster, KEYS, "1")
    record = cluster.members[1].cluster.state
    monkeypatch.setattr(harness, "Member", partial(harness.Member, record=record))
    cluster.power_off(1)
    cluster.engines[1] = older
    cluster.still.add(1)
    cluster.start(1)
    cluster.pass_s(1)
    cluster.flush(1)
    cluster.run()
    if dies:
        cluster.power_off(1)
        cluster.start(1)
    cluster.still.clear()
    cluster.pass_s(3)
    assert {Client(cluster, 1).ask("GET", key) for key in KEYS} == {b"$1\r\n1\r\n"}


def test_a_log_that_no_split_can_claim_does_not_stay_in_memory():
    cluster = Cluster(1)
    split(cluster)
    cluster.nodes[1].disk.append(ShardUpdate(7, None, [], SnapshotMeta(14, 0, Members((1,))), None))
    write(cluster, KEYS, "1")
    cluster.stop(1)
    cluster.disks[1].kill()
    cluster.engines[1] = MemoryEngine(crashable=True)
    cluster.start(1)
    assert list(cluster.nodes[1].shards._logs) == [1, 7]
    cluster.pass_s(2)
    assert not cluster.nodes[1].shards._logs
    assert {Client(cluster, 1).ask("GET", key) for key in KEYS} == {b"$1\r\n1\r\n"}


def lead(cluster, shard, node):
    if cluster.leader(shard) != node:
        finish(cluster, begin(cluster, "leader", node, shard=shard))


@pytest.mark.slow
def test_a_node_whose_peer_has_left_keeps_the_log_of_the_new_shard():
    """It got shard 1 as a snapshot, so its log does not show that the peer has left. It starts, and waits."""
    cluster = Cluster(2, shards=2, founders=(1, 2), log_tail_entries=10)
    lead(cluster, 1, node=2)
    finish(cluster, begin(cluster, "remove-replica", 1, shard=1))
    finish(cluster, begin(cluster, "add-replica", 1, shard=1))
    for shard in (0, 1):
        lead(cluster, shard, node=1)
        finish(cluster, begin(cluster, "remove-replica", 2, shard=shard))
    cluster.stop(2)
    cluster.size = 1
    split(cluster, at=1, child=2)
    write(cluster, KEYS * 2, "1")
    cluster.nodes[1].disk.when_flushed(lambda now_us: None)
    write(cluster, KEYS, "2")
    cluster.stop(1)
    cluster.disks[1].kill()
    real, cluster.engines[1] = cluster.engines[1].crash(0), MemoryEngine(crashable=True)
    cluster.start(1)
    cluster.pass_s(3)
    assert list(cluster.nodes[1].serving) == [0]
    cluster.stop(1)
    cluster.disks[1].kill()
    cluster.engines[1] = real
    cluster.start(1)
    cluster.settle()
    assert {Client(cluster, 1).ask("GET", key) for key in KEYS} == {b"$1\r\n2\r\n"}


def test_the_log_of_a_shard_that_ended_long_ago_does_not_stop_a_start_during_a_split():
    """A node keeps such a log if it lost its engine while its peers merged the shard."""
    cluster = Cluster(1)
    ended = SnapshotMeta(14, 2, Members((1,)))
    cluster.nodes[1].disk.append(ShardUpdate(1, None, [], ended, None))
    write(cluster, KEYS, "1")
    cluster.still.add(1)
    assert cluster.members[1].splitting.begin(0, HALF, 2, 0) == ""
    for _ in range(100):
        if 1 in cluster.flushes and not cluster.nodes[1].shards.unborn:
            cluster.flush(1)
        cluster.pass_ms(10)
    assert list(cluster.nodes[1].shards.unborn) == [2]
    write(cluster, [key for key in KEYS if slot_of(key.encode()) < HALF], "1")
    cluster.power_off(1)
    cluster.still.clear()
    cluster.start(1)
    cluster.pass_s(3)
    assert {Client(cluster, 1).ask("GET", key) for key in KEYS} == {b"$1\r\n1\r\n"}
