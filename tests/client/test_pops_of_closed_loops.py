"""A client is closed after the event loop in which its pop waits was closed without cancelling that."""

import asyncio
import gc
import socket
import sys
from collections.abc import Iterator
from contextlib import closing
from typing import Any

import pytest

import quoit
from tests.client.fake import SILENCE, FakeNode
from tests.real.nodes import PATIENCE_S

pytestmark = pytest.mark.filterwarnings("ignore::ResourceWarning")


@pytest.fixture
def node(monkeypatch: pytest.MonkeyPatch) -> Iterator[FakeNode]:
    # Older releases of redis-py raise RuntimeError when Python collects the abandoned task.
    monkeypatch.setattr(sys, "unraisablehook", lambda one: None)
    gc.freeze()
    with closing(FakeNode(SILENCE)) as node:
        yield node
    gc.collect()
    gc.unfreeze()


def _abandon_pop(db: Any, node: FakeNode) -> None:
    async def arrival() -> None:
        async with asyncio.timeout(PATIENCE_S):
            while not node.asked:
                await asyncio.sleep(0.001)

    with closing(asyncio.new_event_loop()) as loop:
        loop.set_exception_handler(lambda *_: None)
        pop = loop.create_task(db.blpop("q"))
        loop.run_until_complete(arrival())
        assert not pop.done()


def _has_hung_up(sock: socket.socket) -> bool:
    try:
        sock.send(b"")
    except BrokenPipeError:
        return True
    return False


@pytest.mark.parametrize("kind", ["pooled", "single", "borrowed"])
def test_closing_the_client_ends_the_pop(node: FakeNode, kind: str) -> None:
    """Otherwise it would take the next element for nobody."""
    db: Any = quoit.connect_async(
        f"redis://{node.address}", single_connection_client=kind == "single"
    )
    client = db.client() if kind == "borrowed" else db
    _abandon_pop(client, node)
    (connection,) = db.connection_pool._in_use_connections
    with connection._writer.get_extra_info("socket").dup() as same:
        asyncio.run(client.aclose())
        assert _has_hung_up(same)
