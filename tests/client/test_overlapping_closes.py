"""A TLS stream for asyncio stays open until the node has said goodbye. Meanwhile, other tasks use the
connection that one task is closing."""

import asyncio
from contextlib import closing

import pytest
import uvloop

import quoit
from tests.client.fake import SILENCE, STAND_STILL, FakeNode
from tests.client.test_limits_of_asyncio_tls import until, url_of
from tests.client.test_nodes import pair

__all__ = ["pair"]

pytestmark = pytest.mark.parametrize("run", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"])


async def _begin_closing(db, node, connection):
    """Return a task that closes the pool, and waits for the goodbye of a node that stands still."""
    stream = connection._writer
    stream.write(b"*1\r\n$4\r\nPING\r\n")
    await until(lambda: node.asked)
    closes = asyncio.create_task(db.connection_pool.disconnect())
    await until(stream.is_closing)
    return closes


def test_a_command_is_not_cancelled_with_a_task_that_closes_its_pool(pair, run):
    async def main(node):
        async with quoit.connect_async(url_of(node, pair, has_tls=True)) as db:
            await db.client_setname("app")
            (connection,) = db.connection_pool._available_connections
            closes = await _begin_closing(db, node, connection)
            write = asyncio.create_task(db.set("k", "v"))
            await until(lambda: write.done() or db.connection_pool._in_use_connections)
            closes.cancel()
            await asyncio.wait([closes, write])
            node.resume.set()
            assert not write.cancelled()
            assert write.result()

    with closing(FakeNode(STAND_STILL)) as node:
        run(main(node))


def test_a_cancelled_pop_ends_if_it_has_begun_while_its_pool_was_closing(pair, run):
    """Otherwise it would take an element for nobody."""

    async def main(node):
        async with (
            quoit.connect_async(url_of(node, pair, has_tls=True)) as db,
            db.client() as single,
        ):
            closes = await _begin_closing(db, node, single.connection)
            pop = asyncio.create_task(single.blpop("jobs"))
            await until(lambda: b"BLPOP" in node.names)
            stream = single.connection._writer
            closes.cancel()
            await asyncio.wait([closes])
            pop.cancel()
            await asyncio.wait([pop])
            node.resume.set()
            assert stream.is_closing()

    with closing(FakeNode(STAND_STILL, SILENCE)) as node:
        run(main(node))
