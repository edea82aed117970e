"""Scripts can store larger values than clients can send, as docs/reference/limits.md says."""

from quoit.base import limits
from tests.unit.gateways.test_gone_while_blocked import Host


def test_a_script_can_store_a_value_that_no_client_can_write_again():
    client, size = Host().client(), limits.BULK_BYTES_DEFAULT + 1
    script = "return redis.call('SET', KEYS[1], ('x'):rep(ARGV[1]))"
    assert client.run("EVAL", script, 1, "a", size) == b"+OK\r\n"
    assert client.run("STRLEN", "a") == b":%d\r\n" % size
    assert client.run("APPEND", "a", "x").startswith(b"-ERR string exceeds")
    assert b"Protocol error" in client.raw(b"*3\r\n$3\r\nSET\r\n$1\r\na\r\n$%d\r\n" % size)
