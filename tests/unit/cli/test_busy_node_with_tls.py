"""A command asks a node whether it needs TLS. The silence of a busy node must not count as a no."""

import socket
from contextlib import closing

import pytest
import redis

from quoit.cli import clients
from quoit.cli.credentials import Credentials
from quoit.runtime.tls import NEEDS_TLS
from tests.client.fake import HANG_UP, FakeNode


class BusyNode:
    """A connection to a node that needs TLS, and says so after `busy_s`."""

    def __init__(self, busy_s, timeout_s):
        self.busy_s = busy_s
        self.timeout_s = timeout_s

    def __enter__(self):
        return self

    def __exit__(self, *_):
        pass

    def settimeout(self, seconds):
        self.timeout_s = seconds

    def sendall(self, data):
        pass

    def recv(self, size):
        if self.timeout_s < self.busy_s:
            raise TimeoutError
        return NEEDS_TLS[:size]


@pytest.mark.parametrize("connect", [clients.connect_url, clients.connect_carefully])
@pytest.mark.parametrize("busy_s", [0, 3, 7])
def test_a_busy_node_that_needs_tls_gets_no_plain_password(connect, busy_s, monkeypatch):
    monkeypatch.setattr(socket, "create_connection", lambda _, wait_s: BusyNode(busy_s, wait_s))
    monkeypatch.setattr(clients, "look_here", lambda admin: True)
    monkeypatch.setattr(clients, "known", Credentials(ca="an authority"))
    client = connect("redis://:secret@127.0.0.1:7379")
    assert issubclass(client.connection_pool.connection_class, redis.SSLConnection)


class HangingUp(BusyNode):
    """A connection that is closed without an answer."""

    def __init__(self):
        super().__init__(0, 0)

    def recv(self, size):
        return b""


@pytest.mark.parametrize("hosts", ["127.0.0.1:1,127.0.0.1:2", "127.0.0.1:2,127.0.0.1:1"])
@pytest.mark.parametrize("connect", [clients.connect_url, clients.connect_carefully])
def test_a_tunnel_to_an_ended_node_does_not_answer_for_a_busy_one(connect, hosts, monkeypatch):
    def dial(address, wait_s):
        return HangingUp() if address[1] == 1 else BusyNode(3, wait_s)

    monkeypatch.setattr(socket, "create_connection", dial)
    monkeypatch.setattr(clients, "look_here", lambda admin: True)
    monkeypatch.setattr(clients, "known", Credentials(ca="an authority"))
    client = connect(f"redis://:secret@{hosts}")
    assert issubclass(client.connection_pool.connection_class, redis.SSLConnection)


@pytest.mark.parametrize("connect", [clients.connect_url, clients.connect_carefully])
@pytest.mark.parametrize("answer", [None, b""], ids=["silent", "hung up"])
@pytest.mark.parametrize("reply", [NEEDS_TLS, HANG_UP], ids=["needs TLS", "hangs up"])
def test_a_node_that_has_not_answered_is_asked_again_before_it_gets_the_password(
    connect, answer, reply, monkeypatch
):
    monkeypatch.setattr(clients, "_pinged", lambda *_, **__: answer)
    with closing(FakeNode(*[reply] * 100)) as node:
        client = connect(f"redis://:secret@{node.address}?socket_connect_timeout=30&wait=0")
        with pytest.raises(redis.RedisError) as failure:
            client.ping()
        assert not node.greetings
        assert ("needs TLS" in str(failure.value)) == (reply == NEEDS_TLS)


@pytest.mark.parametrize("connect", [clients.connect_url, clients.connect_carefully])
def test_a_node_without_tls_works_although_it_has_not_answered_at_first(connect, monkeypatch):
    monkeypatch.setattr(clients, "_pinged", lambda *_, **__: None)
    with closing(FakeNode()) as node:
        assert connect(f"redis://:secret@{node.address}?socket_connect_timeout=30").set("key", 1)


@pytest.mark.parametrize("connect", [clients.connect_url, clients.connect_carefully])
def test_a_command_without_a_password_does_not_ask_again(connect, monkeypatch):
    """A pause holds PING, but the command may be one that it lets through."""
    monkeypatch.setattr(clients, "_pinged", lambda *_, **__: None)
    with closing(FakeNode()) as node:
        assert connect(f"redis://{node.address}?socket_connect_timeout=30").set("key", 1)
        assert b"PING" not in node.names
