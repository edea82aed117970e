"""Contracts in exact orders of events: in batches, behind locks, and when shards or leaders change."""

import itertools
import tracemalloc

import pytest

from quoit.base import limits
from quoit.data.glob import Glob
from quoit.node.services.participant import Prepare
from quoit.shard.batch import Runner
from tests.contracts.shop import DISCARDED, OUT, STOCK, library
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import HeldLetters, another_leaders_shard, key_in
from tests.unit.node.splits.test_splitting import merge, split
from tests.unit.node.transactions.test_spanning import OK, settled

REFUSED = f"-{OUT}\r\n".encode()
GOODS = [f"stock:{number}" for number in range(12)]


def load(client, source):
    assert client.ask("FUNCTION", "LOAD", "REPLACE", source)[:1] == b"$"


def replies(client, *lines):
    """The replies to commands that arrive together."""
    tickets = [client.send(*line.split()) for line in lines]
    client.cluster.pass_ms(50)
    return [client.replies[ticket] for ticket in tickets]


def hand_over(cluster, node):
    cluster.nodes[cluster.leader()].replicas[0].core.transfer(node, cluster.clock.us)
    cluster.pass_ms(300)
    assert cluster.leader() == node


def refuses_everywhere(cluster):
    client = Client(cluster, 1)
    return {client.ask("SET", key, "-1") for key in GOODS} == {REFUSED}


@pytest.mark.parametrize("in_flight", [False, True])
def test_a_library_holds_from_the_next_command_on(in_flight):
    cluster = Cluster(pipelined_commands_min=1)
    leader = cluster.leader()
    one, two = Client(cluster, leader), Client(cluster, leader)
    assert one.ask("SET", "stock:1", "-1") == OK
    cluster.held = set(cluster.nodes)
    one.send("FUNCTION", "LOAD", STOCK)
    if in_flight:
        cluster.run()
    tickets = [two.send("SET", "stock:1", value) for value in ("-2", "2")]
    cluster.run()
    assert len(cluster.nodes[leader].replicas[0].inflight) == 1 + in_flight
    cluster.held = set()
    cluster.run()
    assert [two.replies[ticket] for ticket in tickets] == [REFUSED, OK]


def test_a_refused_transaction_leaves_the_others_of_its_batch_alone():
    cluster = Cluster()
    client = Client(cluster, cluster.leader())
    load(client, STOCK)
    first = client.send("INCR", "sold")
    refused = client.send_exec("INCR sold", "DECR stock:1", "INCR sold")
    last = client.send("INCR", "sold")
    cluster.run()
    found = [client.replies[ticket] for ticket in (first, refused, last)]
    assert found == [b":1\r\n", f"-{DISCARDED}\r\n".encode(), b":2\r\n"]


def test_a_contract_sees_collections_that_a_batch_keeps_open():
    cluster = Cluster()
    client = Client(cluster, cluster.leader())
    for key in ("orders", "paid"):
        client.ask("RPUSH", key, *["x" * 100] * 1000)
    rule = (
        "if redis.call('LLEN', key) > redis.call('LLEN', 'paid') then return {err='REFUSED no'} end"
    )
    load(client, library("orders", rule))
    found = replies(client, *["RPUSH paid a"] * 2, *["RPUSH orders a"] * 3, "LLEN orders")
    assert found == [b":1001\r\n", b":1002\r\n"] * 2 + [b"-REFUSED no\r\n", b":1002\r\n"]


@pytest.mark.slow
def test_a_removal_with_a_contract_is_not_done_in_parts(monkeypatch):
    cluster = Cluster()
    client = Client(cluster, cluster.leader())
    for key in ("free", "kept"):
        client.ask("ZADD", key, *[word for n in range(4000) for word in (str(n), f"{n:0100}")])
    load(client, library("kept", "return {err='REFUSED no'}"))
    monkeypatch.setattr(limits, "ENTRY_BYTES_MAX", 100_000)
    parts = []
    note = Runner._note_unfinished
    monkeypatch.setattr(Runner, "_note_unfinished", lambda *args: parts.append(note(*args)))
    assert client.ask("ZREMRANGEBYSCORE", "free", "0", "2999") == b":3000\r\n"
    assert parts
    assert client.ask("ZREMRANGEBYSCORE", "kept", "0", "2999")[:1] == b"-"
    assert client.ask("ZCARD", "kept") == b":4000\r\n"


@pytest.mark.parametrize(
    ("rule", "reply", "left"),
    [("return", b":40\r\n", 60), ("return {err='REFUSED no'}", b"-", 100)],
)
def test_a_long_removal_with_a_contract_is_done_at_once_if_it_fits(monkeypatch, rule, reply, left):
    client = Client(Cluster(1), 1)
    client.ask("ZADD", "kept", *[word for n in range(100) for word in (str(n), f"{n:020}")])
    load(client, library("kept", rule))
    monkeypatch.setattr(limits, "REMOVED_MEMBERS_MAX", 10)
    monkeypatch.setattr(limits, "BATCH_BYTES_MAX", 2_000)
    assert client.ask("ZREMRANGEBYSCORE", "kept", "0", "39").startswith(reply)
    assert client.ask("ZCARD", "kept") == b":%d\r\n" % left


def test_a_leader_that_returns_knows_the_contracts_that_were_loaded_meanwhile():
    cluster = Cluster()
    first = cluster.leader()
    assert Client(cluster, first).ask("SET", "stock:1", "-1") == OK
    hand_over(cluster, cluster.follower())
    load(Client(cluster, 1), STOCK)
    hand_over(cluster, first)
    assert refuses_everywhere(cluster)


def test_contracts_hold_after_a_split_and_a_merge():
    cluster = Cluster()
    load(Client(cluster, 1), STOCK)
    split(cluster, 0, 8192, 1)
    assert refuses_everywhere(cluster)
    merge(cluster)
    assert refuses_everywhere(cluster)


@pytest.mark.parametrize("in_multi", [False, True])
def test_a_leader_reports_its_counts_of_two_shards_after_their_merge_or_in_a_multi(in_multi):
    cluster = Cluster(size=1)
    client = Client(cluster, 1)
    load(client, STOCK)
    split(cluster)
    for key in GOODS:
        assert (client.ask("SET", key, "1"), client.ask("SET", key, "-1")) == (OK, REFUSED)
    if not in_multi:
        merge(cluster)
    reply = client.transact("CONTRACTS") if in_multi else client.ask("CONTRACTS")
    assert b":%d\r\n:%d\r\n" % (2 * len(GOODS), len(GOODS)) in reply


@pytest.mark.slow
def test_contracts_hold_on_a_node_that_has_them_from_a_snapshot():
    cluster = Cluster(flush_log_bytes=2_000, log_tail_entries=5)
    node = cluster.follower()
    cluster.stop(node)
    client = Client(cluster, cluster.leader())
    load(client, STOCK)
    for number in range(60):
        client.ask("SET", f"k{number}", "v" * 100)
    cluster.start(node)
    cluster.pass_ms(1_500)
    assert cluster.nodes[node].counters["snapshots_installed"] == 1
    hand_over(cluster, node)
    assert refuses_everywhere(cluster)


def test_an_endless_contract_refuses_the_write():
    cluster = Cluster(script_us_max=1000)
    client = Client(cluster, 1)
    load(client, library("k", "while true do end"))
    assert client.ask("SET", "k", "1").startswith(
        b"-REFUSED by the contract rule: the script ran for too"
    )
    assert client.ask("DBSIZE") == b":0\r\n"


def test_contracts_wait_for_the_level():
    cluster = Cluster()
    cluster.nodes[cluster.leader()].replicas[0].runner.context.level = 7
    client = Client(cluster, 1)
    assert b"finish the upgrade first" in client.ask("FUNCTION", "LOAD", STOCK)
    assert client.ask("FUNCTION", "LIST") == b"*0\r\n"
    load(client, "#!lua name=plain\nredis.register_function('f', function() end)")


def test_a_contract_waits_for_a_key_that_a_transaction_has_locked():
    cluster = Cluster(shards=4)
    total, other = key_in(cluster, 0), key_in(cluster, another_leaders_shard(cluster))
    one, two = Client(cluster, 1), Client(cluster, 2)
    load(one, library("*:order", f"redis.call('INCR', '{total}')"))
    held = HeldLetters(cluster, Prepare)
    one.send_exec(f"INCR {total}", f"INCR {other}")
    cluster.run()
    ticket = two.send("SET", f"{{{total}}}:order", "1")
    cluster.run()
    assert ticket not in two.replies
    held.release()
    cluster.pass_ms(100)
    assert (two.replies[ticket], one.ask("GET", total)) == (OK, b"$1\r\n2\r\n")
    assert settled(cluster)


@pytest.mark.parametrize("delay", range(0, 24, 2))
def test_a_deletion_in_several_shards_shows_the_old_values_to_a_new_contract(delay):
    cluster = Cluster(shards=2)
    keys = [key_in(cluster, shard) for shard in (0, 1)]
    one, two = Client(cluster, 1), Client(cluster, 2)
    one.ask("MSET", keys[0], "value", keys[1], "value")
    one.send("FUNCTION", "LOAD", library("*", "if old ~= 'value' then return {err='REFUSED'} end"))
    for _ in range(delay):
        cluster.step()
    ticket = two.send("DEL", *keys)
    cluster.pass_ms(100)
    assert two.replies[ticket] == b":2\r\n"


MANY = """#!lua name=many
for i = 1, 256 do redis.register_contract{name='c' .. i, keys='*:' .. i, callback=type} end"""


def test_the_deadline_ends_the_matching_of_many_keys_with_many_patterns():
    cluster = Cluster(1)
    client = Client(cluster, 1)
    load(client, MANY)
    # Each look at the clock lets a tenth of a second pass.
    client.node.commands.scripts.now_us = itertools.count(step=100_000).__next__
    assert client.ask("MSET", "a", "1", "b", "1") == OK
    pairs = [word for number in range(300) for word in (f"k{number}", "1")]
    assert b"ran for too long" in client.ask("MSET", *pairs)
    assert client.ask("DBSIZE") == b":2\r\n"


@pytest.mark.parametrize("write", ["SET", "MSET", "RPUSH"])
def test_the_deadline_ends_the_matching_of_one_long_key(monkeypatch, write):
    client = Client(Cluster(1), 1)
    load(client, MANY)
    key, matched = "k" * limits.KEY_BYTES_MAX, []
    with monkeypatch.context() as patch:
        # Each pattern takes a tenth of a second.
        patch.setattr(Glob, "matches", lambda *args: matched.append(1))
        patch.setattr(client.node.commands.scripts, "now_us", lambda: len(matched) * 100_000)
        assert b"ran for too long" in client.ask(write, key, "1")
    assert len(matched) < 64
    assert client.ask("DBSIZE") == b":0\r\n"
    assert client.ask(write, key, "1") in (OK, b":1\r\n")


def test_the_deadline_does_not_end_the_matching_for_a_removal_that_may_work_in_parts():
    """The error would say that nothing was changed."""
    client = Client(Cluster(1), 1)
    load(client, MANY)
    key = "k" * limits.KEY_BYTES_MAX
    client.ask("ZADD", key, "1", "a")
    client.node.commands.scripts.now_us = itertools.count(step=100_000).__next__
    assert client.ask("ZREMRANGEBYSCORE", key, "0", "1") == b":1\r\n"


def test_a_function_forgets_its_variables_if_the_deadline_ends_the_matching():
    cluster = Cluster(1)
    client = Client(cluster, 1)
    load(client, MANY)
    body = "calls = calls + 1 for i = 1, args[1] do redis.call('SET', i, 1) end return calls"
    function = f"redis.register_function('f', function(_, args) {body} end)"
    load(client, f"#!lua name=f\nlocal calls = 0 {function}")
    scripts = client.node.commands.scripts
    scripts.now_us = itertools.count(step=100_000).__next__
    scripts.run_us_max = 1 << 40
    assert b"the command ran for too long" in client.ask("FCALL", "f", "0", "300")
    assert client.ask("FCALL", "f", "0", "1") == b":1\r\n"


def test_a_deletion_in_several_shards_does_not_match_many_keys_before_it_has_a_deadline(
    monkeypatch,
):
    cluster = Cluster(1, shards=2)
    client = Client(cluster, 1)
    load(client, MANY)
    matched = []
    monkeypatch.setattr(Glob, "matches", lambda *args: matched.append(1), raising=True)
    assert client.ask("DEL", *[f"k{number}" for number in range(2000)]) == b":0\r\n"
    assert not matched


@pytest.mark.parametrize("how", ["alone", "in a transaction", "behind another command"])
@pytest.mark.parametrize("write", ["SET k new", "APPEND k new"])
def test_a_key_that_a_contract_has_missed_does_not_come_back_with_another_leader(write, how):
    cluster = Cluster()
    client = Client(cluster, cluster.leader())
    client.ask("SET", "k", "old", "PX", "5000")
    load(client, library("k", "if not old then return {err='REFUSED it has expired'} end"))
    cluster.clock.wall_shift_ms = 6_000
    if how == "behind another command":
        client.send("DEL", "nothing")
    ticket = client.send(*write.split()) if how == "alone" else client.send_exec(write)
    cluster.run()
    assert b"REFUSED it has expired" in client.replies[ticket]
    cluster.clock.wall_shift_ms = 0
    cluster.stop(cluster.leader())
    cluster.settle()
    assert Client(cluster, cluster.leader()).ask("GET", "k") == b"$-1\r\n"


@pytest.mark.slow
def test_contracts_get_the_old_values_one_after_the_other():
    """A short command can delete more values than fit into the memory together."""
    keys, length = [f"k{number}" for number in range(100)], 50_000
    cluster = Cluster()
    client = Client(cluster, cluster.leader())
    for key in keys:
        client.ask("SET", key, bytes(length))
    load(client, library("k*", "return"))
    view = cluster.nodes[cluster.leader()].replicas[0].runner.view
    get = view._engine_get
    # Like a real engine, return a copy.
    view._engine_get = lambda key: (raw := get(key)) and bytes(memoryview(raw))
    tracemalloc.start()
    try:
        assert client.ask("DEL", *keys) == b":100\r\n"
        peak = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert peak < len(keys) * length // 2
