"""A gap in the log leaves two shards with different libraries."""

import pytest

from quoit.shard import intents
from tests.known_limits import beyond
from tests.unit.node.damage.test_later_writes import Store, load
from tests.unit.node.held_letters import key_in

pytestmark = pytest.mark.slow

LIBRARY = """#!lua name=guard
redis.register_contract{name='no', keys='*',
  callback=function() return redis.error_reply('REFUSED no') end}"""
OK, REFUSED = b"+OK\r\n", b"-REFUSED no\r\n"


def write_to_each_shard(store):
    return [store.ask("SET", key_in(store.cluster, shard), "v") for shard in (0, 1)]


def repaired():
    """A store whose first shard has the deleted library again."""
    store = Store(shards=2)
    store.ask("FUNCTION", "LOAD", LIBRARY)
    store.cluster.pass_s(3)
    _, decision, *_ = store.lose("FUNCTION", "DELETE", "guard")
    store.cluster.pass_s(3)
    write_to_each_shard(store)
    store.repair([decision])
    if write_to_each_shard(store) != [REFUSED, OK]:
        pytest.fail("not exactly the first shard has the contract")
    return store


@pytest.mark.parametrize(
    "options", [beyond("the list comes from the shard with the fewest libraries", []), ["WITHCODE"]]
)
def test_a_library_that_has_returned_in_one_shard_is_listed(options):
    assert b"guard" in repaired().ask("FUNCTION", "LIST", *options)


def test_a_library_that_has_returned_in_one_shard_can_be_deleted_again():
    store = repaired()
    assert store.ask("FUNCTION", "DELETE", "guard") == OK
    assert write_to_each_shard(store) == [OK, OK]


@pytest.mark.parametrize("removal", [["DELETE", "guard"], ["FLUSH"]], ids=["delete", "flush"])
@pytest.mark.parametrize(
    "loads_first", [beyond("a removal sees only the libraries of one shard", False), True]
)
def test_a_library_that_has_returned_in_the_second_shard_can_be_removed(loads_first, removal):
    store = Store(shards=2)
    store.ask("FUNCTION", "LOAD", LIBRARY)
    store.cluster.pass_s(3)
    intent, _, commit = store.lose("FUNCTION", "DELETE", "guard")
    store.cluster.pass_s(3)
    write_to_each_shard(store)
    store.repair([intent, commit])
    if write_to_each_shard(store) != [OK, REFUSED]:
        pytest.fail("not exactly the second shard has the contract")
    if loads_first:
        store.ask("FUNCTION", "LOAD", "REPLACE", LIBRARY)
    store.ask("FUNCTION", *removal)
    assert write_to_each_shard(store) == [OK, OK]


def set_back_in_the_second_shard():
    """A store whose libraries were loaded again after a repair. `guard` has lost its contract behind the
    gap, but the second shard has gone back to before that."""
    store = Store(shards=2)
    store.ask("FUNCTION", "LOAD", LIBRARY)
    store.ask(*load("other", "f"))
    store.cluster.pass_s(3)
    first = store.sequence + 1
    store.ask(*load("other", "g"))
    store.cluster.pass_s(3)
    _, decision, *_ = store.lose(*load("other", "h"))
    store.ask(*load("guard", "unchecked"))
    store.cluster.pass_s(3)
    store.repair(range(first, decision + 1))
    if write_to_each_shard(store) != [OK, REFUSED]:
        pytest.fail("not exactly the second shard has the contract")
    store.ask(*load("other", "h"))
    store.ask(*load("guard", "unchecked"))
    return store


@pytest.mark.parametrize("flushes", [False, True])
def test_loading_all_libraries_again_removes_a_contract_that_none_of_them_has(flushes):
    store = set_back_in_the_second_shard()
    if flushes:
        store.ask("FUNCTION", "FLUSH")
    assert write_to_each_shard(store) == [OK, OK]


def test_loading_a_library_again_removes_a_contract_that_an_older_release_has_left(monkeypatch):
    with monkeypatch.context() as older:
        older.setattr(intents, "with_own_contracts", lambda view, items: items)
        store = set_back_in_the_second_shard()
    assert write_to_each_shard(store)[1].startswith(b"-REFUSED")
    store.ask(*load("guard", "unchecked"))
    assert write_to_each_shard(store) == [OK, OK]


def test_loading_another_library_does_not_spread_a_contract_that_has_returned():
    store = repaired()
    store.ask(
        "FUNCTION",
        "LOAD",
        LIBRARY.replace("guard", "new").replace("'no', keys='*", "'n', keys='unused"),
    )
    assert b"new" in store.ask("FUNCTION", "LIST")
    assert write_to_each_shard(store) == [REFUSED, OK]
