"""Documented limits: a PUBLISH follows the reply to a write, even if that does not tell its outcome."""

import pytest

from tests.unit.gateways.harness import encode
from tests.unit.gateways.test_gone_while_blocked import Host
from tests.unit.node.harness import Cluster


@pytest.mark.slow
@pytest.mark.parametrize("in_transaction", [True, False])
def test_the_message_of_a_write_that_is_committed_late_is_lost_or_early(in_transaction):
    cluster = Cluster()
    host = Host(cluster)
    writer, subscriber = host.client(), host.client()
    subscriber.run("SUBSCRIBE", "news")
    cluster.held = set(cluster.nodes)
    commands = encode("SET", "k", "v") + encode("PUBLISH", "news", "changed")
    writer.send(encode("MULTI") + commands + encode("EXEC") if in_transaction else commands)
    cluster.pass_s(6)
    host.turn()
    assert b"-UNKNOWN" in writer.taken()
    assert (b"changed" in subscriber.taken()) != in_transaction

    cluster.held.clear()
    cluster.pass_s(2)
    assert writer.run("GET", "k") == b"$1\r\nv\r\n"
    assert not subscriber.taken() and not subscriber.transport.closed


@pytest.mark.slow
def test_a_subscriber_does_not_silently_miss_the_message_of_a_script_that_is_committed_late():
    cluster = Cluster()
    host = Host(cluster)
    writer, subscriber = host.client(), host.client()
    subscriber.run("SUBSCRIBE", "news")
    cluster.held = set(cluster.nodes)
    script = "redis.call('SET', KEYS[1], 'v') redis.call('PUBLISH', 'news', 'changed')"
    writer.send(encode("EVAL", script, 1, "k"))
    cluster.pass_s(6)
    host.turn()
    assert b"-UNKNOWN" in writer.taken()
    assert not subscriber.taken()

    cluster.held.clear()
    cluster.pass_s(2)
    assert writer.run("GET", "k") == b"$1\r\nv\r\n"
    assert subscriber.transport.closed or b"changed" in subscriber.taken()
