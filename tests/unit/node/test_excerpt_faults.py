"""Excerpts of large collections while fields expire, clocks are wrong, and shards split or merge."""

import pytest

from quoit.base import limits
from tests.unit.node.harness import Client
from tests.unit.node.held_letters import key_in
from tests.unit.node.test_clock_errors import Cluster

FIELDS = [f"f{number}" for number in range(600)]
VALUE = b"v" * 200


@pytest.fixture(autouse=True)
def small_limits(monkeypatch):
    monkeypatch.setattr(limits, "WHOLE_BYTES_MAX", 10_000)
    monkeypatch.setattr(limits, "LENT_BYTES_MAX", 50_000)


def fill(client, key, count=600, expiring=0, life_ms=0):
    client.ask("HSET", key, *[word for name in FIELDS[:count] for word in (name, VALUE)])
    if expiring:
        client.ask("HPEXPIRE", key, str(life_ms), "FIELDS", str(expiring), *FIELDS[:expiring])


@pytest.mark.parametrize("writes", [False, True])
def test_a_large_hash_can_be_used_just_after_many_fields_have_expired(writes):
    cluster = Cluster(shards=2)
    client, large, other = Client(cluster, 1), key_in(cluster, 0), key_in(cluster, 1)
    fill(client, large, expiring=60, life_ms=5)
    cluster.clock.us += 10_000
    last = f"HSETNX {large} f1 new" if writes else f"HEXISTS {large} f60"
    reply = client.transact(f"HLEN {large}", f"HGET {large} f0", f"HLEN {other}", last)
    assert reply == b"*4\r\n:540\r\n$-1\r\n:0\r\n:1\r\n"
    cluster.pass_ms(500)
    assert sum(page.count(VALUE) for page in cluster.engines[1].data.values()) == 540
    assert client.ask("HLEN", large) == b":%d\r\n" % (540 + writes)
