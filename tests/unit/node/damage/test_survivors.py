"""What a rescue finds on the disks of a cluster's remaining nodes."""

import random

import pytest

from quoit.backup.errors import Conflict
from quoit.backup.survivors import Remains, Survivor
from quoit.base.slots import slot_of
from quoit.data.keys import physical_key, split_physical
from quoit.data.record import decode_record
from quoit.node.services.splitting import Splitting
from quoit.quorum.agreement import SPLIT
from quoit.runtime.own_records import drop_copies
from quoit.shard.state import decode_state, encode_state, state_key
from quoit.storage import shard_scan
from quoit.storage.log_format import segment_name
from quoit.storage.memory import MemoryEngine
from quoit.storage.recovery import look_at
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.members.test_membership import move
from tests.unit.node.splits.test_splitting import HALF, keys, merge, split

KEYS = keys(12)
UPPER = [key for key in KEYS if slot_of(key.encode()) >= HALF]


def mset(value):
    return ("MSET", *(word for key in KEYS for word in (key, value)))


def write(cluster, value):
    assert Client(cluster, cluster.leader()).ask(*mset(value)) == b"+OK\r\n"


def flush(cluster):
    cluster.pass_ms(200)
    for node in cluster.nodes.values():
        node.disk.when_flushed(lambda now_us: None)
    cluster.pass_ms(20)


def survivor(cluster, number, **changes):
    """Cut the node's power. `changes` apply to its state record of shard 0."""
    first = cluster.nodes[number].shards.first
    cluster.power_off(number)
    engine = cluster.engines[number]
    for name, value in changes.items():
        state = decode_state(engine.get(state_key(0)))
        setattr(state, name, value)
        engine.write([([], {state_key(0): encode_state(state)})])
    return Survivor(f"n{number}", engine, cluster.disks[number], first)


def rescued(*survivors):
    remains, engine = Remains(survivors), MemoryEngine()
    assert not remains.missing
    remains.write(engine)
    return {
        split_physical(key)[1].decode(): decode_record(raw).payload.decode()
        for key, raw in engine.scan(b"m", b"n")
    }


def test_a_follower_has_the_write_that_it_does_not_know_to_be_committed():
    cluster = Cluster()
    write(cluster, "old")
    write(cluster, "new")
    assert rescued(survivor(cluster, cluster.follower())) == dict.fromkeys(KEYS, "new")


def test_a_log_that_does_not_fit_into_memory_is_read_from_the_disk(monkeypatch):
    monkeypatch.setattr(shard_scan, "_LOADED_BYTES", 100)
    cluster = Cluster()
    for key in KEYS:
        Client(cluster, 1).ask("SET", key, key)
    node = survivor(cluster, 2)
    assert node.scans[0].unloaded > 2
    assert rescued(node) == {key: key for key in KEYS}


def test_a_last_record_that_the_mark_does_not_cover_is_read_from_the_disk(monkeypatch):
    """A follower that catches up writes many entries in one record."""
    monkeypatch.setattr(shard_scan, "_LOADED_BYTES", 100)
    cluster = Cluster()
    leader, behind = cluster.leader(), cluster.follower()
    write(cluster, "old")
    cluster.cut.add((leader, behind))
    for key in KEYS:
        Client(cluster, leader).ask("SET", key, key)
    cluster.cut.clear()
    cluster.pass_ms(200)
    node = survivor(cluster, behind)
    assert len(look_at(node.log).unproven) >= len(KEYS)
    assert rescued(node) == {key: key for key in KEYS}


def test_the_longer_log_of_a_deposed_leader_does_not_count():
    cluster = Cluster()
    old = cluster.leader()
    for other in cluster.followers():
        cluster.cut.add((old, other))
    for _ in range(4):
        Client(cluster, old).send(*mset("never committed"))
        cluster.run()
    deposed = survivor(cluster, old)
    cluster.settle()
    write(cluster, "new")
    node = survivor(cluster, cluster.follower())
    assert deposed.scans[0].last_index > node.scans[0].last_index
    assert rescued(deposed, node) == rescued(node, deposed) == dict.fromkeys(KEYS, "new")


def test_a_replica_that_has_missed_a_split_revives_nothing_of_the_other_half():
    cluster = Cluster()
    write(cluster, "old")
    behind = survivor(cluster, cluster.follower())
    split(cluster)
    Client(cluster, cluster.leader()).ask("DEL", *UPPER)
    node = survivor(cluster, cluster.follower(), removed=True)
    assert Remains([node]).missing == [(0, HALF - 1)]
    assert rescued(behind, node) == {key: "old" for key in KEYS if key not in UPPER}


def test_a_replica_that_has_missed_a_split_has_the_half_that_no_other_has():
    cluster = Cluster()
    write(cluster, "old")
    behind = survivor(cluster, cluster.follower())
    split(cluster)
    write(cluster, "new")
    flush(cluster)
    node = survivor(cluster, cluster.follower())
    node.states[1].removed = True
    assert rescued(behind, node) == {key: "old" if key in UPPER else "new" for key in KEYS}


@pytest.mark.slow
def test_a_replica_that_has_missed_a_merge_does_not_count():
    cluster = Cluster()
    split(cluster)
    write(cluster, "old")
    behind = survivor(cluster, cluster.follower())
    merge(cluster)
    write(cluster, "new")
    assert rescued(behind, survivor(cluster, cluster.follower())) == dict.fromkeys(KEYS, "new")


def test_the_half_of_a_split_that_has_not_begun_is_rescued():
    cluster = Cluster()
    write(cluster, "v")
    number = cluster.follower()
    cluster.nodes[number].shards._begin_child = lambda *_: None
    assert cluster.members[cluster.leader()].splitting.begin(0, HALF, 1, 0) == ""
    cluster.pass_ms(100)
    assert 1 in cluster.nodes[number].shards.unborn
    assert rescued(survivor(cluster, number)) == dict.fromkeys(KEYS, "v")


@pytest.mark.slow
@pytest.mark.parametrize("is_flushed", [False, True])
def test_slots_that_were_given_but_not_taken_are_rescued(monkeypatch, is_flushed):
    monkeypatch.setattr(Splitting, "_take", lambda self, offer: None)
    cluster = Cluster()
    split(cluster)
    write(cluster, "v")
    for _ in range(100):
        if cluster.nodes[2].replicas[1].state.given is None:
            cluster.members[cluster.leader(1)].splitting.give(1, 0, 1)
            cluster.pass_ms(10)
    assert cluster.nodes[2].replicas[1].state.given
    if is_flushed:
        flush(cluster)
    node = survivor(cluster, 2)
    assert rescued(node) == dict.fromkeys(KEYS, "v")
    if is_flushed:
        node.engine.write([([(b"m\0" + HALF.to_bytes(2, "big"), b"n")], {})])
        assert Remains([node]).missing == [(HALF, 16383)]


def test_an_older_replica_does_not_hide_that_a_damaged_log_had_more():
    cluster = Cluster()
    write(cluster, "first")
    write(cluster, "old")
    behind = survivor(cluster, cluster.follower())
    write(cluster, "new")
    cluster.pass_ms(200)
    first = cluster.nodes[cluster.leader()].shards.first
    node = survivor(cluster, cluster.follower())
    segment, offset = divmod(node.scans[0].locations[-2], 1 << 32)
    node.log.flip_at(segment_name(segment), offset)
    node = Survivor(node.name, node.engine, node.log, first)
    assert rescued(node, behind) == dict.fromkeys(KEYS, "old")
    assert Remains([node]).damaged == Remains([node, behind]).damaged == [node]


def test_half_a_snapshot_is_not_taken_for_data():
    cluster = Cluster()
    write(cluster, "v")
    flush(cluster)
    assert Remains([survivor(cluster, 2, incomplete=True)]).missing == [(0, 16383)]


def salvaged(cluster, number):
    """A survivor whose salvage has dropped its copy of shard 0."""
    flush(cluster)
    engine, key = cluster.engines[number], physical_key(0, b"b")
    assert drop_copies(engine, [(key, key + b"\0")], number, None)
    engine.flush()
    return survivor(cluster, number)


@pytest.mark.slow
@pytest.mark.parametrize(("shards", "change"), [(1, split), (2, merge)])
def test_a_whole_log_replaces_the_copy_that_a_salvage_has_dropped(shards, change):
    cluster = Cluster(shards=shards)
    write(cluster, "old")
    change(cluster)
    write(cluster, "new")
    node = salvaged(cluster, 2)
    node.engine.fill({physical_key(0, b"b"): b"a part of a snapshot"})
    assert rescued(node) == dict.fromkeys(KEYS, "new")


@pytest.mark.slow
def test_a_short_log_does_not_replace_a_dropped_copy():
    cluster = Cluster(log_tail_entries=1)
    write(cluster, "v")
    split(cluster)
    flush(cluster)
    write(cluster, "v")
    assert Remains([salvaged(cluster, 2)]).missing == [(0, HALF - 1)]


@pytest.mark.slow
def test_the_log_of_a_dropped_copy_does_not_revive_a_child_that_has_moved_away():
    cluster = Cluster(4)
    write(cluster, "old")
    split(cluster)
    voters = cluster.nodes[cluster.leader()].replicas[0].state.members.voters
    (spare,) = set(cluster.nodes) - set(voters)
    source = next(one for one in voters if one != cluster.leader(1))
    move(cluster, source, spare, shard=1)
    cluster.pass_s(2)
    write(cluster, "new")
    assert Remains([salvaged(cluster, source)]).missing == [(HALF, 16383)]


@pytest.mark.slow
def test_a_transaction_is_whole_whenever_the_node_that_leads_its_shards_stops():
    seen = []
    for writes in range(6):
        cluster = Cluster(1, shards=2)
        write(cluster, "old")
        flush(cluster)
        cluster.held.add(1)
        Client(cluster, 1).send(*mset("new"))
        for _ in range(writes):
            cluster.run()
            if 1 in cluster.writes:
                cluster.persist(1)
        (value,) = set(rescued(survivor(cluster, 1)).values())
        seen.append(value)
    assert (seen[0], seen[-1]) == ("old", "new")


def test_nodes_of_different_stores_are_refused():
    clusters = Cluster(1), Cluster(1)
    clusters[0].pass_ms(50)
    for cluster in clusters:
        write(cluster, "v")
        flush(cluster)
    with pytest.raises(Conflict):
        Remains([survivor(cluster, 1) for cluster in clusters])


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(4))
def test_a_node_that_kept_up_has_all_writes(seed):
    rng, model = random.Random(seed), {}
    cluster = Cluster(flush_log_bytes=3000, log_tail_entries=2)
    changes = dict(zip(sorted(rng.sample(range(80), 2)), (split, merge), strict=True))
    for step in range(60):
        client, key, roll = Client(cluster, rng.randint(1, 3)), rng.choice(KEYS), rng.random()
        if step in changes:
            changes[step](cluster)
        elif roll < 0.05:
            client.ask("FLUSHALL")
            model.clear()
        elif roll < 0.2:
            write(cluster, str(step))
            model = dict.fromkeys(KEYS, str(step))
        elif roll < 0.5:
            client.ask("DEL", key)
            model.pop(key, None)
        else:
            client.ask("SET", key, str(step))
            model[key] = str(step)
    for number in (1, 2, 3):
        assert rescued(survivor(cluster, number)) == model


@pytest.mark.slow
def test_of_two_outdated_replicas_the_one_that_has_missed_fewer_splits_counts():
    cluster = Cluster(5, replication_factor=5)
    write(cluster, "oldest")
    oldest = survivor(cluster, 5)
    split(cluster)
    write(cluster, "middle")
    middle = survivor(cluster, 4, removed=True)
    split(cluster, 1, HALF + 1, 2)
    newest = survivor(cluster, 3, removed=True)
    newest.states[2].removed = True
    found = rescued(oldest, middle, newest)
    assert {found[key] for key in UPPER} == {"middle"}


def test_a_missing_log_is_reported_although_another_node_has_the_shard():
    cluster = Cluster()
    write(cluster, "old")
    flush(cluster)
    write(cluster, "new")
    whole, bare = survivor(cluster, 1), survivor(cluster, 2)
    bare.scans = {}
    assert Remains([whole, bare]).damaged == [bare]


def test_a_node_without_replicas_has_lost_nothing_unless_its_log_is_gone():
    cluster = Cluster(4, replication_factor=3)
    write(cluster, "v")
    number = next(number for number, node in cluster.nodes.items() if not node.replicas)
    whole, spare = survivor(cluster, cluster.leader()), survivor(cluster, number)
    assert not spare.scans
    assert not Remains([whole, spare]).damaged
    spare.log.remove(segment_name(1))
    bare = Survivor(spare.name, spare.engine, spare.log, [])
    assert Remains([whole, bare]).damaged == [bare]


def deposed_during_split(cluster, shard, at):
    """The shard's leader, whose log ends with a split that no other node has got."""
    old = cluster.leader(shard)
    replica = cluster.nodes[old].replicas[shard]

    def without_entries(source, target, frame):
        frame.core = [one for one in frame.core if not getattr(one[1], "entries", ())]
        return frame

    before, cluster.edit = cluster.edit, without_entries
    assert cluster.members[old].splitting.begin(shard, at, 2, replica.state.epoch) == ""
    cluster.pass_ms(100)
    deposed = survivor(cluster, old)
    assert deposed.scans[shard].entries[-1].kind == SPLIT
    cluster.edit = before
    cluster.settle()
    return deposed


def test_an_uncommitted_split_does_not_count_during_a_merge(monkeypatch):
    monkeypatch.setattr(Splitting, "_take", lambda self, offer: None)
    cluster = Cluster(shards=2)
    write(cluster, "old")
    cluster.pass_ms(200)
    deposed = deposed_during_split(cluster, 1, 16383)
    write(cluster, "new")
    leader = cluster.leader(1)
    cluster.members[leader].splitting.give(1, 0, 0)
    cluster.pass_ms(200)
    assert cluster.nodes[leader].replicas[1].state.epoch == 1
    node = survivor(cluster, leader)
    assert rescued(node) == dict.fromkeys(KEYS, "new")
    assert rescued(deposed, node) == rescued(node, deposed) == dict.fromkeys(KEYS, "new")


@pytest.mark.parametrize("restart", [None, "this build", "32d0aa78"])
def test_a_damaged_log_is_reported_although_its_lost_part_had_a_snapshot(monkeypatch, restart):
    """Without the mark, the number of lost bytes gives an index that the engine has passed. Builds up to
    32d0aa78 record that index as the goal."""
    cluster = Cluster(log_tail_entries=8)
    number, client = cluster.follower(), Client(cluster, cluster.leader())
    assert client.ask("SET", "a", "x" * 4096) == b"+OK\r\n"  # The first page is full.
    cluster.disconnect(number, cluster.leader())
    for _ in range(380):
        client.ask("SET", "a", "old")
    flush(cluster)
    cluster.connect(number, cluster.leader())
    cluster.pass_s(1)
    assert cluster.nodes[number].counters["snapshots_installed"]
    flush(cluster)
    cluster.still = {number}
    assert client.ask("SET", "a", "new") == b"+OK\r\n"
    for other in set(cluster.nodes) - {number}:
        cluster.power_off(other)
    first, disk = cluster.nodes[number].shards.first, cluster.disks[number]
    engine = cluster.engines[number].crash(0)
    cluster.power_off(number)
    for name, page in disk.written_pages("log")[1:] + disk.written_pages("mark"):
        disk.lose(name, page)
    node = Survivor("n", engine, disk, first)
    if restart == "32d0aa78":
        monkeypatch.setattr("quoit.runtime.alone.applied_indexes", lambda engine: {})
    if restart:
        cluster.engines[number] = engine
        cluster.start(number)
        cluster.pass_s(1)
        node = survivor(cluster, number)
    assert (rescued(node), Remains([node]).damaged) == ({"a": "old"}, [node])


def test_a_log_that_was_lost_with_its_mark_is_still_reported_after_a_start():
    cluster = Cluster()
    number = cluster.follower()
    write(cluster, "old")
    flush(cluster)
    write(cluster, "new")
    for node in list(cluster.nodes):
        cluster.power_off(node)
    disk = cluster.disks[number]
    for name, page in disk.written_pages("log") + disk.written_pages("mark"):
        disk.lose(name, page)
    cluster.start(number)
    cluster.pass_s(1)
    node = survivor(cluster, number)
    assert (rescued(node), Remains([node]).damaged) == (dict.fromkeys(KEYS, "old"), [node])
