"""Libraries and their contracts beside flushes, repeated runs and damaged disks."""

import tracemalloc

import pytest

from quoit.data.errors import TOO_MUCH, CommandError
from quoit.data.scripts.interpreter import Interpreter
from quoit.data.scripts.library import libraries_range
from quoit.data.table import COMMANDS
from tests.contracts.shop import STOCK, library
from tests.contracts.test_batches import GOODS, load, refuses_everywhere
from tests.known_limits import beyond
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import key_in
from tests.unit.node.transactions.test_spanning import OK

PLAIN = "#!lua name=plain\nredis.register_function('%s', function() return 1 end)"
NOT_FOUND = b"-ERR Function not found\r\n"


def transact(client, *queue):
    """The reply to a MULTI whose arguments may contain spaces."""
    commands = [(0, COMMANDS[args[0].encode()], [one.encode() for one in args]) for args in queue]
    client.ticket += 1
    reply = client.node.commands.submit_transaction(client.session, client.ticket, commands)
    client.cluster.pass_ms(50)
    return reply or client.replies[client.ticket]


@pytest.mark.parametrize("shards", [1, 2])
@pytest.mark.parametrize(
    "commands",
    [
        ("FUNCTION DELETE plain", "FUNCTION DELETE stock", "FLUSHALL"),
        ("FUNCTION FLUSH", "FLUSHDB"),
        ("FLUSHALL", "FUNCTION FLUSH"),
    ],
)
def test_a_flush_brings_no_deleted_library_back(shards, commands):
    cluster = Cluster(size=1, shards=shards)
    client = Client(cluster, 1)
    load(client, PLAIN % "f")
    load(client, STOCK)
    client.ask("MSET", *[word for key in GOODS for word in (key, "1")])
    assert client.transact(*commands, "FCALL f 0").endswith(OK + NOT_FOUND)
    assert client.ask("FUNCTION", "LIST") == b"*0\r\n"
    for key in GOODS:
        assert (client.ask("FCALL", "f", "1", key), client.ask("SET", key, "-1")) == (NOT_FOUND, OK)


@pytest.mark.parametrize("shards", [1, 2])
def test_a_library_can_be_listed_and_flushed_in_the_batch_that_loads_it(shards):
    client = Client(Cluster(size=1, shards=shards), 1)
    found = transact(
        client, ["FUNCTION", "LOAD", STOCK], ["FUNCTION", "LIST"], ["FUNCTION", "FLUSH"]
    )
    assert b"library_name" in found
    assert client.ask("SET", "stock:1", "-1") == OK


def test_a_transaction_over_several_shards_lists_the_libraries_after_its_flush():
    cluster = Cluster(size=1, shards=2)
    client = Client(cluster, 1)
    load(client, STOCK)
    client.ask("SET", "k", "1")
    assert b"stock" in client.transact("FLUSHALL", "FUNCTION LIST")
    assert refuses_everywhere(cluster)


def test_a_transaction_that_runs_again_begins_with_the_contracts_from_before_it():
    cluster = Cluster(size=1, shards=2)
    client = Client(cluster, 1)
    client.ask("SET", "other", "1")
    load(client, library("k", "redis.call('SET', key, 'changed')"))
    script = "redis.call('KEYS', 'none:*') return redis.call('GET', 'other')"
    delete = ["FUNCTION", "DELETE", "rule"]
    assert (
        transact(client, ["SET", "k", "1"], delete, ["EVAL", script, "0"], ["DEL", "x"])[:2]
        == b"*4"
    )
    assert client.ask("GET", "k") == b"$7\r\nchanged\r\n"


def test_writes_go_on_if_the_place_of_the_contracts_was_damaged():
    """After damage, even a page that has never existed may count as lost."""
    cluster = Cluster(size=1)
    client = Client(cluster, 1)
    load(client, PLAIN % "f")
    view = cluster.nodes[1].replicas[0].runner.view
    get, lost = view._engine_get, libraries_range(0)[0] + b"c"

    def damaged(key):
        if key == lost and get(key) is None:
            raise CommandError("LOST")
        return get(key)

    view._engine_get = damaged
    assert client.ask("SET", "k", "1") == client.ask("FUNCTION", "DELETE", "plain") == OK
    load(client, STOCK)
    assert refuses_everywhere(cluster)


def test_a_script_and_its_contracts_share_one_limit():
    cluster = Cluster(size=1)
    client = Client(cluster, 1)
    wait = "local began = os.clock() while os.clock() < began + 3 do redis.call('PING') end"
    load(client, library("k", wait))
    scripts = client.node.commands.scripts
    looks = iter(range(0, 1 << 40, 50_000))
    scripts.now_us = lambda: next(looks)
    assert client.ask("SET", "k", "1") == OK
    assert b"ran for too long" in client.ask("EVAL", f"redis.call('SET', 'k', 2) {wait}", "0")
    assert client.ask("GET", "k") == b"$1\r\n1\r\n"


@pytest.mark.parametrize("load_s", [1, beyond("loading counts toward the time of contracts", 3)])
def test_a_key_can_be_written_if_each_library_of_its_contracts_loads_in_time(monkeypatch, load_s):
    client = Client(Cluster(size=1), 1)
    scripts = client.node.commands.scripts
    loads = []

    def load_slowly(*args, load=Interpreter.load):
        loads.append(load_s * 1_000_000)
        return load(*args)

    monkeypatch.setattr(Interpreter, "load", load_slowly)
    scripts.now_us = lambda: sum(loads)
    for name in ("a", "b", "c"):
        load(client, library("k", "", name))
    scripts.renew_libraries()
    # A refusal makes the node load the libraries again, so further attempts do not get further.
    assert OK in [client.ask("SET", "k", "1") for _ in range(5)]


def test_a_contract_can_compare_strings_of_several_shards():
    cluster = Cluster(size=1, shards=2)
    client = Client(cluster, 1)
    here, there = key_in(cluster, 0), key_in(cluster, 1)
    client.ask("MSET", "a", "tea", "b", "team")
    rule = f"redis.call('SET', '{there}', '') redis.call('SET', key, redis.call('LCS', 'a', 'b'))"
    load(client, library(here, rule))
    assert client.ask("SET", here, "1") == OK
    assert client.ask("GET", here) == b"$3\r\ntea\r\n"


@pytest.mark.slow
def test_a_long_name_of_a_library_is_not_copied_for_each_contract_before_it_is_refused():
    client = Client(Cluster(1), 1)
    source = f"""#!lua name={"a" * (1 << 19)}
        for n = 1, 256 do redis.register_contract{{name='c' .. n, keys='k', callback=type}} end"""
    tracemalloc.start()
    try:
        reply = client.ask("FUNCTION", "LOAD", source)
        _, peak = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert reply == f"-{TOO_MUCH}\r\n".encode()
    assert peak < 30 << 20
