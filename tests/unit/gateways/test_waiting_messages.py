"""The clients of a node whose messages wait in its queue, because they have many receivers."""

import pytest

from tests.unit.gateways.harness import encode
from tests.unit.gateways.test_gone_while_blocked import Host
from tests.unit.node.test_channels import Crowd, flood


@pytest.fixture
def host() -> Host:
    return Host()


@pytest.mark.parametrize(
    ("begin", "end"),
    [
        ("SUBSCRIBE", "UNSUBSCRIBE"),
        ("PSUBSCRIBE", "PUNSUBSCRIBE"),
        ("SUBSCRIBE", "RESET"),
        ("SUBSCRIBE", "QUIT"),
    ],
)
def test_a_subscription_ends_after_the_messages_that_were_published_before(
    host: Host, begin: str, end: str
) -> None:
    crowd = Crowd(host.cluster, 1, b"cnews")
    client = host.client()
    client.run(begin, "news")
    for _ in range(2):
        flood(host.cluster, "script", 1)
    client.send(encode(end) + encode("PING"))
    assert len(crowd.got) < 60
    host.cluster.pass_ms(300)
    got = client.taken()
    assert got.count(b"message") == 60
    assert got.endswith(b"+OK\r\n" if end == "QUIT" else b"+PONG\r\n")
    assert client.transport.closed if end == "QUIT" else client.transport.reading


def test_an_unsubscribe_does_not_wait_for_later_messages(host: Host) -> None:
    crowd = Crowd(host.cluster, 1, b"cnews")
    client = host.client()
    client.run("SUBSCRIBE", "other")
    flood(host.cluster, "script", 1)
    client.send(encode("UNSUBSCRIBE"))
    flood(host.cluster, "script", 1)
    while len(crowd.got) < 30:
        host.cluster.pass_ms(10)
    assert b"unsubscribe" in client.taken() and len(crowd.got) < 60
