"""A contract that appends to a long stream, as the guide describes it."""

from quoit.base import limits
from tests.contracts.shop import library
from tests.unit.node.harness import Client, Cluster
from tests.unit.node.held_letters import key_in

OK = b"+OK\r\n"


def test_a_long_log_stops_the_writes_of_other_shards_until_it_is_trimmed(monkeypatch):
    monkeypatch.setattr(limits, "LENT_BYTES_MAX", 500_000)
    cluster = Cluster(size=1, shards=2)
    client = Client(cluster, 1)
    log, far = key_in(cluster, 0, "audit"), key_in(cluster, 1, "stock")
    client.ask("FUNCTION", "LOAD", library("stock*", f"redis.call('XADD', '{log}', '*', 'k', key)"))
    for _ in range(10):
        client.ask("XADD", log, "*", "k", "x" * 60_000)
    assert client.ask("SET", far, "1").startswith(b"-ERR too much is needed")
    assert client.ask("SET", f"stock{{{log}}}", "1") == OK
    client.ask("XTRIM", log, "MAXLEN", "2")
    assert client.ask("SET", far, "1") == OK
