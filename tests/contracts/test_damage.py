"""Loading libraries again after a bad block has taken the contracts of one of two shards."""

import pytest

from quoit.data.scripts.library import libraries_range
from tests.unit.node.damage.test_commands_after_loss import restart_with_gap
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import key_in

pytestmark = pytest.mark.slow

REFUSED = b"-REFUSED no\r\n"
FIRST_SLOTS = (0, 8192)


def load(client, name, keys):
    callback = "function() return redis.error_reply('REFUSED no') end"
    contract = f"name='{name}', keys='{keys}', callback={callback}"
    source = f"#!lua name={name}\nredis.register_contract{{{contract}}}"
    if client.ask("FUNCTION", "LOAD", "REPLACE", source).startswith(b"-"):
        pytest.fail("the library is not loaded")


def damaged_in(shard):
    """A client, and a key of each shard. The library `guard` has refused all writes, and `other` none."""
    cluster = Cluster(1, shards=2)
    client = Client(cluster, 1)
    load(client, "guard", "*")
    load(client, "other", "unused")
    cluster.pass_ms(300)
    low = libraries_range(FIRST_SLOTS[shard])[0] + b"c"
    client = restart_with_gap(cluster, low, low + b"\0")
    keys = [key_in(cluster, 0), key_in(cluster, 1)]
    if [client.ask("SET", key, "v") == REFUSED for key in keys] != [shard != 0, shard != 1]:
        pytest.fail("not exactly that shard has lost its contracts")
    return client, keys


@pytest.mark.parametrize("shard", [0, 1])
def test_loading_one_library_leaves_the_contracts_of_another_in_an_intact_shard(shard):
    client, keys = damaged_in(shard)
    load(client, "other", "unused")
    assert client.ask("SET", keys[1 - shard], "v") == REFUSED


@pytest.mark.parametrize("shard", [0, 1])
def test_loading_all_libraries_brings_their_contracts_back_in_all_shards(shard):
    client, keys = damaged_in(shard)
    load(client, "other", "unused")
    load(client, "guard", "*")
    assert [client.ask("SET", key, "v") for key in keys] == [REFUSED, REFUSED]


def test_a_load_brings_a_contract_back_although_the_first_shard_has_kept_it():
    """One bad block has the sources of the first shard, and the contracts of the second."""
    cluster = Cluster(1, shards=2)
    load(Client(cluster, 1), "guard", "*")
    cluster.pass_ms(300)
    first, second = (libraries_range(slot)[0] for slot in FIRST_SLOTS)
    client = restart_with_gap(cluster, first + b"l", second + b"d")
    load(client, "guard", "*")
    assert [client.ask("SET", key_in(cluster, shard), "v") for shard in (0, 1)] == [REFUSED] * 2


def lose_libraries(slot, low, high):
    """A client, and a key of each shard, after a shard has lost these pages of `guard` and `other`."""
    cluster = Cluster(1, shards=2)
    client = Client(cluster, 1)
    load(client, "guard", "*")
    load(client, "other", "unused")
    cluster.pass_ms(300)
    prefix = libraries_range(slot)[0]
    client = restart_with_gap(cluster, prefix + low, prefix + high)
    return client, [key_in(cluster, 0), key_in(cluster, 1)]


def test_an_intact_shard_keeps_a_contract_although_the_first_has_also_lost_its_source():
    client, keys = lose_libraries(0, b"a", b"z")
    load(client, "other", "unused")
    assert client.ask("FUNCTION", "DELETE", "other") == b"+OK\r\n"
    assert client.ask("SET", keys[1], "v") == REFUSED


def test_any_load_brings_back_the_contracts_of_the_sources_that_the_second_shard_has_kept():
    client, keys = damaged_in(1)
    load(client, "other", "unused")
    assert client.ask("SET", keys[1], "v") == REFUSED


@pytest.mark.parametrize("slot", FIRST_SLOTS)
def test_a_version_without_contracts_removes_those_of_a_lost_source(slot):
    client, keys = lose_libraries(slot, b"l", b"m")
    source = "#!lua name=guard\nredis.register_function('f', function() end)"
    client.ask("FUNCTION", "LOAD", "REPLACE", source)
    assert [client.ask("SET", key, "v") for key in keys] == [b"+OK\r\n"] * 2
