"""Limits that docs/explanation/storage-and-damage.md states for damaged logs and wrong data."""

import pytest

from quoit.backup.survivors import Remains
from quoit.base.errors import Diverged
from quoit.base.slots import slot_of
from quoit.cluster.changes import BeginSplit
from quoit.data.keys import physical_key, prefix_end
from quoit.data.scripts.library import libraries_range
from quoit.gateways.admin.nodes import _view
from quoit.node.services.splitting import Splitting
from quoit.runtime.alone import open_log
from quoit.runtime.own_records import drop_copies
from quoit.shard.state import state_key
from quoit.storage import log_format as form
from tests.known_limits import beyond
from tests.unit.node.backups import test_old_segments as old_segments
from tests.unit.node.damage import test_survivors as survivors
from tests.unit.node.damage.test_commands_after_loss import restart_with_gap
from tests.unit.node.damage.test_differing_replicas import VALUE, outvote, with_a_key
from tests.unit.node.damage.test_digests import corrupt
from tests.unit.node.damage.test_later_writes import Store
from tests.unit.node.damage.test_lost_engine import SHORT, fill
from tests.unit.node.damage.test_salvage_and_slots import salvage
from tests.unit.node.damage.test_salvage_from_log import A, salvaged
from tests.unit.node.damage.test_wrong_record import Remembering
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.splits.test_merging import give, lead
from tests.unit.node.splits.test_splitting import HALF, merge, split

pytestmark = pytest.mark.slow


def flip(disk, text):
    name = form.segment_name(1)
    disk.flip_at(name, disk.open(name).pread(0, 1 << 20).index(text.encode()))


def damage_logs(cluster, nodes):
    """Restart these nodes with a changed bit in an acknowledged write."""
    text = f"written at {cluster.clock.us}"
    assert Client(cluster, cluster.leader()).ask("SET", "a", text) == b"+OK\r\n"
    for node in nodes:
        cluster.stop(node)
        cluster.engines[node] = cluster.engines[node].crash()
        flip(cluster.disks[node], text)
    for node in nodes:
        cluster.start(node)
    cluster.pass_s(3)


def is_served(cluster, shard):
    return any(shard in node.serving for node in cluster.nodes.values())


@pytest.mark.parametrize("count", [1, beyond("a shard needs a majority of intact logs", 2)])
def test_a_shard_gets_a_leader_after_damage_to_its_logs(count):
    cluster = Cluster()
    damage_logs(cluster, [cluster.leader(), cluster.follower()][:count])
    assert is_served(cluster, 0)


@pytest.mark.parametrize(
    "count", [1, beyond("a log that was once damaged cannot prove that a shard is new", 2)]
)
def test_a_new_half_gets_a_leader_after_a_power_cut_although_logs_were_once_damaged(count):
    cluster = Cluster()
    for node in cluster.followers()[:count]:
        damage_logs(cluster, [node])
    nodes = sorted(cluster.nodes)
    cluster.members[cluster.leader()].splitting.begin(0, HALF, 1, 0)
    flush = cluster.flush

    def flush_and_hold_the_log(node):
        if cluster.engines[node].get(state_key(1)):
            cluster.held.add(node)
        flush(node)

    cluster.flush = flush_and_hold_the_log
    cluster.pass_ms(300)
    cluster.flush = flush
    assert all(1 in node.replicas for node in cluster.nodes.values())
    for node in nodes:
        cluster.power_off(node)
    cluster.held.clear()
    for node in nodes:
        cluster.start(node)
    assert sum(node.replicas[1].core.damaged for node in cluster.nodes.values()) <= count
    cluster.pass_s(10)
    assert is_served(cluster, 0)
    assert is_served(cluster, 1)


@pytest.mark.parametrize(
    "decays", [False, beyond("a damaged replica cannot tell a new split from an old one", True)]
)
def test_a_new_half_outlives_its_leader_once_the_parent_is_whole_on_a_node_that_was_away(decays):
    cluster = Cluster()
    leader, away = cluster.leader(), cluster.follower()
    for key, value in [("b", "decays"), ("a", "1")]:
        assert Client(cluster, leader).ask("SET", key, value) == b"+OK\r\n"
    cluster.nodes[away].disk.compaction.want_flush()
    cluster.pass_ms(100)
    cluster.power_off(away)
    if decays:
        flip(cluster.disks[away], "decays")
    assert cluster.members[leader].splitting.begin(0, HALF, 1, 0) == ""
    cluster.pass_ms(500)
    cluster.start(away)
    cluster.still = {away}
    cluster.pass_ms(500)
    cluster.stop(cluster.leader(1))
    cluster.still = set()
    cluster.pass_s(3)
    assert is_served(cluster, 0)
    assert is_served(cluster, 1)


@pytest.mark.parametrize(
    "gap", ["after", beyond("with --stop-at-gap, shards may end at different moments", "before")]
)
def test_a_repair_that_stops_at_the_gap_keeps_all_of_a_transaction_or_nothing(gap):
    """The gap is a write to one of the two shards, and no part of the transaction."""
    store = Store(shards=2)
    cluster, disk = store.cluster, store.cluster.disks[1]
    writes = {"before": store.lose("SET", "{a}other", "1")}
    store.client.transact("SET a 1", "SET b 1")
    cluster.pass_s(3)
    writes["after"] = store.lose("SET", "{a}other", "2")
    for key in ("{a}later", "{b}later"):
        store.ask("SET", key, "1")
    name, at, _ = store.records()[writes[gap][0]]
    cluster.power_off(1)
    disk.flip_at(name, at + form.RECORD_HEAD)
    # The option makes `quoit repair` pass no `bridged`.
    open_log(disk, store.config, store.engine, "here", 1 << 18, accept_loss=True)[0].close()
    disk.kill()
    cluster.start(1)
    cluster.pass_s(5)
    assert Client(cluster, 1).ask("EXISTS", "a", "b") in (b":0\r\n", b":2\r\n")


@pytest.mark.parametrize(
    "wrong", ["follower", beyond("a merge gives all replicas the data of one leader", "leader")]
)
def test_a_merge_does_not_spread_the_wrong_data_of_one_replica(wrong):
    cluster, _ = with_a_key()
    split(cluster, at=slot_of(b"k500"))
    node = getattr(cluster, wrong)(1)
    corrupt(cluster, node)
    merge(cluster)
    other = min(set(cluster.nodes) - {node})
    lead(cluster, 0, other)
    assert Client(cluster, other).ask("GET", "k500") == VALUE


@pytest.mark.parametrize(
    "count", [1, beyond("nodes that have forgotten a half do not vote in it", 2)]
)
def test_a_new_half_gets_a_leader_if_engines_are_set_aside_before_the_record_is_saved(count):
    cluster = Remembering(3, **SHORT)
    cluster.pass_s(1)
    fill(cluster)
    nodes = range(1, count + 1)
    cluster.records = dict.fromkeys(nodes, cluster.members[1].cluster.state)
    cluster.members[1].cluster.propose(BeginSplit(0, HALF), lambda outcome: None)
    cluster.pass_s(3)
    for node in nodes:
        cluster.stop(node)
    cluster.pass_s(2)
    for node in nodes:
        cluster.engines[node] = type(cluster.engines[node])(crashable=True)
        cluster.start(node)
    cluster.pass_s(10)
    assert is_served(cluster, 0)
    assert is_served(cluster, 1)


def test_only_its_own_node_reports_a_damaged_replica_that_has_no_other_copy():
    cluster = Cluster(2, shards=2, replication_factor=1)
    node, other = cluster.leader(1), cluster.leader(0)
    damage_logs(cluster, [node])
    assert not is_served(cluster, 1)
    assert [cluster.members[one].status().shards[1].role for one in (node, other)] == [
        "damaged",
        "none",
    ]


@pytest.mark.parametrize(
    "keys", ["a", beyond("a node stops at the first shard that differs", "ab")]
)
def test_a_node_marks_all_replicas_that_differ(keys):
    cluster = Cluster(shards=2, digest_interval_us=3_000_000)
    Client(cluster, 1).ask("MSET", "a", "value", "b", "value")
    cluster.pass_s(4)
    (wrong,) = set(cluster.followers(0)) & set(cluster.followers(1))
    engine = cluster.engines[wrong]
    for key in keys:
        record = physical_key(0, key.encode())
        engine.write([([], {record: engine.get(record)[:-1] + b"?"})])
    with pytest.raises(Diverged):
        cluster.pass_s(4)
    assert sum(one.state.incomplete for one in cluster.nodes[wrong].replicas.values()) == len(keys)


@pytest.mark.parametrize(
    "fault",
    [
        "none",
        beyond("a salvage takes no records from a damaged log", "log"),
        beyond("a salvage cannot use the log without the first block of a table", "first block"),
        beyond("a salvage does not use the history", "history"),
    ],
)
def test_a_salvage_takes_a_lost_record_from_its_intact_entry(tmp_path, fault):
    cluster = old_segments.small(1, replication_factor=1)
    client, disk = Client(cluster, 1), cluster.disks[1]
    client.ask("SET", "b", "another write")
    client.ask("SET", "a", "v")
    if fault == "log":
        flip(disk, "another write")
    if fault == "history":
        for _ in range(100):
            client.ask("INCR", "count")
        assert old_segments.entries(cluster) is not old_segments.GONE
    keys = [A, b"!"] if fault == "first block" else [A]
    assert A in salvaged(tmp_path, cluster, *keys)


def with_a_contract(lost):
    """A client of two shards whose contract refuses all writes. The shard of `b` has lost the records of
    its libraries that begin with the letter `lost`."""
    cluster = Cluster(1, shards=2)
    contract = "name='c', keys='*', callback=function() return redis.error_reply('REFUSED no') end"
    source = f"#!lua name=shop\nredis.register_contract{{{contract}}}"
    assert Client(cluster, 1).ask("FUNCTION", "LOAD", source) == b"$4\r\nshop\r\n"
    low = libraries_range(0)[0] + lost
    return restart_with_gap(cluster, low, prefix_end(low))


NOTHING, CONTRACTS, SOURCES = b"z", b"c", b"l"


@pytest.mark.parametrize(
    "lost",
    [
        NOTHING,
        beyond("a lost contract does not run", CONTRACTS),
        beyond("a contract without its library refuses all writes", SOURCES),
    ],
)
def test_a_contract_runs_after_a_salvage(lost):
    assert with_a_contract(lost).ask("SET", "b", "v") == b"-REFUSED no\r\n"


@pytest.mark.parametrize(
    "lost",
    [
        NOTHING,
        CONTRACTS,
        beyond("a lost library stays behind in other shards", SOURCES),
    ],
)
def test_function_flush_removes_a_contract_after_a_salvage(lost):
    client = with_a_contract(lost)
    assert client.ask("FUNCTION", "FLUSH") == b"+OK\r\n"
    assert client.ask("SET", "a", "v") == b"+OK\r\n"


@pytest.mark.parametrize("has_mark", [True, False])
def test_a_replaced_leader_does_not_heal_a_replica_with_its_outdated_log(has_mark):
    cluster, old = with_a_key()
    for _ in range(3):
        Client(cluster, old).ask("INCR", "count")
    ends = {number: one.disk.log._offset for number, one in cluster.nodes.items()}
    for _ in range(10):
        Client(cluster, old).ask("INCR", "count")
    frozen, frozen_us = cluster.nodes.pop(old), cluster.clock.us
    cluster.pass_s(3)
    new, node = cluster.leader(), cluster.follower()
    assert Client(cluster, new).ask("SET", "k500", "later") == b"+OK\r\n"
    for one in (new, node):
        cluster.power_off(one)
    disk = cluster.disks[node]
    disk.open(form.segment_name(1)).truncate(ends[node])
    flip(disk, "value")
    if not has_mark:
        disk.remove("synced.mark")
    # Its clock has stood still, too, as in a paused virtual machine.
    cluster.nodes[old], cluster.clock.us = frozen, frozen_us
    cluster.start(node)
    core = cluster.nodes[node].replicas[0].core
    if not core.damaged:
        pytest.fail("the start has not noticed the damage")
    cluster.pass_s(3)
    assert core.damaged


@pytest.mark.only("raft")
@pytest.mark.parametrize("lags", [False, beyond("Raft elects no replica with a shorter log", True)])
def test_an_intact_replica_leads_beside_one_that_a_salvage_has_dropped(lags):
    cluster, leader = with_a_key(**SHORT)
    fill(cluster)
    away, intact = cluster.followers()
    if lags:
        cluster.cut.add((leader, intact))
    assert Client(cluster, leader).ask("SET", "a", "v") == b"+OK\r\n"
    cluster.stop(away)
    salvage(cluster, A, leader)
    assert is_served(cluster, 0)


@pytest.mark.parametrize("splits", [False, beyond("a repair stops at a gap before a split", True)])
def test_a_repair_keeps_a_write_behind_the_gap(splits):
    store = Store()
    store.ask("SET", "a", "v")
    lost = store.lose("SET", "lost", "v")
    store.ask("SET", "b", "value")
    if splits:
        split(store.cluster)
    store.cluster.engines[1] = type(store.engine)(crashable=True)
    store.repair(lost)
    assert store.ask("GET", "b") == VALUE


@pytest.mark.parametrize("can_flush", [True, beyond("only a flush saves the mark", False)])
def test_a_replica_that_differs_is_still_marked_after_a_restart(can_flush):
    cluster, leader = with_a_key()
    outvote(cluster, leader)
    if can_flush:
        cluster.engines[leader].flush()
    cluster.power_off(leader)
    cluster.start(leader)
    assert cluster.nodes[leader].replicas[0].state.incomplete


@pytest.fixture(
    params=["runs on", beyond("only its leader announces the new half of a split", "restarts")]
)
def beside_damage(request):
    """A member, and the number of the other node. That one has the only copy of shard 1, which is damaged."""
    cluster = Remembering(2, replication_factor=1)
    cluster.pass_s(1)
    cluster.members[1].cluster.propose(BeginSplit(0, HALF), lambda outcome: None)
    cluster.pass_s(8)
    other, node = cluster.leader(0), cluster.leader(1)
    if other == node:
        pytest.fail("neither half has moved")
    cluster.records = {number: one.cluster.state for number, one in cluster.members.items()}
    damage_logs(cluster, [node])
    if request.param == "restarts":
        cluster.stop(other)
        cluster.start(other)
        cluster.pass_s(3)
    return cluster.members[other], node


def test_the_status_names_a_shard_whose_only_copy_is_damaged(beside_damage):
    member, node = beside_damage
    shard = member.status().shards[1]
    assert (shard.id, list(shard.replicas), shard.leader) == (1, [node], 0)


def test_the_list_of_nodes_counts_an_only_copy_that_is_damaged(beside_damage):
    member, node = beside_damage
    assert _view(member.status(), member.cluster.state.node(node)).replicas == 1


@pytest.mark.parametrize(
    "gives", [False, beyond("a salvage drops the slots that a shard has given away", True)]
)
def test_a_rescue_from_a_salvaged_node_with_its_whole_log_finds_all_slots(monkeypatch, gives):
    monkeypatch.setattr(Splitting, "_take", lambda self, offer: None)
    cluster = Cluster(shards=2)
    survivors.write(cluster, "v")
    if gives:
        give(cluster, 1, 0)
    survivors.flush(cluster)
    if not drop_copies(cluster.engines[2], [(A, A + b"\0")], 2, None):
        pytest.fail("the salvage has dropped nothing")
    cluster.engines[2].flush()
    node = survivors.survivor(cluster, 2)
    assert not Remains([node]).missing
    assert survivors.rescued(node) == dict.fromkeys(survivors.KEYS, "v")
