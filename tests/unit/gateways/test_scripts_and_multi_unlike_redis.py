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
