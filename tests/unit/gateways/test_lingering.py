"""Connections that have sent their last reply, and whose clients do not close them."""

import socket
from collections.abc import Callable
from contextlib import suppress

import pytest

from tests.unit.gateways.harness import Client, Place, encode

WRONG = b"*1\r\n:1\r\n"


class Ended:
    """A client whose transport is `closed` only after `close`, and the timers of its gateway."""

    def __init__(self) -> None:
        self.timers: list[Callable[[], None]] = []
        place = Place()
        place.gateway.events.later = lambda _, call: self.timers.append(call) or call
        self.client: Client = place.client()
        self.transport = self.client.transport
        self.transport.write_eof = lambda: None  # type: ignore[method-assign]

    def wait(self) -> None:
        timers, self.timers = self.timers, []
        for call in timers:
            call()


@pytest.mark.parametrize("more", [b"", encode("INCR", "n") * 100], ids=["idle", "writes"])
def test_a_client_cannot_keep_its_connection_after_a_protocol_error(more: bytes) -> None:
    """It would count toward maxclients, and one that never reads would not learn that its writes vanish."""
    ended = Ended()
    ended.client.send(WRONG)
    ended.client.send(more)
    assert not ended.transport.closed
    ended.wait()
    assert ended.transport.closed and not ended.transport.aborted and not ended.timers


def test_a_connection_stays_while_its_client_sends_the_rest_of_a_large_command() -> None:
    ended = Ended()
    ended.client.send(b"*2\r\n$4\r\nECHO\r\n$100000000\r\n")
    for _ in range(5):
        ended.client.send(b"x" * 300_000)
        ended.wait()
        assert not ended.transport.closed
    ended.wait()
    assert ended.transport.closed


def test_a_connection_stays_after_quit_until_its_replies_have_had_time_to_arrive() -> None:
    ended = Ended()
    ended.client.run("SET", "big", b"x" * 100_000)
    ended.transport.jammed = True
    ended.client.send(encode("GET", "big") + encode("QUIT"))
    ended.wait()
    ended.transport.unjam()
    ended.wait()
    assert not ended.transport.closed, "the kernel may still have some"
    ended.wait()
    assert ended.transport.closed and not ended.transport.aborted


def test_no_timer_outlives_a_connection_for_long() -> None:
    ended = Ended()
    ended.transport.jammed = True
    ended.client.send(WRONG)
    ended.client.lost()
    ended.wait()
    assert not ended.timers and not ended.transport.closed


def test_a_subscriber_no_longer_counts_as_a_receiver_after_its_protocol_error() -> None:
    place = Place()
    subscriber = place.client()
    subscriber.run("SUBSCRIBE", "news")
    subscriber.raw(WRONG)
    assert place.client().run("PUBLISH", "news", "a") == b":0\r\n"


@pytest.mark.parametrize("is_full", [False, True])
def test_quit_waits_for_the_client_if_the_kernel_has_unsent_replies(*, is_full: bool) -> None:
    """The kernel takes megabytes, and drops them if input reaches a closed socket."""
    with socket.create_server(("127.0.0.1", 0)) as port, socket.socket() as far:
        far.connect(port.getsockname())
        with port.accept()[0] as near:
            with suppress(BlockingIOError):
                while is_full:
                    near.send(bytes(65_536), socket.MSG_DONTWAIT)
            client = Place().client()
            client.transport.socket = near
            client.run("QUIT")
            assert client.transport.closed and client.transport.eof_written == is_full


@pytest.mark.parametrize("reads", [False, True])
def test_a_connection_stays_while_its_client_takes_replies_from_the_kernel(*, reads: bool) -> None:
    """A client that does not read has to learn that its commands are ignored."""
    with socket.create_server(("127.0.0.1", 0)) as port, socket.socket() as far:
        far.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 4096)
        far.connect(port.getsockname())
        with port.accept()[0] as near:
            near.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 100_000)
            with suppress(BlockingIOError):
                while True:
                    near.send(bytes(65_536), socket.MSG_DONTWAIT)
            ended = Ended()
            ended.transport.socket = near
            ended.client.run("QUIT")
            left = 32_768 if reads else 0
            while left:
                left -= len(far.recv(left))
            ended.wait()
            assert not (reads and ended.transport.closed)
            for _ in range(5):  # The kernel may send a little more after the last read.
                ended.wait()
            assert ended.transport.closed and not ended.transport.aborted


def test_a_stopping_node_waits_until_the_kernel_has_sent_its_replies() -> None:
    """Once the process has ended, the client's next command would make the kernel drop them."""
    with socket.create_server(("127.0.0.1", 0)) as port, socket.socket() as far:
        far.connect(port.getsockname())
        with port.accept()[0] as near:
            left = 0
            with suppress(BlockingIOError):
                while True:
                    left += near.send(bytes(65_536), socket.MSG_DONTWAIT)
            ended = Ended()
            ended.transport.socket = near
            gateway = ended.client.connection.gateway
            gateway.leave()
            assert not gateway.is_quiet()
            while left:
                left -= len(far.recv(left))
            assert gateway.is_quiet()
