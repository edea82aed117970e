"""Scripts and transactions differ from those of Redis as docs/reference/commands.md says."""

import pytest

from quoit.data.scripts.cache import digest
from tests.unit.gateways.test_gone_while_blocked import Host
from tests.unit.node.harness import Client, Cluster

_SOURCE = b"return 7"
_ON_BOTH_SHARDS = ("EVAL", "return redis.call('MSET', 'a', 1, 'b', 1)", 0)


@pytest.fixture
def client():
    return Host(Cluster(size=1, shards=2)).client()


def _transact(client, *commands):
    client.run("MULTI")
    for command in commands:
        assert client.run(*command) == b"+QUEUED\r\n"
    return client.run("EXEC")


def test_a_transaction_that_begins_again_misses_the_script_that_it_has_flushed(client):
    client.run("SCRIPT", "LOAD", _SOURCE)
    reply = _transact(client, ("EVALSHA", digest(_SOURCE), 0), ("SCRIPT", "FLUSH"), _ON_BOTH_SHARDS)
    assert reply.startswith(b"-EXECABORT") and b"NOSCRIPT" in reply
    assert client.run("DBSIZE") == b":0\r\n"


def test_a_transaction_that_begins_again_finds_the_script_that_it_adds_later(client):
    exists = "SCRIPT", "EXISTS", digest(_SOURCE)
    reply = _transact(client, exists, ("EVAL", _SOURCE, 0), _ON_BOTH_SHARDS)
    assert reply == b"*3\r\n*1\r\n:1\r\n:7\r\n+OK\r\n"


@pytest.mark.parametrize(
    "line", ["INFO keyspace", "CLUSTER COUNTKEYSINSLOT 0", "CLUSTER GETKEYSINSLOT 0 1"]
)
def test_a_transaction_goes_on_after_a_command_that_cannot_count_keys_in_it(client, line):
    reply = _transact(client, line.split(), ("SET", "a", 1), ("DBSIZE",))
    assert reply.startswith(b"*3\r\n-ERR") and b"a transaction" in reply
    assert reply.endswith(b"+OK\r\n:1\r\n")


def test_info_in_a_transaction_leaves_out_the_keyspace(client):
    assert b"# Keyspace" in client.run("INFO", "modules", "keyspace")
    reply = _transact(client, ("INFO", "modules", "keyspace"))
    assert b"# Modules" in reply and b"# Keyspace" not in reply


def test_some_malformed_first_lines_are_accepted(client):
    assert client.run("EVAL", "#!lua", 0) == b"$-1\r\n"
    assert client.run("EVAL", "#!lua flags\nreturn 1", 0) == b":1\r\n"
    library = "#! lua name=a\nredis.register_function('f', function() end)"
    assert client.run("FUNCTION", "LOAD", library) == b"$1\r\na\r\n"


def test_acl_check_cmd_accepts_an_unknown_subcommand(client):
    assert client.run("EVAL", "return redis.acl_check_cmd('CONFIG', 'FOO')", 0) == b":1\r\n"


def test_evalsha_looks_for_its_script_before_it_checks_the_number_of_keys(client):
    assert client.run("EVALSHA", digest(_SOURCE), -1).startswith(b"-NOSCRIPT")


@pytest.mark.parametrize(
    "source",
    [
        "local used = type; type = 1; return type",
        "_G = 1; return _G",
        "rawset(_G, 'x', 1); return x",
        "table.insert(math, 7); return #math",
        "return redis ~= server",
        "return not table.foreach(math, type)",
    ],
)
def test_each_run_of_a_script_has_globals_of_its_own(client, source):
    for _ in range(2):
        assert client.run("EVAL", source, 0) == b":1\r\n"
    unchanged = "return type(_G) == 'table' and #math == 0 and not rawget(_G, 'x')"
    assert client.run("EVAL", unchanged, 0) == b":1\r\n"


def test_pcall_returns_a_table_whose_error_is_a_number(client):
    assert client.run("EVAL", "return select(2, pcall(error, {err = 7})).err", 0) == b":7\r\n"


@pytest.mark.parametrize("name", ["READONLY", "READWRITE"])
def test_a_script_cannot_choose_the_age_of_its_reads(client, name):
    assert b"not allowed from script" in client.run("EVAL", f"redis.call('{name}')", 0)


@pytest.mark.parametrize(
    ("command", "reply"),
    [
        (("EVAL", "#!lua flags=no-writes\nreturn 1", 0), b""),
        (("FUNCTION", "LIST"), b""),
        (("PFCOUNT", "a"), b":0\r\n"),
        (("EVAL_RO", "return redis.call('PUBLISH', 'news', 1)", 0), b":0\r\n"),
    ],
)
def test_a_pause_of_writes_looks_only_at_the_name_of_a_command(client, command, reply):
    assert client.run("CLIENT", "PAUSE", 1000, "WRITE") == b"+OK\r\n"
    assert client.run(*command) == reply


def test_a_line_break_at_the_end_of_a_returned_error_becomes_a_space(client):
    assert client.run("EVAL", r"return {err = 'NO stock\n'}", 0) == b"-NO stock \r\n"


@pytest.mark.parametrize("words", ["'PUBLISH', 'news', 1", "'PFCOUNT', 'a'"])
def test_code_with_the_flag_no_writes_may_publish_and_count(client, words):
    assert client.run("EVAL", f"#!lua flags=no-writes\nreturn redis.call({words})", 0) == b":0\r\n"


def test_set_repl_does_not_keep_a_write_from_the_replicas():
    cluster = Cluster()
    source = "redis.set_repl(redis.REPL_NONE) return redis.call('INCR', 'a')"
    assert Client(cluster, 1).ask("EVAL", source, "0") == b":1\r\n"
    leader = cluster.leader()
    follower = leader % 3 + 1
    cluster.members[leader].node.serving[0].core.transfer(follower, cluster.clock.us)
    cluster.pass_ms(500)
    assert cluster.leader() == follower
    assert Client(cluster, follower).ask("GET", "a") == b"$1\r\n1\r\n"


def test_a_raised_table_does_not_inherit_its_error(client):
    source = "error(setmetatable({}, {__index = {err = 'NO stock'}}))"
    assert client.run("EVAL", source, 0).startswith(b"-ERR unknown error")


@pytest.mark.parametrize(
    "field", ["redis.pcall('INCR').ignore_error_stats_update", "cmsgpack._COPYRIGHT"]
)
def test_some_internal_fields_of_redis_are_missing(client, field):
    assert client.run("EVAL", f"return {field} == nil", 0) == b":1\r\n"
