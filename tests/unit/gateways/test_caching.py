"""CLIENT TRACKING: clients hear of changes of what they have read."""

from typing import Any

import pytest

from quoit.gateways.resp.caching import Options
from quoit.wire import resp
from tests.known_limits import beyond
from tests.unit.gateways.harness import Client, Place, encode
from tests.unit.gateways.test_gone_while_blocked import Host
from tests.unit.node.harness import Cluster
from tests.unit.node.held_letters import key_in


def changed(*keys: bytes) -> bytes:
    """What a RESP3 client gets."""
    names = b"".join(b"$%d\r\n%b\r\n" % (len(key), key) for key in keys)
    return b">2\r\n$10\r\ninvalidate\r\n*%d\r\n%b" % (len(keys), names)


ALL = b">2\r\n$10\r\ninvalidate\r\n_\r\n"


@pytest.fixture
def place() -> Place:
    return Place()


@pytest.fixture
def reader(place: Place) -> Client:
    client = place.client()
    client.run("HELLO", "3")
    return client


@pytest.fixture
def writer(place: Place) -> Client:
    return place.client()


def test_a_client_hears_once_of_a_change_of_what_it_has_read(
    reader: Client, writer: Client
) -> None:
    assert reader.run("CLIENT", "TRACKING", "ON") == b"+OK\r\n"
    reader.run("GET", "a")
    reader.run("MGET", "b", "c")
    writer.run("MSET", "a", "1", "c", "1", "d", "1")
    assert reader.taken() == changed(b"a", b"c")
    writer.run("SET", "a", "2")
    assert reader.taken() == b""
    reader.run("GET", "a")
    writer.run("DEL", "a")
    assert reader.taken() == changed(b"a")
    reader.run("GET", "a")
    assert reader.run("CLIENT", "TRACKING", "OFF") == b"+OK\r\n"
    writer.run("SET", "a", "3")
    assert reader.taken() == b""


def test_an_emptied_database_is_a_change_of_everything(reader: Client, writer: Client) -> None:
    reader.run("CLIENT", "TRACKING", "ON")
    reader.run("GET", "a")
    writer.run("SET", "b", "1")
    writer.run("FLUSHDB")
    assert reader.taken() == ALL


def test_a_change_comes_after_the_reply_to_the_read(
    place: Place, reader: Client, writer: Client
) -> None:
    reader.run("CLIENT", "TRACKING", "ON")
    place.host.commands.reads_wait = True
    writer.send(encode("SET", "a", "1"))
    reader.send(encode("GET", "a"))
    place.host.turn()
    assert reader.taken() == b"$1\r\n1\r\n" + changed(b"a")


def test_transactions_and_scripts_read_too(reader: Client, writer: Client) -> None:
    reader.run("CLIENT", "TRACKING", "ON")
    reader.raw(encode("MULTI") + encode("GET", "a") + encode("HGET", "b", "f") + encode("EXEC"))
    reader.run("EVAL_RO", "return redis.call('GET', KEYS[1])", "1", "c")
    writer.run("MSET", "a", "1", "c", "1")
    writer.run("HSET", "b", "f", "1")
    assert reader.taken() == changed(b"a", b"c") + changed(b"b")


def test_all_keys_with_a_prefix(reader: Client, writer: Client) -> None:
    reader.run("CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", "user:", "PREFIX", "cart:")
    writer.run("MSET", "user:1", "1", "users", "1", "cart:2", "1")
    assert reader.taken() == changed(b"user:1", b"cart:2")
    assert reader.run("CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", "x") == b"+OK\r\n"
    writer.run("MSET", "x", "1", "user:1", "2", "y", "1")
    assert reader.taken() == changed(b"x", b"user:1")
    assert b"overlaps" in reader.run("CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", "user")


def test_without_a_prefix_these_are_all_keys(reader: Client, writer: Client) -> None:
    reader.run("CLIENT", "TRACKING", "ON", "BCAST")
    writer.run("MSET", "a", "1", "b", "1")
    assert reader.taken() == changed(b"a", b"b")


@pytest.mark.parametrize(
    ("mode", "choice", "cached"), [("OPTIN", "YES", "b"), ("OPTOUT", "NO", "a")]
)
def test_a_client_can_choose_what_it_caches(
    reader: Client, writer: Client, mode: str, choice: str, cached: str
) -> None:
    reader.run("CLIENT", "TRACKING", "ON", mode)
    reader.run("GET", "a")
    assert reader.run("CLIENT", "CACHING", choice) == b"+OK\r\n"
    reader.run("GET", "b")
    writer.run("MSET", "a", "1", "b", "1")
    assert reader.taken() == changed(cached.encode())


@pytest.mark.parametrize(("mode", "choice"), [("OPTIN", "YES"), ("OPTOUT", "NO")])
def test_the_choice_before_a_transaction_is_for_all_of_it(
    reader: Client, writer: Client, mode: str, choice: str
) -> None:
    """Some client libraries read each value together with its remaining time."""
    reader.run("CLIENT", "TRACKING", "ON", mode)
    words = (("MULTI",), ("PTTL", "a"), ("GET", "a"), ("EXEC",), ("GET", "b"))
    reader.raw(encode("CLIENT", "CACHING", choice) + b"".join(encode(*one) for one in words))
    writer.run("MSET", "a", "1", "b", "1")
    assert reader.taken() == changed(b"a" if mode == "OPTIN" else b"b")


def test_new_options_do_not_forget_what_was_read_before(reader: Client, writer: Client) -> None:
    reader.run("CLIENT", "TRACKING", "ON")
    reader.run("GET", "a")
    reader.run("CLIENT", "TRACKING", "ON", "NOLOOP")
    writer.run("SET", "a", "1")
    assert reader.taken() == changed(b"a")


@pytest.mark.parametrize(
    ("before", "caching", "after"), [("OPTIN", "YES", "OPTIN"), ("OPTOUT", "NO", "NOLOOP")]
)
def test_client_caching_outlasts_new_options_only_in_the_same_mode(
    reader: Client, writer: Client, before: str, caching: str, after: str
) -> None:
    reader.run("CLIENT", "TRACKING", "ON", before)
    reader.run("CLIENT", "CACHING", caching)
    reader.run("CLIENT", "TRACKING", "ON", after)
    reader.run("GET", "a")
    writer.run("SET", "a", "1")
    assert reader.taken() == changed(b"a")


def test_another_client_can_hear_of_the_changes(place: Place, writer: Client) -> None:
    listener, reader = place.client(), place.client()
    number = listener.run("CLIENT", "ID")[1:-2].decode()
    listener.run("SUBSCRIBE", "__redis__:invalidate")
    assert reader.run("CLIENT", "TRACKING", "ON", "REDIRECT", number) == b"+OK\r\n"
    assert reader.run("CLIENT", "GETREDIR") == b":%b\r\n" % number.encode()
    reader.run("GET", "a")
    writer.run("SET", "a", "1")
    head = b"*3\r\n$7\r\nmessage\r\n$20\r\n__redis__:invalidate\r\n"
    assert listener.taken() == head + b"*1\r\n$1\r\na\r\n"
    writer.run("FLUSHALL")
    assert listener.taken() == head + b"*-1\r\n"
    assert reader.taken() == b""


@pytest.mark.parametrize("line", ["PSUBSCRIBE __redis__:*", "SUBSCRIBE other", "SSUBSCRIBE other"])
def test_any_subscription_will_do_for_the_other_client_of_the_same_user(
    place: Place, writer: Client, line: str
) -> None:
    listener, stranger, alone = place.client(), place.client(), place.client()
    stranger.connection.welcome("another", None)
    for target in (listener, stranger):
        number = target.connection.session.id
        place.client().run("CLIENT", "TRACKING", "ON", "BCAST", "REDIRECT", number)
    alone.run("CLIENT", "TRACKING", "ON", "BCAST")
    for client in (listener, stranger, alone):
        client.run(*line.split())
    writer.run("SET", "a", "1")
    head = b"*3\r\n$7\r\nmessage\r\n$20\r\n__redis__:invalidate\r\n"
    assert listener.taken() == head + b"*1\r\n$1\r\na\r\n"
    assert (stranger.taken(), alone.taken()) == (b"", b"")


def test_the_other_client_hears_of_it_again_if_the_reply_came_later(
    place: Place, writer: Client
) -> None:
    listener, reader = place.client(), place.client()
    listener.run("HELLO", "3")
    number = listener.run("CLIENT", "ID")[1:-2].decode()
    reader.run("CLIENT", "TRACKING", "ON", "REDIRECT", number)
    place.host.commands.reads_wait = True
    writer.send(encode("SET", "a", "1"))
    reader.send(encode("GET", "a"))
    place.host.turn()
    assert (listener.taken(), reader.taken()) == (changed(b"a"), b"$1\r\n1\r\n")
    place.host.commands.tracking.tick(0)
    assert listener.taken() == changed(b"a")


@pytest.mark.parametrize("earlier", ["INCR", "SUBSCRIBE"])
@pytest.mark.parametrize("changes", [False, True])
@pytest.mark.parametrize("begins_between", [False, True])
def test_the_other_client_hears_of_it_again_if_the_reply_has_waited_for_an_earlier_one(
    changes: bool, earlier: str, begins_between: bool
) -> None:
    cluster = Cluster(shards=3)
    host = Host(cluster)
    near = next(iter(host.commands.serving))
    far = next(shard for shard in range(3) if shard not in host.commands.serving)
    key = key_in(cluster, near)
    listener, reader, writer = host.client(), host.client(), host.client()
    listener.run("HELLO", "3")
    reader.run("HELLO", "3")
    begin = encode("CLIENT", "TRACKING", "ON", "REDIRECT", listener.connection.session.id)
    if not begins_between:
        reader.raw(begin)
    writer.run("SET", key, "old")
    listener.run("CLIENT", "TRACKING", "ON")  # The peers know already that this node has caches.
    listener.taken()
    cluster.slow = {(1, cluster.leader(far))}
    first = encode(earlier, key_in(cluster, far))
    assert reader.raw(first + begin * begins_between + encode("GET", key)) == b""
    if changes:
        writer.run("SET", key, "new")
        assert listener.taken() == changed(key.encode())
    cluster.pass_ms(20)
    cluster.release()
    assert reader.raw(b"").endswith(b":1\r\n" + resp.OK * begins_between + b"$3\r\nold\r\n")
    cluster.pass_ms(20)
    assert listener.taken() == changed(key.encode()) * changes


@pytest.mark.parametrize("mode", [(), ("BCAST",)])
@pytest.mark.parametrize("reads_again", [False, True])
def test_a_name_that_has_overtaken_a_reply_is_repeated_once(
    place: Place, reader: Client, writer: Client, mode: tuple[str, ...], reads_again: bool
) -> None:
    """A later read of the key does not replace the old value in the cache, if it asks for another part."""
    listener, node = place.client(), place.host.commands
    listener.run("HELLO", "3")
    writer.run("HSET", "a", "f", "old")
    reader.run("CLIENT", "TRACKING", "ON", "REDIRECT", listener.connection.session.id, *mode)
    reader.send(encode("SET", "slow", "1"))
    slow, node.queue = node.queue, []
    assert reader.run("HGET", "a", "f") == b""
    writer.run("HSET", "a", "f", "new")
    assert listener.taken() == changed(b"a")
    if reads_again:
        reader.run("HGET", "a", "g")
    node.queue = slow
    assert reader.raw(b"").startswith(b"+OK\r\n$3\r\nold\r\n")
    listener.taken()
    node.reads_wait = True
    reader.send(encode("HGET", "a", "h"))
    node.tracking.tick(0)
    assert listener.taken() == changed(b"a")
    assert reader.raw(b"") == b"_\r\n"
    node.tracking.tick(0)
    assert listener.taken() == b"", "a key that is read all the time would be named for ever"


@pytest.mark.parametrize("lingers", [False, True])
def test_a_client_learns_that_the_other_one_has_gone(
    place: Place, reader: Client, writer: Client, *, lingers: bool
) -> None:
    listener = place.client()
    number = listener.run("CLIENT", "ID")[1:-2].decode()
    reader.run("CLIENT", "TRACKING", "ON", "REDIRECT", number)
    reader.run("GET", "a")
    if lingers:
        listener.raw(b"*1\r\n:1\r\n")
    else:
        listener.lost()
    writer.run("SET", "a", "1")
    assert reader.taken() == b">2\r\n$21\r\ntracking-redir-broken\r\n:%b\r\n" % number.encode()
    assert b"broken_redirect" in reader.run("CLIENT", "TRACKINGINFO")
    assert b" flags=tR " in reader.run("CLIENT", "INFO")


def test_what_clients_can_ask(reader: Client) -> None:
    info = b"%%3\r\n$5\r\nflags\r\n~%b$8\r\nredirect\r\n:%d\r\n$8\r\nprefixes\r\n%b"
    assert reader.run("CLIENT", "TRACKINGINFO") == info % (b"1\r\n$3\r\noff\r\n", -1, b"*0\r\n")
    reader.run("CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", "a", "NOLOOP")
    flags = b"3\r\n$2\r\non\r\n$5\r\nbcast\r\n$6\r\nnoloop\r\n"
    assert reader.run("CLIENT", "TRACKINGINFO") == info % (flags, 0, b"*1\r\n$1\r\na\r\n")
    assert b" flags=tB " in reader.run("CLIENT", "INFO")
    reader.run("RESET")
    assert reader.run("CLIENT", "GETREDIR") == b":-1\r\n"
    reader.run("CLIENT", "TRACKING", "ON", "BCAST")
    assert reader.run("CLIENT", "TRACKINGINFO").endswith(resp.bulk_array([b""]))


@pytest.mark.parametrize(
    ("words", "error"),
    [
        ("TRACKING MAYBE", "syntax"),
        ("TRACKING ON REDIRECT", "syntax"),
        ("TRACKING ON REDIRECT 999", "does not exist"),
        ("TRACKING ON PREFIX a", "requires BCAST"),
        ("TRACKING ON OPTIN OPTOUT", "both"),
        ("TRACKING ON BCAST OPTIN", "not compatible"),
        ("TRACKING ON BCAST PREFIX ab PREFIX a", "overlaps"),
        ("CACHING YES", "OPTIN or OPTOUT mode"),
        ("CACHING PERHAPS", "syntax"),
    ],
)
def test_options_that_make_no_sense(reader: Client, words: str, error: str) -> None:
    reply = reader.run("CLIENT", *words.split())
    assert reply[:1] == b"-"
    assert error in reply.decode()


def test_the_mode_cannot_change_while_it_is_on(reader: Client) -> None:
    reader.run("CLIENT", "TRACKING", "ON", "OPTIN")
    for words in ("TRACKING ON BCAST", "TRACKING ON OPTOUT", "CACHING NO"):
        assert reader.run("CLIENT", *words.split())[:1] == b"-"


def test_a_node_forgets_clients_that_are_gone(place: Place, reader: Client, writer: Client) -> None:
    reader.run("CLIENT", "TRACKING", "ON")
    reader.run("GET", "a")
    reader.lost()
    assert not place.host.commands.tracking.caches
    assert not place.host.commands.tracking.readers
    assert writer.run("SET", "a", "1") == b"+OK\r\n"


def test_a_client_may_hear_of_a_change_while_it_reads_a_large_reply(
    reader: Client, writer: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("quoit.gateways.resp.modes._SUBSCRIBER_BYTES_MAX", 200_000)
    writer.run("SET", "large", b"x" * 300_000)
    reader.run("CLIENT", "TRACKING", "ON")
    reader.run("GET", "a")
    reader.transport.jammed = True
    reader.send(encode("GET", "large"))
    writer.run("SET", "a", "1")
    reader.transport.unjam()
    assert not reader.transport.aborted and reader.taken().endswith(changed(b"a"))


def test_a_key_is_not_forgotten_just_before_the_reply_that_contains_it(
    reader: Client, writer: Client, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The client would keep the value, and never hear of a change."""
    monkeypatch.setattr("quoit.node.services.tracking._KEYS_MAX", 2)
    reader.run("CLIENT", "TRACKING", "ON")
    reader.run("MGET", "a", "b")
    assert reader.run("MGET", "a", "c").endswith(b"*2\r\n_\r\n_\r\n")
    writer.run("SET", "a", "1")
    assert reader.taken() == changed(b"a")


def send(client: Client, *lines: str) -> None:
    """Let the client run these commands, and drop their replies."""
    client.raw(b"".join(encode(*line.split()) for line in lines))


@pytest.mark.parametrize(
    "lines",
    [
        "MULTI; CLIENT TRACKING ON; GET a; EXEC",
        "CLIENT TRACKING ON OPTIN; MULTI; CLIENT CACHING YES; GET a; EXEC",
        "CLIENT TRACKING ON OPTOUT; MULTI; CLIENT CACHING NO; GET b; EXEC; GET a",
        "CLIENT TRACKING ON OPTOUT; CLIENT CACHING NO; GET; GET a",
        "CLIENT TRACKING ON BCAST PREFIX b; CLIENT TRACKING ON BCAST",
        "CLIENT TRACKING ON BCAST; CLIENT TRACKING ON BCAST PREFIX b",
    ],
)
def test_unusual_orders_of_commands_leave_no_old_value_in_a_cache(
    place: Place, reader: Client, writer: Client, lines: str
) -> None:
    send(reader, *lines.split("; "))
    writer.run("SET", "a", "1")
    place.host.member.tracking.tick(0)
    assert changed(b"a") in reader.taken()


def test_a_new_prefix_is_compared_once_with_each_known_one(reader: Client) -> None:
    """A node that compared all pairs again would need seconds for each of some thousand prefixes."""

    class Prefix(bytes):
        comparisons = 0

        def startswith(self, *args: Any) -> bool:
            Prefix.comparisons += 1
            return super().startswith(*args)

    reader.run("CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", "a")
    caching = reader.connection.caching
    assert caching is not None
    caching.change(Options(prefixes=tuple(Prefix(b"%d:" % number) for number in range(50))))
    assert reader.run("CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", "b") == b"+OK\r\n"
    assert Prefix.comparisons <= 50


def _clients_of_a_node() -> tuple[Client, Client]:
    """A reader and a writer on a real node, where commands can block."""
    host = Host()
    reader = host.client()
    reader.run("HELLO", "3")
    return reader, host.client()


def test_a_client_that_waits_for_a_stream_hears_of_changes_and_gets_messages() -> None:
    reader, writer = _clients_of_a_node()
    reader.run("CLIENT", "TRACKING", "ON")
    reader.run("SUBSCRIBE", "news")
    reader.run("GET", "a")
    assert reader.run("XREAD", "BLOCK", "0", "STREAMS", "s", "$") == b""
    writer.run("SET", "a", "1")
    assert reader.taken() == changed(b"a")
    writer.run("PUBLISH", "news", "text")
    assert reader.taken().endswith(b"text\r\n")


@pytest.mark.parametrize("mode", [(), ("BCAST",)])
@pytest.mark.parametrize("flushes", [False, True])
def test_a_stream_that_was_named_during_the_wait_is_named_again_after_the_reply(
    mode: tuple[str, ...], flushes: bool
) -> None:
    reader, writer = _clients_of_a_node()
    reader.run("CLIENT", "TRACKING", "ON", *mode)
    reader.run("XREAD", "BLOCK", "0", "STREAMS", "s", "t", "0", "0")
    if flushes:
        writer.run("SET", "a", "1")
        writer.run("FLUSHDB")
    writer.run("XADD", "s", "1-1", "field", "value")
    again = changed(b"s", b"t") if flushes else changed(b"s")
    assert reader.taken().endswith(b"value\r\n" + again)


@pytest.mark.parametrize(
    "stream",
    [b"s", beyond("no write names a stream of changes, which is not a key", b"__keyspace@0__:s")],
)
def test_a_client_hears_that_a_stream_which_it_has_read_has_grown(stream: bytes) -> None:
    reader, writer = _clients_of_a_node()
    writer.run("XADD", "s", "1-1", "field", "value")
    reader.run("CLIENT", "TRACKING", "ON")
    first = reader.run("XREAD", "STREAMS", stream, "0")
    writer.run("XADD", "s", "2-1", "field", "value")
    news = reader.taken()
    if reader.run("XREAD", "STREAMS", stream, "0") == first:
        pytest.fail("the stream has not grown")
    assert changed(stream) in first + news


def test_a_changed_key_is_not_compared_with_the_prefixes_of_each_client(place: Place) -> None:
    class Key(bytes):
        comparisons = 0

        def startswith(self, *args: Any) -> bool:
            self.comparisons += 1
            return super().startswith(*args)

    prefixes = ["all:"] * 20 + [f"user:{number}:" for number in range(20)]
    clients = [place.client() for _ in prefixes]
    for client, prefix in zip(clients, prefixes, strict=True):
        client.run("HELLO", "3")
        client.run("CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", prefix)
    clients[0].run("CLIENT", "TRACKING", "OFF")
    clients[1].run("CLIENT", "TRACKING", "ON", "BCAST", "PREFIX", "user:0:")
    shared, own = Key(b"all:a"), Key(b"user:0:a")
    place.host.member.tracking._forget([shared, own])
    expected = [b"", changed(shared, own), *[changed(shared)] * 18, changed(own), *[b""] * 19]
    assert [client.taken() for client in clients] == expected
    assert shared.comparisons == own.comparisons == 1


def test_the_names_for_clients_with_the_same_prefixes_are_encoded_once(
    place: Place, monkeypatch: pytest.MonkeyPatch
) -> None:
    clients = [place.client() for _ in range(5)]
    for client in clients:
        client.run("HELLO", "3")
        client.run("CLIENT", "TRACKING", "ON", "BCAST")
    encoded, bulk_array = [], resp.bulk_array
    monkeypatch.setattr(resp, "bulk_array", lambda keys: encoded.append(keys) or bulk_array(keys))
    place.client().run("SET", "a", "1")
    assert [client.taken() for client in clients] == [changed(b"a")] * 5
    assert len(encoded) == 1


def announce(place: Place) -> None:
    """A peer names the key `a`, and a message follows before the node's next turn."""
    member = place.host.member
    member.tracking.links.own, member.tracking.links.send = 1, lambda *letter: None
    member.tracking._pass_on([b"a"])
    member.channels.publish(b"cnews", b"look")


def test_a_client_with_prefixes_hears_of_a_peers_change_before_the_message_that_announces_it(
    place: Place, reader: Client
) -> None:
    reader.run("CLIENT", "TRACKING", "ON", "BCAST")
    reader.run("SUBSCRIBE", "news")
    announce(place)
    assert reader.taken().startswith(changed(b"a") + b">3\r\n$7\r\nmessage")


@pytest.mark.parametrize("proto", [2, 3])
def test_redirected_names_come_before_the_message_that_announces_the_change(
    place: Place, reader: Client, proto: int
) -> None:
    target = place.client()
    target.run("HELLO", proto)
    target.run("SUBSCRIBE", "__redis__:invalidate", "news")
    reader.run("CLIENT", "TRACKING", "ON", "BCAST", "REDIRECT", target.connection.session.id)
    announce(place)
    assert b"*1\r\n$1\r\na\r\n" in target.taken().partition(b"news")[0]


def test_a_message_for_another_client_does_not_hurry_the_names(
    place: Place, reader: Client
) -> None:
    """Each message would cost a write to all clients with prefixes."""
    reader.run("CLIENT", "TRACKING", "ON", "BCAST")
    place.client().run("SUBSCRIBE", "news")
    announce(place)
    assert reader.taken() == b""


def test_a_key_stays_tracked_if_it_is_named_before_the_reply_to_a_script(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """A store in memory applies a script's changes at once, such as the deletion of an expired key."""
    host = Host()
    client, other = host.client(), host.client()
    client.run("HELLO", 3)
    client.run("CLIENT", "TRACKING", "ON")
    other.run("SET", "a", 1, "PX", 1)
    host.cluster.clock.us += 5000
    monkeypatch.setattr(host.commands, "_volatile", True)
    named = b">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\na\r\n"
    assert client.run("EVAL", "return redis.call('GET', KEYS[1])", 1, "a") == named + b"_\r\n"
    other.run("SET", "a", 2)
    assert client.taken() == named
