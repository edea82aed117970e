"""The network between real nodes that the demo and the pytest plugin can cut."""

import gc
import socket
import warnings

import msgspec
import pytest

from quoit.cli.cables import Cables
from quoit.wire.handshake import Hello
from tests.real.nodes import readable

PATIENCE_S = 60


def test_a_node_that_was_added_later_reaches_the_others() -> None:
    body = msgspec.msgpack.encode(Hello(1, "c", 4, 1, b"", "raft", "", (0, 0, 0), 1))
    frame = len(body).to_bytes(4, "little") + body
    with socket.create_server(("127.0.0.1", 0)) as node:
        cables = Cables({1: node.getsockname()[1]})
        try:
            with socket.create_connection(("127.0.0.1", cables.ports[1])) as added:
                added.sendall(frame)
                # If the cables drop the connection, only `added` becomes readable.
                assert readable(node, added) == [node]
        finally:
            cables.close()


@pytest.mark.slow
def test_closed_cables_leave_no_socket_open() -> None:
    gc.collect()
    with warnings.catch_warnings(record=True) as caught:
        warnings.simplefilter("always")
        Cables({1: 1}).close()
        gc.collect()
    assert [str(one.message) for one in caught] == []
