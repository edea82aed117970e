"""What a command has used is freed when it ends, because the garbage collector seldom runs in a node."""

import gc
from types import FunctionType

import pytest

from quoit.shard.batch import Transaction
from quoit.shard.borrowed import Borrowed
from quoit.shard.lent_view import LentView
from tests.unit.node.backups.test_history import Through, write
from tests.unit.node.expiry import test_clock_errors
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import key_in
from tests.unit.node.splits.test_merging import lead
from tests.unit.shard import test_borrowed


@pytest.fixture(autouse=True)
def no_collections():
    """Without collections, all new objects stay in the youngest generation."""
    gc.collect(0)
    gc.disable()
    yield
    gc.enable()


def new(kind):
    return [one for one in gc.get_objects(0) if type(one) is kind]


@pytest.mark.parametrize("words", [("MSET", "a", "1", "b", "2"), ("MGET", "a", "b")])
def test_a_command_over_several_shards_frees_their_records(words):
    cluster = Cluster(1, shards=2)
    assert Client(cluster, 1).ask(*words)[:1] in (b"+", b"*")
    cluster.pass_s(1)
    assert not new(Borrowed)


def test_a_transaction_over_shards_with_different_times_frees_their_records():
    assert test_borrowed.run(("GET", "ahead")) == b"*1\r\n$1\r\nv\r\n"
    assert not new(Borrowed)


def test_a_script_over_shards_with_different_times_frees_their_records():
    cluster = test_clock_errors.Cluster(shards=2)
    lead(cluster, 0, 1)
    lead(cluster, 1, 2)
    cluster.clocks[2].ahead_ms = 5
    keys = key_in(cluster, 0), key_in(cluster, 1)
    source = "return redis.call('EXISTS', unpack(KEYS))"
    assert Client(cluster, 1).ask("EVAL", source, "2", *keys) == b":0\r\n"
    cluster.pass_ms(100)
    assert not new(Borrowed)
    assert not new(LentView)


def test_a_search_in_the_history_frees_its_callbacks():
    cluster = Cluster(1)
    write(cluster, "v")
    Through(cluster, 1).execute_command("HISTORY", "LOG", 0, 1)
    assert not [one for one in new(FunctionType) if "History._search" in one.__qualname__]


def test_loading_a_library_again_frees_its_source():
    """Many programs load theirs whenever they start."""
    source = "#!lua name=shop\nredis.register_function('one', function() return 1 end)"
    cluster = Cluster(1, shards=2)
    client = Client(cluster, 1)
    for _ in range(2):
        assert client.ask("FUNCTION", "LOAD", "REPLACE", source) == b"$4\r\nshop\r\n"
    cluster.pass_s(1)
    assert not new(Transaction)
