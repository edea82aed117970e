"""A script on several shards that ends too late for its locks changes nothing, and its reply says so."""

import pytest

from quoit.shard.borrowed import Borrowed
from tests.unit.gateways.test_gone_while_blocked import Host
from tests.unit.node.harness import Cluster

_BEGINNINGS = pytest.mark.parametrize("first", ["", "redis.call('KEYS', '*')"])


def _run_late(first, last):
    """The reply to a script whose node freezes for seven seconds after the script's last command."""
    host = Host(Cluster(size=1, shards=2))
    client = host.client()

    def freeze(name):
        host.cluster.clock.us += 7_000_000
        return 0

    for replica in host.member.node.replicas.values():
        replica.runner.context.receivers = freeze
    source = f"{first} redis.call('MSET', 'a', 1, 'b', 1) redis.call('PUBLISH', 'c', '') {last}"
    reply = client.run("EVAL", source, 2, "a", "b")
    assert client.run("DBSIZE") == b":0\r\n"
    return reply


@_BEGINNINGS
@pytest.mark.parametrize("result", ["1", "{err = 'DENIED the attempt was counted'}"])
def test_a_late_script_does_not_answer_as_if_it_had_written(first, result):
    assert b"nothing was changed" in _run_late(first, f"return {result}")


@_BEGINNINGS
def test_a_late_script_that_fails_keeps_its_error(first):
    assert b"my mistake" in _run_late(first, "error('my mistake')")


@pytest.mark.parametrize("call", ["'SET', 'a', 2", "'FLUSHDB'", "'PUBLISH', 'c', ''"])
def test_a_late_script_loses_its_error_after_any_kind_of_effect(call, monkeypatch):
    host = Host(Cluster(size=1, shards=2))
    client = host.client()
    client.run("SET", "a", 1)
    run = Borrowed.run

    def run_and_freeze(*args):
        result = run(*args)
        host.cluster.clock.us += 7_000_000
        return result

    monkeypatch.setattr(Borrowed, "run", run_and_freeze)
    source = f"redis.call({call}) return {{err = 'DENIED by me'}}"
    assert b"nothing was changed" in client.run("EVAL", source, 2, "a", "b")
    assert client.run("GET", "a") == b"$1\r\n1\r\n"
