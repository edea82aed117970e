"""PUBLISH and SUBSCRIBE among the other commands of a connection."""

from collections.abc import Callable, Iterator

import pytest

from quoit.gateways.resp.outlet import Outlet
from tests.unit.gateways.harness import Client, Place, encode

PUSHED = b">3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$1\r\n%b\r\n"


@pytest.fixture
def place() -> Place:
    return Place()


@pytest.fixture
def listener(place: Place) -> Client:
    """A client that has subscribed to `news` in RESP3."""
    client = place.client()
    client.run("HELLO", "3")
    client.run("SUBSCRIBE", "news")
    return client


def test_a_message_comes_after_what_its_client_has_written_before(
    place: Place, listener: Client
) -> None:
    client = place.client()
    client.send(
        encode("SET", "a", "1")
        + encode("PUBLISH", "news", "a")
        + encode("PUBLISH", "news", "b")
        + encode("INCR", "a")
        + encode("PUBLISH", "news", "c")
    )
    assert listener.taken() == b""
    place.host.turn()
    assert listener.taken() == b"".join(PUSHED % text for text in (b"a", b"b", b"c"))
    assert client.taken() == b"+OK\r\n:1\r\n:1\r\n:2\r\n:1\r\n"


def test_a_client_that_has_gone_publishes_all_the_same(place: Place, listener: Client) -> None:
    client = place.client()
    client.send(encode("SET", "a", "1") + encode("PUBLISH", "news", "a"))
    client.lost()
    assert listener.taken() == PUSHED % b"a"


def test_many_messages_come_while_a_reply_is_missing(place: Place, listener: Client) -> None:
    listener.send(encode("SET", "a", "1"))
    for _ in range(2000):
        place.host.member.channels.publish(b"cnews", b"a")
    assert listener.taken() == b""
    listener.send(encode("PING"))
    for _ in range(10):
        place.host.member.channels.publish(b"cnews", b"b")
    place.host.turn()
    assert listener.taken() == b"+OK\r\n" + PUSHED % b"a" * 2000 + b"+PONG\r\n" + PUSHED % b"b" * 10


def test_a_transaction_publishes_to_its_own_client(place: Place, listener: Client) -> None:
    words = encode("MULTI") + encode("SET", "a", "1") + encode("PUBLISH", "news", "a")
    reply = listener.raw(words + encode("EXEC"))
    assert reply == b"+OK\r\n" + b"+QUEUED\r\n" * 2 + b"*2\r\n+OK\r\n:1\r\n" + PUSHED % b"a"


def test_a_message_does_not_copy_those_that_wait_behind_the_same_reply(
    listener: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    buffers: list[object] = []
    push = Outlet.push

    def push_and_look(outlet: Outlet, data: bytes) -> None:
        push(outlet, data)
        buffers.append(outlet._slots[-1])

    monkeypatch.setattr(Outlet, "push", push_and_look)
    sent = listener.raw(encode("MULTI") + encode("PUBLISH", "news", "a") * 50 + encode("EXEC"))
    assert sent.count(PUSHED % b"a") == 50
    assert len({id(buffer) for buffer in buffers}) == 1


def test_the_names_of_channels_are_bounded(client: Client) -> None:
    assert client.run("SUBSCRIBE", "a", b"x" * 100_000).startswith(b"-ERR the name of a channel")
    assert client.run("GET", "a") == b"$-1\r\n"


@pytest.fixture
def client(place: Place) -> Client:
    return place.client()


def test_a_client_may_subscribe_to_many_channels_without_delaying_others(place: Place) -> None:
    """A node that counted all of them for each confirmation would do nothing else for minutes."""

    class Names(dict[bytes, None]):
        passes = 0

        def __iter__(self) -> Iterator[bytes]:
            self.passes += 1
            return super().__iter__()

    client = place.client()
    client.run("SUBSCRIBE", "first")
    client.run("SSUBSCRIBE", "sharded")
    subscriptions = client.connection.subscriptions
    assert subscriptions is not None
    names = subscriptions.names = Names(subscriptions.names)
    channels = [b"c%d" % number for number in range(100)]
    assert client.run("SUBSCRIBE", *channels).endswith(b"$3\r\nc99\r\n:101\r\n")
    assert client.run("SSUBSCRIBE", "other").endswith(b":2\r\n")
    assert client.run("SUNSUBSCRIBE", "sharded", "other").endswith(b":0\r\n")
    assert client.run("UNSUBSCRIBE").endswith(b"$3\r\nc99\r\n:0\r\n")
    assert names.passes < 10


@pytest.mark.parametrize("command", [("SUBSCRIBE", "new"), ("UNSUBSCRIBE", "old")])
def test_a_node_takes_no_turn_in_the_middle_of_a_pipeline(
    place: Place, command: tuple[str, str]
) -> None:
    """An idle node takes its turn at once. The replies would come before their commands were counted."""
    client = place.client()
    client.run("HELLO", "3")
    client.run("SUBSCRIBE", "old")
    place.host.kick = place.host.turn  # type: ignore[method-assign]
    client.send(encode("PING") + encode("DEL", "absent") + encode(*command))
    assert client.taken().startswith(b"+PONG\r\n:0\r\n>3\r\n")
    assert not client.transport.closed


def test_a_turn_follows_a_message(place: Place, listener: Client) -> None:
    """It sends the message to the other nodes. Without it, they would get the message with a heartbeat."""
    turns: list[bytes] = []
    place.host.kick = lambda: turns.append(listener.taken())  # type: ignore[method-assign]
    place.client().send(encode("PUBLISH", "news", "a"))
    assert turns == [PUSHED % b"a"]


def test_subscribers_that_leave_together_share_a_turn(place: Place) -> None:
    """Each turn sends a frame to all other nodes, so thousands of them would take seconds."""
    clients = [place.client() for _ in range(6)]
    for client in clients:
        client.run("SUBSCRIBE", "news")
    passes: list[Callable[[], None]] = []
    place.gateway.intake.soon = passes.append
    for crowd in (clients[:3], clients[3:]):
        kicks = place.host.kicks
        for client in crowd:
            client.connection.connection_lost(None)
        assert place.host.kicks == kicks
        while passes:
            passes.pop(0)()
        assert place.host.kicks == kicks + 1


def test_a_long_pattern_is_the_fault_of_the_client(place: Place) -> None:
    """It once stopped the node, and then the next one to which the client connected."""
    client = place.client()
    pattern = b"x" * 5000
    error = b"-ERR pattern is too long (at most 4096 bytes)\r\n"
    assert client.run("PSUBSCRIBE", "a*", pattern) == error
    assert client.run("PUBSUB", "CHANNELS", pattern) == error
    client.raw(encode("MULTI") + encode("PUBSUB", "CHANNELS", pattern))
    assert client.run("EXEC") == b"*1\r\n" + error
    assert client.run("PUBSUB", "NUMPAT") == b":0\r\n"
    assert not place.host.failures


@pytest.mark.parametrize(
    "before", [b"", encode("SET", "a", "1"), encode("CLIENT", "TRACKING", "ON")]
)
@pytest.mark.parametrize("after", [b"", encode("QUIT")])
def test_a_pipeline_of_messages_for_many_subscribers_lets_others_have_their_turn(
    place: Place, listener: Client, monkeypatch: pytest.MonkeyPatch, before: bytes, after: bytes
) -> None:
    # Each message takes as long as it would with thousands of subscribers.
    monkeypatch.setattr(
        "quoit.gateways.resp.intake.monotonic", lambda: 1 + 0.015 * len(listener.transport.writes)
    )
    passes: list[Callable[[], None]] = []
    place.gateway.intake.soon = passes.append
    client = place.client()
    texts = [b"%d" % number for number in range(10)]
    client.send(before + b"".join(encode("PUBLISH", "news", text) for text in texts) + after)
    place.host.turn()
    assert 0 < len(listener.transport.writes) <= 3
    while passes:
        passes.pop(0)()
    assert listener.taken() == b"".join(PUSHED % text for text in texts)
    assert client.taken() == b"+OK\r\n" * bool(before) + b":1\r\n" * 10 + b"+OK\r\n" * bool(after)
    assert client.transport.closed if after else client.transport.reading


def transaction(*lines: str) -> bytes:
    """MULTI, these commands and EXEC."""
    return b"".join(encode(*line.split()) for line in ("MULTI", *lines, "EXEC"))


@pytest.mark.parametrize("writes", [(), ("SET b 1",)])
def test_the_message_of_a_transaction_does_not_overtake_earlier_commands(
    place: Place, listener: Client, writes: tuple[str, ...]
) -> None:
    client = place.client()
    client.send(
        encode("SET", "a", "1")
        + encode("PUBLISH", "news", "a")
        + transaction(*writes, "PUBLISH news b")
        + encode("PUBLISH", "news", "c")
    )
    assert listener.taken() == b""
    place.host.turn()
    assert listener.taken() == b"".join(PUSHED % text for text in (b"a", b"b", b"c"))
    assert client.taken().endswith(b"+OK\r\n" * len(writes) + b":1\r\n:1\r\n")


@pytest.mark.parametrize("is_disturbed", [False, True])
def test_a_transaction_publishes_with_its_writes_although_its_client_has_gone(
    place: Place, listener: Client, is_disturbed: bool
) -> None:
    client = place.client()
    client.run("WATCH", "a")
    if is_disturbed:
        place.client().run("SET", "a", "0")
    client.send(transaction("SET a 1", "PUBLISH news a"))
    client.lost()
    assert listener.taken() == b""
    place.host.turn()
    assert place.client().run("GET", "a") == b"$1\r\n%d\r\n" % (not is_disturbed)
    assert listener.taken() == (b"" if is_disturbed else PUSHED % b"a")
    assert client.connection.session.closed


def test_counting_subscribers_does_not_go_through_all_channels(
    place: Place, listener: Client, client: Client
) -> None:
    """With a channel for each user, every PUBSUB NUMSUB would delay all other clients."""

    class Unlisted(dict[bytes, int]):
        def __iter__(self) -> Iterator[bytes]:
            raise AssertionError("all channels were listed")

        keys = items = __iter__  # type: ignore[assignment]

    listener.run("PSUBSCRIBE", "n*")
    listener.run("SSUBSCRIBE", "sharded")
    own = place.host.member.channels._own
    own.channels = Unlisted(own.channels)
    for word, news, sharded in (("NUMSUB", 1, 0), ("SHARDNUMSUB", 0, 1)):
        expected = b"*4\r\n$4\r\nnews\r\n:%d\r\n$7\r\nsharded\r\n:%d\r\n" % (news, sharded)
        assert client.run("PUBSUB", word, "news", "sharded") == expected
    assert client.run("PUBSUB", "NUMPAT") == b":1\r\n"


@pytest.mark.parametrize(
    "sent",
    [
        encode("PUBLISH", "news", "a"),
        encode("SET", "a", "1") + encode("PUBLISH", "news", "a"),
        transaction("PUBLISH news a"),
        transaction("SET a 1", "PUBLISH news a"),
    ],
    ids=["alone", "after a write", "transaction", "transaction that writes"],
)
def test_many_publishers_of_one_message_each_take_turns(
    place: Place, listener: Client, monkeypatch: pytest.MonkeyPatch, sent: bytes
) -> None:
    writes = listener.transport.writes
    monkeypatch.setattr("quoit.gateways.resp.intake.monotonic", lambda: 1 + 0.015 * len(writes))
    passes: list[Callable[[], None]] = []
    place.gateway.intake.soon = passes.append
    place.client().send(encode("PUBLISH", "news", "b") * 30)
    clients = [place.client() for _ in range(10)]
    for client in clients:
        client.send(sent)
    place.host.turn()
    assert len(writes) == 2
    while passes:
        before = len(writes)
        passes.pop(0)()
        place.host.turn()
        assert len(writes) - before <= 2
    assert writes[:20].count(PUSHED % b"a") == 10, "the pipeline does not keep them waiting"
    assert len(writes) == 40
    assert all(one.taken().endswith(b":1\r\n") and one.transport.reading for one in clients)


@pytest.mark.parametrize("mode", ["OFF", "SKIP"])
@pytest.mark.parametrize("verb", ["subscribe", "psubscribe", "unsubscribe"])
def test_client_reply_does_not_suppress_the_confirmation_of_a_subscription(
    place: Place, mode: str, verb: str
) -> None:
    client = place.client()
    client.run("HELLO", "3")
    client.run("CLIENT", "REPLY", mode)
    assert verb.encode() in client.run(verb, "news")
    assert client.run("PING") == (b"" if mode == "OFF" else b"+PONG\r\n")
    client.run("CLIENT", "REPLY", mode)
    assert client.run("SUBSCRIBE") == b""
