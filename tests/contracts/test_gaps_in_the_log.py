"""A gap in the log takes the deletion of a library from one of two shards."""

import pytest

from tests.known_limits import beyond
from tests.unit.node.damage.test_later_writes import Store
from tests.unit.node.held_letters import key_in

pytestmark = pytest.mark.slow

LIBRARY = """#!lua name=guard
redis.register_contract{name='no', keys='*', callback=function() return redis.error_reply('REFUSED no') end}"""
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
