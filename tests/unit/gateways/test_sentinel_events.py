"""Subscriptions to the channels of Redis Sentinel: what is confirmed, and when a message is sent."""

from unittest.mock import Mock

import msgspec
import pytest

from quoit.data.glob import Glob
from quoit.gateways.resp import sentinel_events
from tests.unit.gateways.harness import Client, Place
from tests.unit.gateways.test_cluster_map import SHARD


class Cluster:
    """Three nodes, of which one leads the only shard."""

    def __init__(self) -> None:
        self.place = Place()
        self.status = self.place.host.commands.status()
        self.place.host.commands.status = lambda: self.status  # type: ignore[method-assign]
        self.lead(2)

    def lead(self, node: int) -> None:
        """The node is the master now; 0 if there is none."""
        self.status.shards = [msgspec.structs.replace(SHARD, leader=node)]

    def news(self, client: Client) -> bytes:
        """What the client gets when the gateway looks at the master again."""
        self.place.gateway.events.look()
        return client.taken()


@pytest.fixture
def cluster() -> Cluster:
    return Cluster()


def message(*parts: bytes, kind: bytes = b"*") -> bytes:
    return b"".join(
        [kind, b"%d\r\n" % len(parts), *(b"$%d\r\n%b\r\n" % (len(p), p) for p in parts)]
    )


def test_subscribers_hear_of_a_new_master_once(cluster: Cluster) -> None:
    client = cluster.place.client()
    assert client.run("SUBSCRIBE", "+switch-master", "-odown") == (
        b"*3\r\n$9\r\nsubscribe\r\n$14\r\n+switch-master\r\n:1\r\n"
        b"*3\r\n$9\r\nsubscribe\r\n$6\r\n-odown\r\n:2\r\n"
    )
    assert cluster.news(client) == b""
    cluster.lead(0)
    assert cluster.news(client) == b""
    cluster.lead(1)
    text = b"quoit 127.0.0.1 7002 127.0.0.1 7001"
    assert cluster.news(client) == message(b"message", b"+switch-master", text)
    assert cluster.news(client) == b""


def test_a_master_that_listens_everywhere_is_announced_with_the_address_that_the_client_uses(
    cluster: Cluster,
) -> None:
    for peer in cluster.status.peers:
        peer.host = "0.0.0.0"
    client = cluster.place.client()
    client.run("SUBSCRIBE", "+switch-master")
    cluster.lead(1)
    text = b"quoit 127.0.0.1 7002 127.0.0.1 7001"
    assert cluster.news(client) == message(b"message", b"+switch-master", text)


def test_lettuce_subscribes_to_a_pattern_in_resp3(cluster: Cluster) -> None:
    client = cluster.place.client()
    client.run("HELLO", "3")
    assert client.run("PSUBSCRIBE", "*") == b">3\r\n$10\r\npsubscribe\r\n$1\r\n*\r\n:1\r\n"
    assert client.run("PING") == b"+PONG\r\n"
    cluster.lead(1)
    text = b"quoit 127.0.0.1 7002 127.0.0.1 7001"
    assert cluster.news(client) == message(b"pmessage", b"*", b"+switch-master", text, kind=b">")
    assert client.run("PUNSUBSCRIBE") == b">3\r\n$12\r\npunsubscribe\r\n$1\r\n*\r\n:0\r\n"
    cluster.lead(2)
    assert cluster.news(client) == b""


def test_a_message_has_the_name_by_which_clients_call_the_master(cluster: Cluster) -> None:
    """Jedis waits only for messages once it has subscribed, and ignores those about other masters."""
    client = cluster.place.client()
    client.run("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")
    cluster.lead(1)  # Before the client subscribes.
    client.run("SUBSCRIBE", "+switch-master")
    text = b"mymaster 127.0.0.1 7002 127.0.0.1 7001"
    assert message(b"message", b"+switch-master", text) in cluster.news(client)


def test_a_change_before_the_subscription_is_told_although_others_have_asked_since(
    cluster: Cluster,
) -> None:
    client, other = cluster.place.client(), cluster.place.client()
    client.run("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "quoit")
    cluster.lead(1)
    other.run("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "quoit")
    for one in (client, other):
        one.run("SUBSCRIBE", "+switch-master")
    text = b"quoit 127.0.0.1 7002 127.0.0.1 7001"
    assert cluster.news(client) == message(b"message", b"+switch-master", text)
    assert cluster.news(other) == b""


def test_a_client_with_subscriptions_can_ping_and_little_else(cluster: Cluster) -> None:
    client = cluster.place.client()
    client.run("SUBSCRIBE", "+switch-master")
    assert client.run("PING") == b"*2\r\n$4\r\npong\r\n$0\r\n\r\n"
    assert client.run("GET", "a").startswith(b"-ERR Can't execute 'get'")
    assert client.run("UNSUBSCRIBE", "+switch-master").endswith(b":0\r\n")
    assert client.run("GET", "a") == b"$-1\r\n"
    assert client.run("UNSUBSCRIBE") == b"*3\r\n$11\r\nunsubscribe\r\n$-1\r\n:0\r\n"


@pytest.mark.parametrize("command", [("SUBSCRIBE", "news"), ("PSUBSCRIBE", "__key*__:*")])
def test_subscribers_of_other_channels_do_not_hear_of_the_master(
    cluster: Cluster, command: tuple[str, ...]
) -> None:
    client = cluster.place.client()
    assert client.run(*command).endswith(b":1\r\n")
    cluster.lead(1)
    assert cluster.news(client) == b""
    assert not cluster.place.gateway.events.clients


def test_a_client_that_is_gone_is_forgotten(cluster: Cluster) -> None:
    client = cluster.place.client()
    client.run("SUBSCRIBE", "+switch-master")
    client.connection.connection_lost(None)
    assert not cluster.place.gateway.events.clients


@pytest.mark.parametrize("question", ["GET-MASTER-ADDR-BY-NAME", "MASTER", "CKQUORUM"])
@pytest.mark.parametrize("space", [" ", "\t", "\N{NO-BREAK SPACE}"])
def test_a_name_cannot_put_another_address_into_the_messages_of_others(
    cluster: Cluster, question: str, space: str
) -> None:
    listener, other = cluster.place.client(), cluster.place.client()
    listener.run("SUBSCRIBE", "+switch-master")
    name = space.join(["quoit", "old.invalid", "7379", "new.invalid", "7379"])
    assert not other.run("SENTINEL", question, name.encode()).startswith(b"-")
    cluster.lead(1)
    text = b"quoit 127.0.0.1 7002 127.0.0.1 7001"
    assert cluster.news(listener) == message(b"message", b"+switch-master", text)


def test_only_the_name_quoit_outlasts_a_hundred_other_names(cluster: Cluster) -> None:
    listener, other = cluster.place.client(), cluster.place.client()
    listener.run("SENTINEL", "GET-MASTER-ADDR-BY-NAME", "mymaster")
    listener.run("SUBSCRIBE", "+switch-master")
    for number in range(100):
        other.run("SENTINEL", "GET-MASTER-ADDR-BY-NAME", f"name{number}")
    cluster.lead(1)
    news = cluster.news(listener)
    assert b"quoit " in news
    assert b"name0 " in news
    assert b"mymaster " not in news


def test_a_pattern_is_compiled_once_for_all_of_sentinels_channels(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """All other clients wait meanwhile, and one PSUBSCRIBE may have 100,000 patterns."""
    glob = Mock(wraps=Glob)
    monkeypatch.setattr(sentinel_events, "Glob", glob)
    cluster.place.client().run("PSUBSCRIBE", "user:1:*", "user:2:*")
    assert glob.call_count == 2


def test_a_pattern_is_compiled_once_for_all_names_of_the_master(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A long pause just after a change of the master could cause the next one."""
    client = cluster.place.client()
    for number in range(9):
        client.run("SENTINEL", "GET-MASTER-ADDR-BY-NAME", f"name{number}")
    client.run("PSUBSCRIBE", "user:1:*", "+*")
    client.run("SUBSCRIBE", "+switch-master")
    glob = Mock(wraps=Glob)
    monkeypatch.setattr(sentinel_events, "Glob", glob)
    cluster.lead(1)
    news = cluster.news(client)
    assert news.count(b"\npmessage") == news.count(b"\nmessage") == 10
    assert glob.call_count == 2


def test_the_master_is_looked_up_once_for_all_subscribers(
    cluster: Cluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """That goes through all shards, four times a second, while all other clients wait."""
    clients = [cluster.place.client() for _ in range(3)]
    for client in clients:
        client.run("SUBSCRIBE", "+switch-master")
    master_of = Mock(wraps=sentinel_events.master_of)
    monkeypatch.setattr(sentinel_events, "master_of", master_of)
    cluster.lead(1)
    cluster.place.gateway.events.look()
    assert all(b"7001" in client.taken() for client in clients)
    assert master_of.call_count == 1
