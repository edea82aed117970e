"""The order of a script's message and a PUBLISH (docs/explanation/what-acknowledged-means.md)."""

import pytest

from tests.known_limits import beyond
from tests.unit.gateways.harness import encode
from tests.unit.gateways.test_gone_while_blocked import Host
from tests.unit.node.harness import Cluster

SCRIPT = "redis.call('SET', KEYS[1], 'v') redis.call('PUBLISH', 'news', 'second')"


@pytest.mark.parametrize("waits", [True, beyond("only PUBLISH waits for earlier replies", False)])
def test_the_message_of_a_script_follows_an_earlier_publish(waits: bool) -> None:
    host = Host(Cluster(1))
    writer, subscriber = host.client(), host.client()
    subscriber.run("SUBSCRIBE", "news")
    earlier = encode("SET", "k", "v") + encode("PUBLISH", "news", "first")
    if waits:
        writer.raw(earlier)
    writer.raw((b"" if waits else earlier) + encode("EVAL", SCRIPT, 1, "k"))
    assert [word for word in subscriber.taken().split() if word in (b"first", b"second")] == [
        b"first",
        b"second",
    ]
