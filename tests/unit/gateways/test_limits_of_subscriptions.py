"""Documented limits of subscriptions."""

from tests.unit.gateways.harness import Place, encode
from tests.unit.gateways.test_gone_while_blocked import Host
from tests.unit.node.harness import Client, Cluster


def test_a_write_behind_a_subscribe_can_be_answered_before_the_subscription_begins():
    cluster = Cluster()
    if cluster.leader() == 1:
        cluster.move_leader()
    host = Host(cluster)
    caller = host.client()
    caller.run("HELLO", "3")
    worker = max(cluster.followers())
    cluster.slow = {(1, worker)}
    assert not caller.raw(encode("SUBSCRIBE", "done") + encode("RPUSH", "jobs", "job"))
    assert Client(cluster, worker).ask("LPOP", "jobs") == b"$3\r\njob\r\n"
    assert cluster.members[worker].channels.publish(b"cdone", b"job") == 0
    cluster.release()
    host.turn()
    assert caller.taken() == b">3\r\n$9\r\nsubscribe\r\n$4\r\ndone\r\n:1\r\n:1\r\n"
    assert not caller.transport.closed


def test_patterns_are_compared_with_a_name_that_is_too_long_for_subscribe():
    place, name = Place(), b"x" * 100_000 + b":1"
    subscriber = place.client()
    assert subscriber.run("SUBSCRIBE", name).startswith(b"-ERR")
    subscriber.run("PSUBSCRIBE", "*:[0-9]*")
    assert place.client().run("PUBLISH", name, "text") == b":1\r\n"
