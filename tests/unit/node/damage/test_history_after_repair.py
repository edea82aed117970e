"""What consumers of changes and backups see after `quoit repair --accept-loss`. The repair replaces the
entries behind a gap by new ones, which have later moments than all of them (shard/bridging.py)."""

from contextlib import suppress

import pytest

from quoit.backup.archive import Archive
from quoit.backup.errors import Conflict
from quoit.backup.place import open_place
from tests.known_limits import beyond
from tests.unit.node.backups.test_feed import Consumer
from tests.unit.node.backups.test_history import back_up, restorable, state, values, write
from tests.unit.node.backups.test_old_segments import restart
from tests.unit.node.backups.test_restored_feed import compact
from tests.unit.node.damage.test_later_writes import Store

NEW_IDS = "the changes behind the gap get new IDs, and the old ones give no GONE"
ONE_MOMENT = "the changes behind the gap get the moment of the last one"
NO_CHECK = "the log gives no checksum for the entry just before its first one"


def go_on(store: Store, lost: list[int], *, is_damaged: bool) -> None:
    if is_damaged:
        store.repair(lost)
    else:
        restart(store.cluster)


@pytest.mark.parametrize("is_damaged", [False, beyond(NEW_IDS, True)])
def test_a_consumer_gets_no_change_twice(is_damaged: bool) -> None:
    store = Store()
    store.ask("SET", "early", "1")
    lost = store.lose("SET", "other", "1")
    store.ask("SET", "orders:1", "30")
    consumer = Consumer(store.cluster, stream="__keyspace@0__:orders:*")
    assert consumer.read_all() == [("orders:1", "30")]
    go_on(store, lost, is_damaged=is_damaged)
    consumer.read()
    assert consumer.seen == [("orders:1", "30")]


def test_a_consumer_hears_neither_of_undone_changes_nor_of_all_later_ones() -> None:
    store = Store()
    store.ask("SET", "early", "1")
    lost = store.lose("SET", "undone", "1")
    consumer = Consumer(store.cluster)
    assert consumer.read_all() == [("early", "1"), ("undone", "1")]
    for value in "12":
        store.ask("SET", "later", value)
    store.repair(lost)
    assert store.ask("EXISTS", "undone") == b":0\r\n"
    assert consumer.read_all()[2:] == [("later", "2")]


def test_a_consumer_that_takes_a_new_id_gets_only_new_changes() -> None:
    store = Store()
    lost = store.lose("SET", "undone", "1")
    store.ask("SET", "later", "1")
    store.repair(lost)
    consumer = Consumer(store.cluster, after="+")
    consumer.read()
    store.ask("SET", "new", "1")
    assert consumer.read_all() == [("new", "1")]


@pytest.mark.slow
def test_backups_need_a_new_place_if_they_have_a_change_of_the_gap(tmp_path) -> None:
    store, archive = Store(), Archive(open_place(str(tmp_path / "old"), create=True))
    lost = store.lose("SET", "undone", "1")
    write(store.cluster, "later")
    back_up(store.cluster, archive)
    store.repair(lost)
    with pytest.raises(Conflict, match="name another place"):
        back_up(store.cluster, archive)
    archive = Archive(open_place(str(tmp_path / "new"), create=True))
    assert values(archive, back_up(store.cluster, archive).moment) == {b"later"}


@pytest.mark.slow
@pytest.mark.parametrize("is_damaged", [False, beyond(ONE_MOMENT, True)])
def test_a_restore_has_the_kept_changes_up_to_its_time(tmp_path, is_damaged: bool) -> None:
    store, archive = Store(), Archive(open_place(str(tmp_path)))
    write(store.cluster, "early")
    back_up(store.cluster, archive)
    lost = store.lose("SET", "other", "1")
    moment = write(store.cluster, "later")
    write(store.cluster, "last")
    go_on(store, lost, is_damaged=is_damaged)
    back_up(store.cluster, archive)
    [(first, last)] = restorable(archive)
    assert first < moment < last
    assert values(archive, last) == {b"last"}
    assert values(archive, moment) == {b"later"}


@pytest.mark.slow
@pytest.mark.parametrize("beyond_tip", [1, beyond(NO_CHECK, 0)])
def test_a_backup_does_not_continue_a_past_that_the_repair_has_undone(
    tmp_path, beyond_tip: int
) -> None:
    """The log is compacted up to the last entry of the previous backup, or one further."""
    store, archive = Store(), Archive(open_place(str(tmp_path)))
    write(store.cluster, "early")
    back_up(store.cluster, archive)
    first = store.sequence + 1
    for _ in range(5):
        write(store.cluster, "undone")
    [tip] = back_up(store.cluster, archive).tips
    store.repair(list(range(first, store.sequence + 1)))
    while state(store.cluster).applied_index < tip.position.index + beyond_tip:
        store.ask("INCR", "counter")
    compact(store.cluster)
    with suppress(Conflict):
        assert values(archive, back_up(store.cluster, archive).moment) == {b"early"}
