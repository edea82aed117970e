"""A salvage needs the spare copy of the node's own records, which is older than a split or a snapshot."""

import tracemalloc
from contextlib import closing
from pathlib import Path

import pytest

from quoit.base.errors import Corruption, DataLost, EngineDamaged
from quoit.base.slots import META_DB, META_SHARD
from quoit.cluster.changes import BeginMerge, BeginSplit
from quoit.data.keys import physical_key
from quoit.node.config import NodeConfig, PeerAddress
from quoit.node.first_placement import first_shards
from quoit.node.services.splitting import Splitting
from quoit.quorum.agreement import SPLIT, Entry
from quoit.runtime import old_states, own_records
from quoit.runtime.directory import DirectoryLock
from quoit.runtime.lost import find_losses
from quoit.runtime.opening import DataDirectory
from quoit.runtime.quarantine import Quarantine
from quoit.runtime.seams import RealClock
from quoit.runtime.spares import OWN_RANGES, SparedEngine
from quoit.shard.state import ShardState, encode_state, state_key
from quoit.storage.memory import MemoryEngine
from tests.unit.node.damage.test_salvage_and_slots import LOWER, VALUE
from tests.unit.node.damage.test_survivors import flush
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.members.test_membership import begin, finish
from tests.unit.node.splits.test_merging import end, give, lead
from tests.unit.node.splits.test_splitting import HALF, split
from tests.unit.runtime.test_driver import options

RECORD = physical_key(META_DB, b"record")


def first_of(cluster):
    peers = tuple(PeerAddress(one, f"n{one}") for one in cluster.disks)
    return first_shards(NodeConfig(node_id=1, cluster_id="test", nodes=peers, **cluster.settings))


@pytest.fixture
def lose(monkeypatch):
    """Salvages an engine of node 1 in which these keys cannot be read."""

    def lose(engine, spare, *keys, cluster=None):
        monkeypatch.setattr(own_records, "read_own", lambda data: spare)
        gaps = [(key, key + b"\0") for key in keys]
        engine.write([([], dict.fromkeys(keys))])
        own_records.restore_own(Path(), engine, gaps)
        recovery = None
        if cluster is not None:
            log, first = cluster.disks[1], first_of(cluster)
            recovery = own_records.read_log(log)
            old_states.advance_states(engine, 1, log, recovery, first)
        own_records.drop_copies(engine, gaps, 1, recovery)

    return lose


def salvage_after_split(cluster, lose, *keys):
    """Return the reply of node 1 for a key that shard 1 has changed since the split."""
    engine = cluster.engines[1]
    spare = {**dict(engine.scan(*OWN_RANGES[0])), RECORD: b"record"}
    Client(cluster, 1).ask("MSET", "a", "old", "b", "v")
    split(cluster)
    Client(cluster, 1).ask("SET", "a", "v")
    cluster.pass_ms(100)
    cluster.stop(1)
    lose(engine, spare, *keys)
    cluster.start(1)
    cluster.pass_s(3)
    for shard in (0, 1):
        lead(cluster, shard, 1)
    assert Client(cluster, 1).ask("GET", "b") == VALUE
    return Client(cluster, 1).ask("GET", "a")


@pytest.mark.slow
@pytest.mark.parametrize("has_split_before", [False, True])
@pytest.mark.parametrize("data", [(), (LOWER,)], ids=["state", "state and data"])
def test_an_old_state_record_does_not_harm_the_other_half(lose, data, has_split_before):
    cluster = Cluster()
    if has_split_before:
        split(cluster, at=2 * HALF - 1, child=2)
    cluster.pass_ms(100)
    assert salvage_after_split(cluster, lose, state_key(0), *data) == VALUE


def test_damage_to_the_clusters_record_does_not_undo_a_split(lose):
    assert salvage_after_split(Cluster(1, replication_factor=1), lose, RECORD) == VALUE


def test_half_a_snapshot_stays_incomplete(lose):
    engine = MemoryEngine()
    whole = encode_state(ShardState(applied_index=5))
    arriving = encode_state(ShardState(applied_index=5, incomplete=True))
    spare = {state_key(shard): whole for shard in (0, 1, META_SHARD)}
    engine.write([([], {**spare, state_key(1): arriving})])
    lose(engine, spare, state_key(0))
    assert engine.data == {**spare, state_key(1): arriving}


def records_of(cluster):
    return dict(cluster.engines[1].scan(*OWN_RANGES[0]))


def put(cluster, value):
    for key in "ab":
        assert Client(cluster, 1).ask("SET", key, value) == b"+OK\r\n"
    cluster.pass_ms(100)


def split_alone(cluster, shard=0, at=HALF, child=1):
    epoch = cluster.nodes[1].replicas[shard].state.epoch
    assert cluster.members[1].splitting.begin(shard, at, child, epoch) == ""
    cluster.pass_ms(300)


def restart(cluster, lose, spare, *shards):
    """Node 1 loses the records of these shards."""
    flush(cluster)
    cluster.stop(1)
    lose(cluster.engines[1], spare, *map(state_key, shards), cluster=cluster)
    cluster.start(1)
    cluster.pass_s(3)


def assert_current(cluster):
    client = Client(cluster, 1)
    assert [client.ask("GET", key) for key in "ab"] == [VALUE, VALUE]
    assert client.ask("DBSIZE") == b":2\r\n"


@pytest.mark.parametrize("tail", [0, 100], ids=["compacted", "whole log"])
@pytest.mark.parametrize("has_spare", [True, False])
@pytest.mark.parametrize("lost", [(0,), (0, 1)], ids=["parent", "parent and child"])
def test_a_sole_voter_does_not_replay_its_log_over_the_other_half(lose, lost, has_spare, tail):
    cluster = Cluster(1, replication_factor=1, log_tail_entries=tail)
    spare = records_of(cluster) if has_spare else {}
    put(cluster, "old")
    split_alone(cluster)
    put(cluster, "middle")
    split_alone(cluster, 1, HALF + 1, 2)
    put(cluster, "v")
    restart(cluster, lose, spare, *lost)
    assert_current(cluster)


def test_the_lost_record_of_a_third_shard_does_not_undo_a_split(lose):
    cluster = Cluster(1, shards=2, replication_factor=1)
    spare = records_of(cluster)
    put(cluster, "old")
    split_alone(cluster, 1, HALF + 1, 2)
    put(cluster, "v")
    restart(cluster, lose, spare, 0)
    assert_current(cluster)


def test_a_split_that_only_the_log_has_is_replayed(lose):
    cluster = Cluster(1, shards=2, replication_factor=1)
    split_alone(cluster, 0, 1, 2)
    older, spare = dict(cluster.engines[1].data), records_of(cluster)
    put(cluster, "v")
    split_alone(cluster, 1, HALF + 1, 3)
    cluster.engines[1].write([([(b"", b"\xff")], older)])
    restart(cluster, lose, spare, 1)
    assert_current(cluster)


def open_directory(tmp_path, shards):
    """Return the records with which a lone node starts, and ask the next start for a salvage."""
    settings = options(
        tmp_path, engine="rocks", shards=shards, replication_factor=1, meta_shard=False
    )
    directory = DataDirectory(settings, DirectoryLock(tmp_path / "n1"), RealClock())
    try:
        directory.open()
        with closing(directory.log), closing(directory.engine):
            directory.quarantine.ask_for_salvage(EngineDamaged("block 0"))
            return dict(directory.engine.scan(b"", b"\xff"))
    finally:
        directory.lock.release()


def restart_from_files(tmp_path, cluster, spare, *keys):
    """Node 1 starts from a real directory in which a bad block has these keys."""
    cluster.stop(1)
    shards = cluster.settings["shards"]
    open_directory(tmp_path, shards)
    for name in cluster.disks[1].list():
        with closing(cluster.disks[1].open(name, create=False)) as file:
            (tmp_path / "n1/log" / name).write_bytes(file.pread(0, file.size()))
    items, data = dict(cluster.engines[1].data), tmp_path / "n1/data"
    with closing(SparedEngine(str(data))) as engine:
        for part in (spare, {key: items.pop(key) for key in keys}, items):
            engine.write([([], part)])
            engine.flush()
            if part is spare:
                copy = (data / "spare/own").read_bytes()
    (data / "spare/own").write_bytes(copy)
    with open(sorted(data.glob("*.sst"))[1], "r+b") as table:
        table.write(b"damage")
    cluster.engines[1].write([([(b"", b"\xff")], open_directory(tmp_path, shards))])
    cluster.start(1)
    cluster.pass_s(3)


@pytest.mark.slow
@pytest.mark.parametrize("has_record", [True, False])
def test_a_start_salvages_real_files_with_an_old_spare_copy(tmp_path, has_record):
    cluster = Cluster(1, replication_factor=1, log_tail_entries=0)
    spare = records_of(cluster) if has_record else {RECORD: b"record"}
    put(cluster, "old")
    split_alone(cluster)
    put(cluster, "v")
    flush(cluster)
    restart_from_files(tmp_path, cluster, spare, state_key(0))
    assert_current(cluster)


@pytest.mark.parametrize("is_damaged", [False, True])
def test_a_salvage_does_not_load_other_shards_entries(is_damaged):
    cluster = Cluster(1, shards=2, replication_factor=1)
    split_alone(cluster, 1, HALF + 1, 2)
    for _ in range(120):
        Client(cluster, 1).ask("SET", "a", "v" * 100_000)
    log = cluster.disks[1]
    if is_damaged:
        with closing(log.open(min(log.list()), create=False)) as segment:
            segment.pwrite(200_000, b"damage")
    recovery = own_records.read_log(log)
    assert recovery.damaged == is_damaged
    tracemalloc.start()
    try:
        old_states.advance_states(cluster.engines[1], 1, log, recovery, first_of(cluster))
        assert tracemalloc.get_traced_memory()[1] < 6_000_000
    finally:
        tracemalloc.stop()


@pytest.mark.slow
def test_an_old_state_record_does_not_harm_what_the_other_half_gives_back(lose, monkeypatch):
    cluster = Cluster()
    put(cluster, "first")
    spare = records_of(cluster)
    put(cluster, "old")
    split(cluster)
    put(cluster, "v")
    with monkeypatch.context() as patch:
        patch.setattr(Splitting, "_take", lambda self, offer: None)
        give(cluster, 1, 0)
        restart(cluster, lose, spare, 0)
        lead(cluster, 1, 1)
    cluster.pass_s(1)
    assert_current(cluster)


@pytest.mark.slow
@pytest.mark.parametrize("size", [1, 3])
def test_a_givers_old_state_record_does_not_harm_a_new_taker(lose, size):
    cluster = Cluster(size, shards=2, replication_factor=size)
    put(cluster, "first")
    spare = records_of(cluster)
    put(cluster, "old")
    split(cluster, at=1, child=2)
    give(cluster, 1, 2)
    cluster.pass_ms(300)
    put(cluster, "v")
    restart(cluster, lose, spare, 1)
    end(cluster, 1)
    lead(cluster, 2, 1)
    assert_current(cluster)


def merged(size=1, **settings):
    """A cluster whose shard 0 has taken shard 1, and the records of node 1 from before that."""
    cluster = Cluster(size, shards=2, replication_factor=size, **settings)
    spare = records_of(cluster)
    put(cluster, "old")
    give(cluster, 1, 0)
    cluster.pass_ms(300)
    put(cluster, "v")
    return cluster, spare


@pytest.mark.slow
@pytest.mark.parametrize("tail", [0, 100], ids=["compacted", "whole log"])
@pytest.mark.parametrize("lost", [(0,), (0, 1)], ids=["parent", "parent and child"])
def test_a_sole_voter_repeats_a_split_whose_half_it_has_taken_back(lose, lost, tail):
    """Only the cluster's record can tell the node that the half has ended."""
    cluster = Cluster(1, replication_factor=1, log_tail_entries=tail, meta_shard=True)
    put(cluster, "first")
    spare, record = records_of(cluster), cluster.members[1].cluster
    for change, shards in ((BeginSplit(0, HALF), 2), (BeginMerge(1), 1)):
        put(cluster, "old")
        record.propose(change, lambda outcome: None)
        cluster.pass_s(3)
        assert len(record.state.shards) == shards
    put(cluster, "v")
    restart(cluster, lose, spare, *lost)
    assert_current(cluster)


def test_a_removed_replica_stays_removed(lose):
    cluster, spare = merged()
    end(cluster, 1)
    restart(cluster, lose, spare, 0)
    assert_current(cluster)


@pytest.mark.parametrize("tail", [0, 100], ids=["compacted", "whole log"])
@pytest.mark.parametrize("size", [1, pytest.param(3, marks=pytest.mark.slow)])
def test_a_giver_without_any_record_does_not_replay_its_log_over_the_taker(lose, size, tail):
    cluster, _ = merged(size, log_tail_entries=tail)
    restart(cluster, lose, {}, 1)
    lead(cluster, 0, 1)
    assert_current(cluster)
    end(cluster, 1)
    assert_current(cluster)


@pytest.mark.slow
def test_a_taker_without_any_record_passes_a_split_of_the_slots_that_it_took(tmp_path):
    cluster, _ = merged()
    end(cluster, 1)
    put(cluster, "middle")
    split_alone(cluster, child=2)
    put(cluster, "v")
    restart_from_files(tmp_path, cluster, {RECORD: b"record"}, state_key(0))
    assert_current(cluster)


@pytest.mark.parametrize("size", [1, 2])
def test_a_parent_without_any_record_passes_a_split_whose_half_has_changed_members(lose, size):
    cluster = Cluster(2, replication_factor=1, founders=(1,))
    put(cluster, "old")
    split_alone(cluster)
    for kind in ("add-replica", "remove-replica"):
        finish(cluster, begin(cluster, kind, 2, shard=1))
    put(cluster, "v")
    cluster.stop(2)
    cluster.size = size
    restart(cluster, lose, {}, 0)
    assert_current(cluster)


def remove_peer(cluster, *shards):
    for shard in shards:
        lead(cluster, shard, 1)
        finish(cluster, begin(cluster, "remove-replica", 2, shard=shard))
    cluster.stop(2)


def shrunken():
    """A cluster whose shard has split and then lost a voter, and the records of node 1 from before that."""
    cluster = Cluster(2, replication_factor=2, founders=(1, 2), log_tail_entries=0)
    spare = records_of(cluster)
    put(cluster, "old")
    split(cluster)
    remove_peer(cluster, 0, 1)
    put(cluster, "v")
    return cluster, spare


@pytest.mark.slow
@pytest.mark.parametrize("has_spare", [True, False])
def test_a_compacted_change_of_members_shows_that_an_old_record_has_one_voter(lose, has_spare):
    cluster, spare = shrunken()
    cluster.size = 1
    restart(cluster, lose, spare if has_spare else {}, 0)
    assert_current(cluster)


def salvage_former_follower(lose, at):
    """The spare copy is older than a merge, a split at this slot, and the removal of the other node."""
    cluster, spare = merged(2, founders=(1, 2))
    end(cluster, 1)
    put(cluster, "middle")
    split(cluster, at=at, child=2)
    remove_peer(cluster, 0, 2)
    put(cluster, "v")
    cluster.size = 1
    restart(cluster, lose, spare, 0)
    return cluster


@pytest.mark.slow
def test_a_former_follower_passes_a_merge_if_a_later_half_has_its_own_slots(lose):
    assert_current(salvage_former_follower(lose, 100))


@pytest.mark.slow
def test_a_joined_node_starts_alone_without_the_record_of_a_giver(lose):
    """The giver's log begins with a snapshot, so it does not lead from the first record to the merge."""
    cluster = Cluster(2, shards=2, replication_factor=1, founders=(2,))
    put(cluster, "old")
    for shard in (0, 1):
        finish(cluster, begin(cluster, "add-replica", 1, shard=shard))
    remove_peer(cluster, 0, 1)
    give(cluster, 1, 0)
    cluster.pass_ms(300)
    put(cluster, "v")
    cluster.size = 1
    restart(cluster, lose, {}, 1)
    end(cluster, 1)
    assert_current(cluster)


@pytest.mark.slow
def test_an_engine_is_salvaged_if_the_spare_copy_lacks_its_only_shard_without_peers(tmp_path):
    """The spare copy is older than a split, after which only the lower half has got a second voter."""
    cluster = Cluster(2, replication_factor=1, founders=(1,))
    spare = records_of(cluster)
    split_alone(cluster)
    finish(cluster, begin(cluster, "add-replica", 2))
    put(cluster, "v")
    restart_from_files(tmp_path, cluster, spare, physical_key(0, b"b"))
    assert not (tmp_path / "n1/data.damaged").exists()
    assert_current(cluster)


def repair_after_growth(tmp_path, change):
    """Nothing can be read but the spare copy, which is older than a second voter, a split and `change`."""
    cluster = Cluster(2, replication_factor=1, founders=(1,))
    with closing(SparedEngine(str(tmp_path / "data"))) as engine:
        engine.write([([], records_of(cluster))])
        engine.flush()
    for path in (tmp_path / "data").rglob("*"):
        if "manifest" in path.name.lower():
            path.write_bytes(b"damage" * 20)
    finish(cluster, begin(cluster, "add-replica", 2))
    split(cluster)
    put(cluster, "v")
    change(cluster)
    quarantine = Quarantine(str(tmp_path), alone=False, node=1)
    quarantine.found(EngineDamaged("manifest"), 0)
    quarantine.repair(lambda: own_records.read_log(cluster.disks[1]), 1)


def test_halves_that_have_inherited_peers_get_their_data_from_them(tmp_path):
    def split_again(cluster):
        lead(cluster, 1, 1)
        split_alone(cluster, 1, HALF + 1, 2)

    repair_after_growth(tmp_path, split_again)
    assert (tmp_path / "data.damaged").exists()


@pytest.mark.slow
def test_a_half_that_has_lost_its_inherited_peers_is_not_set_aside(tmp_path):
    with pytest.raises(Corruption, match="Nothing was removed"):
        repair_after_growth(tmp_path, lambda cluster: remove_peer(cluster, 1))


# Limits that docs/explanation/storage-and-damage.md states


@pytest.mark.slow
def test_a_new_half_without_any_record_is_not_served(lose):
    cluster = Cluster(1, replication_factor=1)
    spare = records_of(cluster)
    split_alone(cluster)
    put(cluster, "v")
    restart(cluster, lose, spare, 1)
    client = Client(cluster, 1)
    ticket = client.send("GET", "a")
    cluster.pass_s(10)
    assert client.replies[ticket].startswith(b"-CLUSTERDOWN")


def test_a_lone_node_does_not_start_if_its_log_does_not_go_back_to_the_copy(lose):
    cluster, spare = merged()
    end(cluster, 1)
    with pytest.raises(DataLost):
        restart(cluster, lose, spare, 1)


@pytest.mark.slow
def test_skipped_entries_do_not_bring_back_the_keys_of_the_bad_block(tmp_path):
    cluster = Cluster(1, replication_factor=1)
    spare, key = records_of(cluster), physical_key(0, b"b")
    put(cluster, "v")
    split_alone(cluster)
    restart_from_files(tmp_path, cluster, spare, state_key(0), key)
    (loss,), _ = find_losses(tmp_path / "n1")
    with closing(loss.old):
        assert cluster.engines[1].get(key) is None
        assert loss.has(key)


@pytest.mark.slow
def test_the_log_of_a_removed_parent_does_not_bring_back_a_new_half(tmp_path):
    cluster = Cluster(1, replication_factor=1)
    split_alone(cluster)
    spare = records_of(cluster)
    split_alone(cluster, 1, HALF + 1, 2)
    put(cluster, "v")
    give(cluster, 1, 0)
    cluster.pass_ms(300)
    cluster.still.add(1)  # The parent's log stays until the next flush.
    end(cluster, 1)
    cluster.pass_ms(100)
    cluster.still.clear()
    restart_from_files(tmp_path, cluster, spare, state_key(0), state_key(2))
    client = Client(cluster, 1)
    ticket = client.send("GET", "a")
    cluster.pass_s(10)
    assert client.replies[ticket].startswith(b"-CLUSTERDOWN")


def first_words(cluster):
    client = Client(cluster, 1)
    tickets = [client.send("GET", key) for key in "ab"]
    cluster.pass_s(12)
    replies = [client.replies[ticket] for ticket in tickets]
    return [reply.split(b" ")[0] for reply in replies]


@pytest.mark.slow
def test_a_new_sole_voter_with_peers_waits_if_its_log_does_not_go_back_to_the_copy(lose):
    cluster, spare = shrunken()
    cluster.start(2)
    restart(cluster, lose, spare, 0)
    assert first_words(cluster) == [VALUE, b"-CLUSTERDOWN"]


@pytest.mark.slow
def test_a_former_follower_cannot_pass_a_merge_if_a_later_half_has_only_taken_slots(lose):
    assert sorted(first_words(salvage_former_follower(lose, HALF))) == [VALUE, b"-CLUSTERDOWN"]


def test_a_start_sets_the_engine_aside_if_the_copy_has_only_shards_with_peers(tmp_path):
    cluster = Cluster(2, replication_factor=2, founders=(1, 2))
    with closing(SparedEngine(str(tmp_path / "data"))) as engine:
        engine.write([([], records_of(cluster))])
        engine.flush()
    split(cluster)
    remove_peer(cluster, 1)
    quarantine = Quarantine(str(tmp_path), alone=False, node=1)
    quarantine.found(EngineDamaged("block 0"), 0)
    quarantine.repair(lambda: own_records.read_log(cluster.disks[1]), 1)
    assert (tmp_path / "data.damaged").exists()


def test_a_start_salvages_if_it_cannot_see_that_a_new_half_has_peers(tmp_path, monkeypatch):
    def unload(cluster):
        """A recovery keeps only the data of a long log's last entries."""
        recovery = own_records.read_log(cluster.disks[1])
        log = recovery.shards[0]
        log.entries = [
            Entry(one.index, one.term, SPLIT, b"") if one.kind == SPLIT else one
            for one in log.entries
        ]
        monkeypatch.setattr(own_records, "read_log", lambda disk: recovery)

    with pytest.raises(Corruption, match="replace this node"):
        repair_after_growth(tmp_path, unload)
