"""The system of a frozen node still accepts connections, so a command must not choose its node by that."""

import socket
from concurrent.futures import ThreadPoolExecutor

import pytest

from quoit.cli import clients


@pytest.fixture
def frozen(monkeypatch):
    """The address of a socket that nobody reads. Only there does a command give up soon."""
    monkeypatch.setattr(clients, "_needs_tls", lambda host, port: False)
    monkeypatch.setattr(clients, "look_here", lambda admin: False)
    with socket.create_server(("127.0.0.1", 0)) as node:
        connect = socket.create_connection

        def connect_patiently(address, _):
            connection = connect(address, 60)
            if address == node.getsockname():
                connection.settimeout(0.01)
            return connection

        monkeypatch.setattr(socket, "create_connection", connect_patiently)
        yield f"127.0.0.1:{node.getsockname()[1]}"


def chosen(*addresses, scheme="redis"):
    options = clients.connect_url(
        f"{scheme}://{','.join(addresses)}"
    ).connection_pool.connection_kwargs
    return f"{options['host']}:{options['port']}"


def serve(node, reply):
    """Answer the first request. Connections without one are closed."""
    while True:
        with node.accept()[0] as connection:
            if connection.recv(100):
                connection.sendall(reply)
                return


@pytest.mark.parametrize(
    ("scheme", "reply"), [("redis", b"-NOAUTH Authentication required.\r\n"), ("rediss", b"")]
)
def test_a_command_goes_on_to_a_node_that_answers(frozen, scheme, reply):
    """A proxy that speaks only TLS may close the connection without a word."""
    with socket.create_server(("127.0.0.1", 0)) as node, ThreadPoolExecutor() as threads:
        node.settimeout(20)
        threads.submit(serve, node, reply)
        running = f"127.0.0.1:{node.getsockname()[1]}"
        assert chosen(frozen, running, scheme=scheme) == running


def test_a_silent_node_is_better_than_one_that_has_ended(frozen):
    """It may only be busy."""
    with socket.socket() as ended:
        ended.bind(("127.0.0.1", 0))
        assert chosen(f"127.0.0.1:{ended.getsockname()[1]}", frozen) == frozen


def test_a_node_that_answers_is_better_than_a_host_that_hangs_up(frozen):
    """A tunnel or a proxy accepts connections although the node behind it has ended."""
    with (
        socket.create_server(("127.0.0.1", 0)) as tunnel,
        socket.create_server(("127.0.0.1", 0)) as node,
        ThreadPoolExecutor() as threads,
    ):
        for server, reply in ((tunnel, b""), (node, b"+PONG\r\n")):
            server.settimeout(20)
            threads.submit(serve, server, reply)
        running = f"127.0.0.1:{node.getsockname()[1]}"
        assert chosen(f"127.0.0.1:{tunnel.getsockname()[1]}", running) == running
