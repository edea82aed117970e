"""A client of the admin port shuts down its sending side, as `nc -N` does (docs/reference/limits.md)."""

import socket
import sys

import pytest

from tests.real.nodes import PATIENCE_S
from tests.real.test_console_data import node

__all__ = ["node"]

pytestmark = [pytest.mark.real, pytest.mark.long]

CLOSES_EARLY = pytest.mark.xfail(
    strict=sys.version_info < (3, 12),
    raises=AssertionError,
    reason="the node may close the connection without a response",
)
REQUEST = b"GET /livez HTTP/1.1\r\nHost: localhost\r\n"


@pytest.mark.skipif(not hasattr(socket, "TCP_CORK"), reason="the end must arrive with the requests")
@pytest.mark.parametrize("shuts_down", [False, pytest.param(True, marks=CLOSES_EARLY)])
def test_all_requests_of_a_connection_are_answered(node, shuts_down):
    host, port = node["admin"].split(":")
    with socket.create_connection((host, int(port)), PATIENCE_S) as connection:
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_CORK, 1)
        connection.sendall((REQUEST + b"\r\n") * 19 + REQUEST + b"Connection: close\r\n\r\n")
        if shuts_down:
            connection.shutdown(socket.SHUT_WR)
        with connection.makefile("rb") as responses:
            assert responses.read().count(b"HTTP/1.1 200") == 20
