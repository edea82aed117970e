"""Scripts and transactions differ from those of Redis as docs/reference/commands.md says."""

import pytest

from quoit.data.scripts.cache import digest
from tests.unit.gateways.test_gone_while_blocked import Host
from tests.unit.node.harness import Cluster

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
