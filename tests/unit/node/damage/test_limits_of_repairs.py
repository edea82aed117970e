"""Limits that docs/explanation/storage-and-damage.md states for `quoit repair --accept-loss`, and for
losses in a salvage that no read reports."""

from functools import partial

import pytest

from quoit.cluster.changes import BeginMerge, BeginSplit
from quoit.runtime.alone import open_log
from quoit.runtime.lost import Loss, LossyEngine
from quoit.shard.bridging import Bridged
from quoit.shard.intents import transactions_range
from quoit.shard.receipts import receipts_range
from tests.known_limits import beyond
from tests.unit.node import harness
from tests.unit.node.backups.test_feed import Consumer
from tests.unit.node.damage.test_commands_after_loss import restart_with_gap
from tests.unit.node.damage.test_history_after_repair import is_gone
from tests.unit.node.damage.test_later_writes import Store
from tests.unit.node.damage.test_older_than_split import KEYS, write
from tests.unit.node.damage.test_salvage_and_slots import LOWER, UPPER, VALUE, salvage
from tests.unit.node.damage.test_strings_behind_a_gap import repair
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.receipts.test_merged_receipts import increment
from tests.unit.node.splits.test_merging import end
from tests.unit.node.splits.test_splitting import HALF, merge, split

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    "dies", [False, beyond("the repair takes the merged half for a gap", True)]
)
def test_a_repair_loses_no_write_after_a_start_has_repeated_a_merged_split(monkeypatch, dies):
    cluster = Cluster(1, meta_shard=True)
    cluster.pass_ms(1500, 50)
    cluster.engines[1].flush()
    older = cluster.engines[1].crash(0)
    for change in (BeginSplit(0, HALF), BeginMerge(1), BeginSplit(0, HALF)):
        cluster.members[1].cluster.propose(change, lambda outcome: None)
        cluster.pass_s(3)
    write(cluster, KEYS, "1")
    config, record = cluster.members[1].config, cluster.members[1].cluster.state
    monkeypatch.setattr(harness, "Member", partial(harness.Member, record=record))
    cluster.power_off(1)
    cluster.engines[1] = older
    if dies:
        cluster.still.add(1)
        cluster.start(1)
        cluster.pass_s(1)
        cluster.flush(1)
        cluster.run()
        cluster.power_off(1)
        cluster.still.clear()
    disk, engine = cluster.disks[1], cluster.engines[1]
    options = {"accept_loss": True, "bridged": Bridged(), "copy": record}
    open_log(disk, config, engine, "here", 1 << 20, **options)[0].close()
    disk.kill()
    cluster.start(1)
    cluster.pass_s(5)
    assert {Client(cluster, 1).ask("GET", key) for key in KEYS} == {b"$1\r\n1\r\n"}


@pytest.mark.parametrize(
    "behind_ms", [0, beyond("nothing remembers the time of the lost entries", 60_000)]
)
def test_the_id_of_a_lost_tail_is_gone_after_the_clock_was_set_back(behind_ms):
    store = Store()
    store.ask("SET", "early", "1")
    store.cluster.pass_s(3)
    lost = store.lose("SET", "undone", "1")
    consumer = Consumer(store.cluster)
    consumer.read_all()
    store.cluster.clock.wall_shift_ms -= behind_ms
    store.repair(lost)
    store.ask("SET", "new", "1")
    store.cluster.clock.wall_shift_ms = 0
    store.ask("SET", "newer", "1")
    assert is_gone(consumer)


@pytest.mark.parametrize(
    "writes", [0, beyond("the first entry behind a gap does not say where its counter began", 1)]
)
def test_a_bitmap_that_is_renamed_just_behind_the_gap_has_one_of_its_names(writes):
    store = Store()
    store.ask("SETBIT", "a", "1000000", "1")
    lost = store.lose("SET", "lost", "v")
    store.client.transact("RENAME a b", *["SETBIT b 0 1"] * writes)
    repair(store, lost)
    assert store.ask("EXISTS", "a", "b") == b":1\r\n"


@pytest.mark.parametrize("shard", [0, beyond("no read reports a receipt as lost", 1)])
def test_a_write_that_is_sent_again_after_a_salvage_runs_once(shard):
    """The bad block had the receipts of `shard`, and the key is in shard 1."""
    cluster = Cluster(1, shards=2)
    increment(cluster, 1, again=0)
    client = restart_with_gap(cluster, *receipts_range(shard))
    increment(cluster, 1, again=1)
    assert client.ask("GET", "a") == b"$1\r\n1\r\n"


@pytest.mark.parametrize(
    "gap",
    [receipts_range(1), beyond("no read reports an intent as lost", transactions_range(1))],
    ids=["receipts", "intents"],
)
def test_a_transaction_that_a_salvage_interrupts_takes_effect_in_all_its_shards(gap):
    cluster = Cluster(1, shards=2)
    engine = cluster.engines[1]
    Client(cluster, 1).send("MSET", "b", "1", "a", "1")
    for _ in range(20):
        cluster.turn(1)
        if engine.get(LOWER):
            break
        if 1 in cluster.writes:
            cluster.persist(1)
    if not engine.get(LOWER) or engine.get(UPPER):
        pytest.fail("the transaction is not half done")
    client = restart_with_gap(cluster, *gap)
    cluster.pass_s(5)
    assert client.ask("EXISTS", "a", "b") == b":2\r\n"


@pytest.mark.parametrize(
    "has_ended", [False, beyond("the merge brings no loss from a half without a log", True)]
)
def test_a_lost_key_keeps_its_error_in_data_from_before_a_merged_split(has_ended):
    cluster = Cluster(1, replication_factor=1)
    Client(cluster, 1).ask("MSET", "a", "v", "{a}kept", "v")
    salvage(cluster, UPPER)
    engine = cluster.engines[1]
    older = dict(engine.scan(b"", b"\xff"))
    split(cluster)
    merge(cluster)
    if has_ended:
        end(cluster, 1)
        cluster.pass_ms(300)
    cluster.stop(1)
    engine.write([([(b"", b"\xff")], older)])
    cluster.engines[1] = LossyEngine(engine, 0, 1 << 20, [Loss(1, [(UPPER, UPPER + b"\0")], None)])
    cluster.start(1)
    cluster.engines[1] = engine  # The harness flushes only this kind.
    cluster.pass_s(1)
    end(cluster, 1)
    cluster.pass_s(3)
    client = Client(cluster, 1)
    if client.ask("GET", "{a}kept") != VALUE:
        pytest.fail("the log has not brought the half back")
    assert client.ask("GET", "a").startswith(b"-LOST")
