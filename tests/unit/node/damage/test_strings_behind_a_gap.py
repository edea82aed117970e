"""A repair must not take the holes in a new string for chunks that were lost in the gap."""

import pytest

from quoit.shard.bridging import Bridged
from tests.known_limits import beyond
from tests.unit.node.damage.test_later_writes import Store

IS_SET = b":1\r\n"


def repair(store, lost):
    """Repair the log, which goes on with a further write to the shard of `b`."""
    store.cluster.pass_ms(50)
    store.ask("SET", "{b}last", "v")
    return store.repair(lost)


@pytest.mark.parametrize("command", ["RENAME", "COPY"])
def test_a_bitmap_that_comes_from_another_shard_just_behind_the_gap_stays(command):
    store = Store(shards=2)
    store.ask("SETBIT", "a", "1000000", "1")
    lost = store.lose("SET", "{b}lost", "v")
    store.ask(command, "a", "b")
    assert repair(store, lost) == Bridged()
    assert store.ask("GETBIT", "b", "1000000") == IS_SET


def test_a_string_from_the_gap_is_set_back_although_a_transaction_extends_it():
    store = Store(shards=2)
    lost = store.lose("APPEND", "b", "x" * 20_000)
    store.client.transact("SET a v", "APPEND b later")
    assert repair(store, lost) == Bridged(set_back=[(0, b"b")])
    assert store.ask("EXISTS", "b") == b":0\r\n"


@pytest.mark.parametrize(
    "writes", [0, beyond("the first entry behind a gap does not say where its counter began", 1)]
)
def test_a_bitmap_that_is_copied_and_changed_just_behind_the_gap_stays(writes):
    store = Store()
    store.ask("SETBIT", "a", "1000000", "1")
    lost = store.lose("SET", "lost", "v")
    store.client.transact("COPY a b", *["SETBIT b 0 1"] * writes)
    repair(store, lost)
    assert store.ask("GETBIT", "b", "1000000") == IS_SET
