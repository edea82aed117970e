"""The clients of a node whose messages wait in its queue, because they have many receivers."""

import pytest

from tests.unit.gateways.harness import encode
from tests.unit.gateways.test_gone_while_blocked import Host
from tests.unit.node.messages.test_channels import Crowd, flood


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


@pytest.mark.parametrize("blocks", [False, True])
def test_the_messages_of_a_client_that_has_gone_are_delivered_in_parts(
    host: Host, monkeypatch: pytest.MonkeyPatch, blocks: bool
) -> None:
    crowd = Crowd(host.cluster, 1, b"cnews")
    host.commands.load.target = 1000
    monkeypatch.setattr(host.gateway.intake, "give_way", lambda go_on: bool(crowd.got))
    client = host.client()
    texts = [b"%d" % number for number in range(9)]
    messages = b"".join(encode("PUBLISH", "news", text) for text in texts)
    first = client.raw(encode("SET", "a", 1) + messages + encode("BLPOP", "jobs", 0) * blocks)
    if blocks:
        client.connection.eof_received()
        assert first + client.taken() == b"+OK\r\n" + b":1\r\n" * 9
    client.lost()
    assert len(crowd.got) <= 5
    host.cluster.pass_ms(300)
    assert crowd.got == texts
