"""A client that asks for much and does not read harms nobody: neither the nodes' memory, nor the connections
between them, nor the other clients."""

import re
import socket
from pathlib import Path
from typing import Any

import pytest

from tests.real.nodes import PATIENCE_S, Cluster, client_at, log_of, port_of, sure

pytestmark = [pytest.mark.real, pytest.mark.slow]

SIZE = 1_000_000
COUNT = 400
GROWTH_MB = 150
"""Far more than the nodes need, and far less than the client asks for."""


def _memory_mb(node: dict[str, Any], field: str) -> int:
    status = Path(f"/proc/{node['pid']}/status").read_text()
    found = re.search(rf"{field}:\s+(\d+) kB", status)
    assert found is not None
    return int(found[1]) // 1024


def _read(client: socket.socket, expected: bytes) -> None:
    at = 0
    while at < len(expected):
        data = client.recv(min(1 << 20, len(expected) - at))
        assert data, "the node closed the connection"
        assert data == expected[at : at + len(data)]
        at += len(data)


@pytest.mark.parametrize("leads", [False, pytest.param(True, marks=pytest.mark.long)])
def test_a_client_that_does_not_read_harms_nobody(cluster: Cluster, leads: bool) -> None:
    leader = cluster.leading()
    entry = next(node for node in cluster.nodes if (node["id"] == leader["id"]) is leads)
    other = client_at(port_of(entry))
    value = b"v" * SIZE
    sure(lambda: other.set("large", value))
    before = [_memory_mb(node, "VmRSS") for node in cluster.nodes]
    client = socket.create_connection(("127.0.0.1", port_of(entry)), PATIENCE_S)
    # The write makes the reads behind it join its batch.
    client.sendall(b"SET a 1\r\n" + b"GET large\r\n" * COUNT + b"INCR a\r\n")
    for number in range(100):
        assert other.set("small", number)
    _read(client, b"+OK\r\n")
    for _ in range(COUNT):
        _read(client, b"$%d\r\n%b\r\n" % (SIZE, value))
    _read(client, b":2\r\n")
    for node, memory in zip(cluster.nodes, before, strict=True):
        assert _memory_mb(node, "VmHWM") < memory + GROWTH_MB
        assert "its queue is full" not in log_of(node)
