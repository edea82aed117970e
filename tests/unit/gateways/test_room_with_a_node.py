"""The memory of all clients, where it matters what a real node does with their commands."""

import sys
import tracemalloc
from collections.abc import Iterator

import pytest

from tests.unit.gateways.harness import Client, encode
from tests.unit.gateways.test_gone_while_blocked import Host
from tests.unit.node.harness import Cluster

KB = 1024


def _host(limit: int) -> Host:
    host = Host()
    host.gateway.room.limit = limit
    # The short wait for the sockets belongs to the timer before it.
    host.gateway.room.later = lambda seconds, call: (
        call() if 0 < seconds < 0.1 else host.timers.append(call)
    )
    return host


@pytest.fixture
def traced() -> Iterator[None]:
    tracemalloc.start()
    yield
    tracemalloc.stop()


def _allocated() -> int:
    return tracemalloc.get_traced_memory()[0]


def _long_keys() -> list[bytes]:
    """Keys of 2,000 KB together."""
    return [b"%02d" % number * 25 * KB for number in range(40)]


@pytest.mark.parametrize("reason", ["blocks", "does not read"])
def test_nobody_waits_for_ever_behind_a_client_whose_commands_cannot_go_on(reason: str) -> None:
    host = _host(4096 * KB)
    stalled, other = host.client(), host.client()
    other.run("SET", "big", b"x" * 200 * KB)
    request = encode("SET", "a", b"x" * 1600 * KB)
    other.send(request[:-2])
    if reason == "blocks":
        stalled.run("BLPOP", "jobs", 0)
        stalled.send(request[:-1])
    else:
        stalled.transport.jammed = True
        # The INCR has to wait for the WATCH, and then until the client reads.
        commands = encode("GET", "big") + encode("WATCH", "n") + encode("INCR", "n")
        stalled.send(commands + request[:-1])
        host.gateway.settings.unread_bytes_max = 100 * KB
        stalled.connection.pause_writing()
        host.turn()
    other.send(request[-2:-1])
    assert stalled.connection.is_waiting and not other.transport.reading
    for _ in range(3):
        host.wait()
    assert other.transport.reading and other.raw(request[-1:]) == b"+OK\r\n"


def test_the_lengths_of_watched_keys_count() -> None:
    host = _host(4096 * KB)
    client = host.client()
    for number in (1, 2, 2):
        client.run("WATCH", b"%d" % number * 50 * KB)
    assert 100 * KB < host.gateway.room.total < 110 * KB
    client.run("UNWATCH")
    client.run("WATCH", "short")
    assert host.gateway.room.total == 0


@pytest.mark.parametrize("before", [b"", encode("SET", "a", 1)], ids=["alone", "in a pipeline"])
@pytest.mark.parametrize(
    "keys", [[b"k" * 200 * KB], [b"%d" % number for number in range(200)]], ids=["long", "many"]
)
def test_the_keys_of_a_blocking_command_count_until_it_ends(
    before: bytes, keys: list[bytes]
) -> None:
    host = _host(4096 * KB)
    client, other = host.client(), host.client()
    client.raw(before + encode("BLPOP", "jobs", *keys, 0))
    assert 190 * KB < host.gateway.room.total < 220 * KB
    other.run("RPUSH", "jobs", "job")
    assert client.taken().endswith(b"job\r\n") and host.gateway.room.total == 0


def test_clients_whose_blocking_commands_hold_too_much_are_disconnected() -> None:
    host = _host(1024 * KB)
    worker, clients = host.client(), [host.client() for _ in range(8)]
    worker.run("BLPOP", *(f"queue{number}" for number in range(40)), 0)
    assert host.gateway.room.total == 0
    for number, client in enumerate(clients):
        client.run("BLPOP", b"%d" % number * 300 * KB, 0)
        for one in clients:
            if one.transport.aborted and one.transport.protocol is not None:
                one.lost()
    assert len(host.member.waiting.of) == 4 and not worker.transport.aborted


@pytest.mark.parametrize("is_active", [True, False])
@pytest.mark.parametrize("kind", ["worker", "subscriber"])
def test_a_client_that_always_holds_the_same_is_idle_only_if_it_gets_nothing(
    kind: str, is_active: bool
) -> None:
    host = _host(4096 * KB)
    client, other, first, second = (host.client() for _ in range(4))
    names = [f"name{number}" for number in range(100)]
    client.run(*(("BLPOP", *names, 0) if kind == "worker" else ("SUBSCRIBE", *names)))
    request = encode("SET", "a", b"x" * 3000 * KB)
    first.send(request[: 2000 * KB])
    second.send(request[: 1200 * KB])
    first.send(request[2000 * KB : 2001 * KB])
    assert second.transport.reading and not first.transport.reading

    if is_active:
        other.run("RPUSH" if kind == "worker" else "PUBLISH", "name0", "news")
        assert client.taken().endswith(b"news\r\n")
        if kind == "worker":
            client.run("BLPOP", *names, 0)
    second.send(request[1200 * KB : 1600 * KB])
    host.wait()
    assert client.transport.aborted != is_active


@pytest.mark.parametrize("streams", [50, 70])
def test_the_ids_of_streams_do_not_count_as_keys(streams: int) -> None:
    host = _host(4096 * KB)
    names = [f"stream{number}" for number in range(streams)]
    host.client().run("XREAD", "BLOCK", 0, "STREAMS", *names, *"$" * streams)
    assert host.member.waiting.of and bool(host.gateway.room.total) == (streams > 60)


def test_messages_that_wait_for_earlier_commands_of_their_publisher_stay_in_its_socket() -> None:
    host = _host(8192 * KB)
    client, listener, other = (host.client() for _ in range(3))
    listener.run("SUBSCRIBE", "news")
    client.run("BLPOP", "jobs", 0)
    requests = [encode("PUBLISH", "news", b"%d" % number * 600 * KB) for number in range(8)]
    while requests and client.transport.reading:
        client.raw(requests.pop(0))
    assert len(requests) == 5 and 1800 * KB < host.gateway.room.total < 1810 * KB

    other.run("RPUSH", "jobs", "job")
    for request in requests:
        assert client.transport.reading
        client.send(request)
    assert client.taken().endswith(b"job\r\n" + b":1\r\n" * 8) and host.gateway.room.total == 0
    assert bytes(text[0] for text in listener.taken().split() if len(text) > KB) == b"01234567"


@pytest.mark.parametrize("queued", [b"", encode("SET", "a", 1)], ids=["alone", "with a write"])
def test_the_messages_of_a_transaction_count_until_they_are_published(queued: bytes) -> None:
    host = _host(4096 * KB)
    client, other = host.client(), host.client()
    client.raw(encode("BLPOP", "jobs", 0) + encode("MULTI") + queued)
    client.run("PUBLISH", "news", b"x" * 200 * KB)
    client.run("EXEC")
    assert 200 * KB < host.gateway.room.total < 210 * KB
    other.run("RPUSH", "jobs", "job")
    assert client.taken().endswith(b":0\r\n") and host.gateway.room.total == 0


def _blocked_subscriber(host: Host, *after: str) -> Client:
    client = host.client()
    for command in (("HELLO", "3"), ("SUBSCRIBE", "news"), ("BLPOP", "jobs", "0"), after):
        client.run(*command)
    return client


@pytest.mark.parametrize("after", [("GET", "a"), ("PING",)], ids=["unanswered", "answered"])
def test_messages_that_wait_for_a_reply_count_until_they_are_sent(after: tuple[str, ...]) -> None:
    host = _host(4096 * KB)
    client, other = _blocked_subscriber(host, *after), host.client()
    other.send(encode("PUBLISH", "news", b"x" * 200 * KB))
    assert 200 * KB < host.gateway.room.total < 210 * KB
    other.run("RPUSH", "jobs", "job")
    assert client.taken().endswith(b"xxx\r\n") and host.gateway.room.total == 0


def test_the_limit_of_a_subscriber_covers_the_messages_behind_all_of_its_commands(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("quoit.gateways.resp.modes._SUBSCRIBER_BYTES_MAX", 500 * KB)
    host = _host(0)
    client, other = _blocked_subscriber(host, "GET", "a"), host.client()
    for _ in range(3):
        assert not client.transport.aborted
        client.run("GET", "a")
        other.run("PUBLISH", "news", b"x" * 200 * KB)
    assert client.transport.aborted


def test_short_arguments_of_a_command_that_waits_in_its_connection_count() -> None:
    host = _host(4096 * KB)
    client = host.client()
    client.run("CLIENT", "PAUSE", 1000)
    client.run("SADD", "set", *["ab"] * 10_000)
    assert 400 * KB < host.gateway.room.total < 600 * KB


def test_short_arguments_count_in_a_transaction_and_in_the_node() -> None:
    host = _host(4096 * KB)
    client, blocked = host.client(), host.client()
    client.run("MULTI")
    client.run("SADD", "set", *["ab"] * 10_000)
    assert 400 * KB < host.gateway.room.total < 600 * KB
    blocked.run("BLPOP", "jobs", 0)
    blocked.run("SADD", "set", *[""] * 10_000)
    assert host.commands.pending_bytes > 70 * KB


@pytest.mark.parametrize("refused", ["MULTI|GET k|NONSENSE|EXEC", "XREAD BLOCK soon STREAMS k 0"])
def test_a_client_with_a_cache_keeps_no_keys_of_refused_reads_behind_a_blocking_command(
    refused: str,
) -> None:
    """No limit would count these keys, because their commands never wait in the node."""
    client = _host(4096 * KB).client()
    client.run("CLIENT", "TRACKING", "ON")
    client.run("BLPOP", "jobs", 0)
    client.raw(b"".join(encode(*line.split()) for line in refused.split("|")))
    caching = client.connection.caching
    assert client.connection.is_waiting and caching is not None
    assert not caching._unsent and not caching._unnamed


@pytest.mark.usefixtures("traced")
@pytest.mark.parametrize("read", ["MGET", "XREAD"])
def test_a_closed_cache_keeps_no_keys_of_its_unanswered_reads(read: str) -> None:
    """The node remembers the cache until the first key that it has read changes."""
    host = _host(0)
    other, client = host.client(), host.client()
    for one in (other, client):
        one.run("CLIENT", "TRACKING", "ON")
    other.run("MGET", *_long_keys())
    client.run("GET", "constant")
    before = _allocated()
    if read == "MGET":
        client.send(encode("SET", "a", 1) + encode("MGET", *_long_keys()))
    else:
        client.run("XREAD", "BLOCK", 0, "STREAMS", *_long_keys(), *"$" * 40)
    client.lost()
    host.cluster.pass_s(21)
    assert _allocated() - before < 1000 * KB


def test_a_cache_keeps_no_room_for_the_keys_of_a_read_whose_reply_is_sent() -> None:
    client = _host(0).client()
    client.run("CLIENT", "TRACKING", "ON")
    client.raw(encode("SET", "a", 1) + encode("MGET", *range(2000)))
    caching = client.connection.caching
    assert not client.connection.is_waiting and caching is not None
    assert sys.getsizeof(caching._unnamed) < KB


def test_a_cache_keeps_no_room_for_these_keys_while_a_later_read_blocks() -> None:
    client = _host(0).client()
    client.run("CLIENT", "TRACKING", "ON")
    blocking = encode("XREAD", "BLOCK", 0, "STREAMS", "events", "$")
    client.raw(encode("SET", "a", 1) + encode("MGET", *range(2000)) + blocking)
    caching = client.connection.caching
    assert caching is not None and list(caching._unnamed) == [b"events"]
    assert sys.getsizeof(caching._unnamed) < KB


def test_a_subscriber_keeps_no_room_for_the_channels_that_it_has_left() -> None:
    client = _host(0).client()
    client.run("SUBSCRIBE", *range(2000))
    client.run("UNSUBSCRIBE", *range(2, 2000))
    subscriptions = client.connection.subscriptions
    assert subscriptions is not None and [name[1:] for name in subscriptions.names] == [b"0", b"1"]
    assert sys.getsizeof(subscriptions.names) < KB


def test_the_keys_that_a_cache_has_read_count_while_their_replies_wait_for_an_earlier_one() -> None:
    host = Host(Cluster(size=1, shards=2))
    host.gateway.settings.held_bytes_max = 1000 * KB
    key, shard = b"{a}" + b"k" * 50 * KB, host.commands.router.shard
    assert shard(0, key) != shard(0, b"b")
    client = host.client()
    client.run("CLIENT", "TRACKING", "ON")
    host.cluster.held.add(1)
    client.run("SET", "b", 1)
    for _ in range(20):
        assert client.transport.reading and not client.run("GET", key)
    assert 1000 * KB < host.gateway.room.total < 1010 * KB and not client.transport.reading

    host.cluster.held.clear()
    host.turn()
    assert client.taken() == b"+OK\r\n" + b"$-1\r\n" * 20
    assert host.gateway.room.total == 0 and client.transport.reading


@pytest.mark.usefixtures("traced")
@pytest.mark.parametrize("is_served", [True, False])
def test_a_blocking_command_that_has_ended_early_keeps_no_keys_until_its_time_out(
    is_served: bool,
) -> None:
    host = _host(0)
    client, other = host.client(), host.client()
    before = _allocated()
    client.run("BLPOP", "jobs", *_long_keys(), 3600)
    if is_served:
        other.run("RPUSH", "jobs", "job")
    else:
        client.lost()
    host.cluster.pass_s(21)  # The leader forgets for which keys the node has asked.
    assert _allocated() - before < 1000 * KB


@pytest.mark.usefixtures("traced")
@pytest.mark.parametrize("later", ["MULTI|GET a|EXEC", "WATCH a|UNWATCH", "WATCH a|MULTI|DISCARD"])
def test_watched_keys_count_for_as_long_as_commands_behind_a_blocking_one_keep_them(
    later: str,
) -> None:
    host = _host(4096 * KB)
    client, other = host.client(), host.client()
    before = _allocated()
    client.run("WATCH", *_long_keys())
    client.run("BLPOP", "jobs", 0)
    client.raw(b"".join(encode(*line.split()) for line in later.split("|")))
    assert _allocated() - before < host.gateway.room.total + 1000 * KB
    other.run("RPUSH", "jobs", "job")
    assert client.taken().endswith(b"*1\r\n$-1\r\n" if "EXEC" in later else b"+OK\r\n")
    assert host.gateway.room.total == 0
