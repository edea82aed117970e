"""What consumers of changes and backups see after `quoit repair --accept-loss`, with which the store begins
a new history (shard/new_history.py)."""

import pytest

from quoit.backup.archive import Archive
from quoit.backup.errors import Conflict
from quoit.backup.place import open_place
from quoit.base.errors import DiskFault
from quoit.cluster.state import ClusterState
from quoit.runtime.alone import open_log
from quoit.runtime.own_records import log_has_all, read_log
from quoit.runtime.spares import OWN_RANGES
from quoit.storage.log import Log
from quoit.storage.memory import MemoryEngine
from tests.known_limits import beyond
from tests.unit.node.backups.test_feed import Consumer
from tests.unit.node.backups.test_history import back_up, end, restorable, state, values, write
from tests.unit.node.backups.test_old_segments import restart
from tests.unit.node.backups.test_restored_feed import compact
from tests.unit.node.damage.test_later_writes import Store
from tests.unit.node.damage.test_unserved import LOWER, UPPER
from tests.unit.node.harness import Client
from tests.unit.node.splits.test_splitting import merge, split


def is_gone(consumer: Consumer) -> bool:
    return str(consumer.read()).startswith("GONE")


@pytest.mark.parametrize("is_flushed", [False, True])
@pytest.mark.parametrize("stop_at_gap", [False, True])
def test_an_id_from_before_the_repair_is_gone(is_flushed: bool, stop_at_gap: bool) -> None:
    store = Store(shards=2)
    store.ask("MSET", LOWER, "early", UPPER, "early")
    consumers = [Consumer(store.cluster), Consumer(store.cluster)]
    consumers[0].read_all()
    if is_flushed:
        store.engine.flush()
    lost = store.lose("SET", UPPER, "undone")
    store.ask("SET", UPPER, "later")
    consumers[1].read_all()
    store.damage(lost)
    store.accept_loss(stop_at_gap=stop_at_gap)
    assert all(map(is_gone, consumers))
    for key in (UPPER, LOWER):
        store.ask("SET", key, "new")
        assert all(map(is_gone, consumers))
    restart(store.cluster)
    assert all(map(is_gone, consumers))


@pytest.mark.parametrize("is_compacted", [False, True])
def test_an_id_of_a_shard_that_ended_before_the_repair_is_gone(
    is_compacted: bool, monkeypatch
) -> None:
    store = Store(shards=2)
    store.ask("SET", UPPER, "early")
    consumer = Consumer(store.cluster)
    consumer.read_all()
    store.ask("MSET", LOWER, "unread", UPPER, "unread")
    merge(store.cluster)
    monkeypatch.setattr(ClusterState, "has_ended", lambda _, shard: shard == 1)
    end(store.cluster, 1)
    store.cluster.pass_ms(100)
    store.engine.flush()
    if is_compacted:
        compact(store.cluster)
    lost = store.lose("SET", UPPER, "undone")
    store.ask("SET", UPPER, "later")
    store.repair(lost)
    assert is_gone(consumer)
    store.ask("SET", UPPER, "new")
    assert is_gone(consumer)


def test_the_id_of_a_lost_tail_is_gone_although_the_clock_is_behind() -> None:
    store = Store()
    store.ask("SET", "early", "1")
    store.cluster.clock.wall_shift_ms -= 60_000
    lost = [number for value in "123" for number in store.lose("SET", "undone", value)]
    consumer = Consumer(store.cluster)
    consumer.read_all()
    store.repair(lost)
    store.ask("SET", "new", "1")
    assert is_gone(consumer)


@pytest.mark.parametrize(
    "back_ms", [0, beyond("only the engine has the moment at which the old history ended", 60_000)]
)
def test_an_old_id_is_gone_if_the_first_start_replays_the_whole_repaired_log(back_ms: int) -> None:
    """A salvage begins with an empty engine if the log has everything (runtime/quarantine.py)."""
    store = Store()
    cluster, disk = store.cluster, store.cluster.disks[1]
    lost = store.lose("SET", "undone", "1")
    store.ask("SET", "later", "1")
    consumer = Consumer(cluster)
    consumer.read_all()
    store.damage(lost)
    open_log(disk, store.config, store.engine, "here", 1 << 22, accept_loss=True)[0].close()
    disk.kill()
    if log_has_all(read_log(disk), 1, dict(store.engine.scan(*OWN_RANGES[0]))):
        cluster.engines[1] = MemoryEngine()
    cluster.clock.wall_shift_ms -= back_ms
    cluster.start(1)
    cluster.settle()
    Client(cluster, 1).ask("SET", "new", "1")
    assert is_gone(consumer)


@pytest.mark.parametrize("after", ["0", "+"])
@pytest.mark.parametrize("troubles", [(), (compact, restart), (merge, restart)])
def test_new_consumers_get_exactly_the_changes_after_the_repair(after: str, troubles) -> None:
    store = Store()
    split(store.cluster)
    store.ask("SET", LOWER, "flushed")
    store.engine.flush()
    store.ask("SET", UPPER, "early")
    lost = store.lose("SET", UPPER, "undone")
    store.ask("SET", UPPER, "later")
    store.repair(lost)
    consumer = Consumer(store.cluster, after=after)
    consumer.read()
    written = [(UPPER, "1"), (LOWER, "2"), (UPPER, "3")]
    for key, value in written:
        store.ask("SET", key, value)
        store.cluster.pass_ms(10)
    for trouble in troubles:
        store.engine.flush()
        trouble(store.cluster)
    while consumer.read("COUNT", "1") is not None and len(consumer.seen) < len(written):
        assert consumer.seen == written[: len(consumer.seen)]
        store.cluster.members[1].feed.kept.clear()
    assert consumer.read_all() == written


def test_a_repair_that_was_interrupted_before_the_new_log_can_be_repeated(monkeypatch) -> None:
    def fail(log, found):
        raise DiskFault("interrupted")

    store = Store()
    store.ask("SET", "early", "1")
    store.engine.flush()
    lost = store.lose("SET", "undone", "1")
    store.ask("SET", "later", "1")
    consumer = Consumer(store.cluster)
    consumer.read_all()
    store.damage(lost)
    disk = store.cluster.disks[1]
    with monkeypatch.context() as patch:
        patch.setattr(Log, "_begin", fail)
        with pytest.raises(DiskFault):
            open_log(disk, store.config, store.engine, "here", 1 << 22, accept_loss=True)
    disk.kill()
    store.cluster.engines[1] = store.engine.crash(0)
    store.accept_loss()
    assert store.ask("EXISTS", "early", "later") == b":2\r\n"
    store.ask("SET", "new", "1")
    assert is_gone(consumer)
    assert Consumer(store.cluster).read_all() == [("new", "1")]


@pytest.mark.slow
def test_backups_need_a_new_place_even_if_they_end_before_the_gap(tmp_path) -> None:
    """The old place would offer times among the kept changes, at which a restore lacks them."""
    store, old = Store(), Archive(open_place(str(tmp_path / "old"), create=True))
    write(store.cluster, "early")
    before = back_up(store.cluster, old).moment
    lost = store.lose("SET", "other", "1")
    write(store.cluster, "later")
    last = write(store.cluster, "last")
    store.repair(lost)
    with pytest.raises(Conflict, match="past has changed; name another place"):
        back_up(store.cluster, old)
    assert restorable(old)[-1][1] == before
    assert values(old, before) == {b"early"}
    new = Archive(open_place(str(tmp_path / "new"), create=True))
    assert values(new, back_up(store.cluster, new).moment) == {b"last"}
    assert restorable(new)[0][0] > last
    moment = write(store.cluster, "new")
    back_up(store.cluster, new)
    assert values(new, moment) == {b"new"}


@pytest.mark.slow
@pytest.mark.parametrize("beyond_tip", [1, 0])
def test_a_backup_does_not_continue_a_past_that_the_repair_has_undone(
    tmp_path, beyond_tip: int
) -> None:
    """The log is compacted up to the last entry of the previous backup, or one further."""
    store, archive = Store(), Archive(open_place(str(tmp_path)))
    write(store.cluster, "early")
    back_up(store.cluster, archive)
    store.engine.flush()
    first = store.sequence + 1
    for _ in range(5):
        write(store.cluster, "undone")
    [tip] = back_up(store.cluster, archive).tips
    store.repair(list(range(first, store.sequence + 1)))
    while state(store.cluster).applied_index < tip.position.index + beyond_tip:
        store.ask("INCR", "counter")
    compact(store.cluster)
    with pytest.raises(Conflict, match="name another place"):
        back_up(store.cluster, archive)
