"""What stays on the disk after many splits and merges."""

import pytest

from quoit.base.slots import slot_of
from quoit.cluster.changes import BeginMerge, BeginSplit, Refused
from quoit.cluster.rules import change_cluster
from quoit.cluster.state import ClusterState, NodeRecord
from quoit.node.inventory import stored_states
from quoit.node.numbering import Claim, Counted
from quoit.placement.shard_map import ShardRange
from quoit.shard import forgetting
from quoit.shard.state import state_key
from quoit.storage import log_format as form
from quoit.storage import mark
from quoit.wire.handshake import PROTOCOL
from tests.known_limits import beyond
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.splits.test_splitting import HALF, keys
from tests.unit.storage.helpers import entries, new_disk, open_log, restart, update, write

pytestmark = pytest.mark.only("raft")

LIBRARY = "#!lua name=lib\nredis.register_function('f', function() return 1 end)"
FILL = """
for field = 1, 60 do redis.call('HSET', KEYS[1], field, string.rep('x', 200)) end
redis.call('HPEXPIRE', KEYS[1], 100, 'FIELDS', 1, 1)
redis.call('PEXPIRE', KEYS[1], 900)
return redis.call('SET', KEYS[2], 'v', 'PX', 600)
"""


@pytest.fixture
def cluster(monkeypatch):
    """Receipts stay for a second."""
    monkeypatch.setattr(forgetting, "FORGET_MS", 1_000)
    cluster = Cluster(meta_shard=True, sealed=PROTOCOL)
    cluster.pass_s(1)
    return cluster


def change(cluster, wanted):
    """Split or merge through the cluster's record, and wait until that has ended."""
    record = cluster.members[1].cluster
    before = len(record.state.shards)
    record.propose(wanted, lambda outcome: None)
    for _ in range(200):
        cluster.pass_ms(50, 50)
        if len(record.state.shards) != before:
            return record.state.shards[-1].id
    raise AssertionError(f"{wanted} never ends")


def write_until_receipts_are_old(cluster):
    """A client of the leader's own node writes to shard 0, which leaves no new receipts."""
    assert slot_of(b"b") < HALF
    for _ in range(3):
        assert Client(cluster, cluster.leader()).ask("DEL", "b")[:1] == b":"
        assert Client(cluster, cluster.leader()).ask("SET", "b", "v", "PX", "100") == b"+OK\r\n"
        cluster.pass_ms(1_100, 50)


@pytest.mark.slow
def test_splits_and_merges_leave_only_a_short_record_of_each_ended_shard(cluster):
    assert Client(cluster, 1).ask("FUNCTION", "LOAD", LIBRARY) == b"$3\r\nlib\r\n"
    cluster.pass_ms(200, 50)
    before = set(cluster.engines[1].data)
    ended = []
    for _ in range(4):
        ended.append(change(cluster, BeginSplit(0, HALF)))
        for number, key in enumerate(keys(6)):
            client = Client(cluster, number % 3 + 1)
            assert client.ask("EVAL", FILL, "2", f"hash-{key}", key) == b"+OK\r\n"
        assert {key[:1] for key in cluster.engines[1].data} >= {b"m", b"s", b"r", b"x"}
        change(cluster, BeginMerge(ended[-1]))
    write_until_receipts_are_old(cluster)
    for engine in cluster.engines.values():
        assert set(engine.data) - before == set(map(state_key, ended))
        assert all(len(engine.data[state_key(shard)]) < 30 for shard in ended)
        assert stored_states(engine)[0].taken == tuple(ended)


@pytest.mark.slow
def test_a_merge_brings_forgotten_receipts_back_for_their_whole_time(cluster):
    client = Client(cluster, cluster.leader())
    client.session.numbering = Counted(Claim(b"a client", 1), 1)
    client.ask("SET", "b", "v")
    engine = cluster.engines[cluster.leader()]

    def receipts():
        return [key for key, _ in engine.scan(b"r", b"s")]

    [receipt] = receipts()
    child = change(cluster, BeginSplit(0, HALF))
    write_until_receipts_are_old(cluster)
    assert receipt not in receipts()
    change(cluster, BeginMerge(child))
    Client(cluster, cluster.leader()).ask("SET", "b", "v")
    assert receipt in receipts()
    write_until_receipts_are_old(cluster)
    assert not receipts()


def test_no_shard_splits_once_all_ids_were_used():
    def split(next_shard):
        nodes, shards = (NodeRecord(id=1, name="n1"),), (ShardRange(0, 0, 16383, (1,)),)
        state = ClusterState(nodes=nodes, shards=shards, next_shard=next_shard)
        return change_cluster(state, BeginSplit(0), 0)

    assert split(65_534).splits
    with pytest.raises(Refused, match="as many shards as there can be"):
        split(65_535)


@pytest.mark.parametrize("ended", [4, beyond("ended shards keep their places in the mark", 5)])
def test_a_damaged_log_keeps_the_vote_of_a_shard_that_began_after_many_others(monkeypatch, ended):
    assert mark._SHARDS_MAX == 21_844
    monkeypatch.setattr(mark, "_SHARDS_MAX", 5)
    disk = new_disk()
    log, _ = open_log(disk)
    write(log, *[update(shard, hard=(1, 1), reset=(5, 0)) for shard in range(ended)])
    write(log, update(ended, entries(1, 2), hard=(1, 1)))
    last = write(log, update(ended, entries(2, 3, term=2), hard=(2, 3)))
    disk.flip_at(form.segment_name(last.segment), last.offset + len(last.data) - 1)
    found = restart(disk)[1].shards[ended]
    assert found.damaged
    assert (found.hard_state.term, found.hard_state.vote, found.must_reach) == (2, 3, 2)
