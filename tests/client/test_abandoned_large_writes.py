"""With asyncio, TLS takes a whole command at once, so a task already waits for the reply while most of a
large value is unsent. If the task gives up, the rest must not follow, or it could overwrite a newer value."""

import asyncio
import os
import socket
from contextlib import closing

import pytest
import uvloop

import quoit
from quoit.client.versions import _COMMAND_NAME
from tests.client.fake import SILENCE, STAND_STILL, FakeNode, shorten_time_out
from tests.client.test_limits_of_asyncio_tls import until, url_of
from tests.client.test_nodes import pair

__all__ = ["pair"]

pytestmark = [
    pytest.mark.slow,
    pytest.mark.parametrize("run", [asyncio.run, uvloop.run], ids=["asyncio", "uvloop"]),
]

_LARGE = bytes(15 * 1024 * 1024)


async def _connection_of(db):
    """The only connection of the pool. Its kernel buffer is too small for a large value."""
    connection = await db.connection_pool.get_connection(*_COMMAND_NAME)
    own = connection._writer.get_extra_info("socket")
    own.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 64 * 1024)
    await db.connection_pool.release(connection)
    return connection


async def _cancel(task):
    task.cancel()
    await asyncio.wait([task])
    assert task.cancelled()


async def _set(db):
    await db.set("k", _LARGE)


async def _set_in_pipeline(db):
    await db.pipeline(transaction=False).set("k", _LARGE).execute()


async def _set_in_transaction(db):
    await db.pipeline().set("k", _LARGE).execute()


@pytest.mark.parametrize("has_tls", [False, True])
@pytest.mark.parametrize("write", [_set, _set_in_pipeline, _set_in_transaction])
def test_a_cancelled_task_does_not_send_the_rest_of_a_large_value(pair, run, write, has_tls):
    async def main(node):
        async with quoit.connect_async(url_of(node, pair, has_tls)) as db:
            connection = await _connection_of(db)
            task = asyncio.create_task(write(db))
            await until(lambda: connection._unread)
            await _cancel(task)
            node.resume.set()
            await until(node.ended.is_set)
            node.answers.clear()
            assert await db.set("k", "newer")

    with closing(FakeNode(STAND_STILL)) as node:
        if write is _set_in_transaction:
            node.answers.appendleft(b"+OK\r\n")
        run(main(node))
    assert [len(command[2]) for command in node.asked if command[0] == b"SET"] == [len("newer")]


def test_the_rest_is_dropped_even_if_a_plain_stream_takes_everything_at_once(pair, run):
    """Early releases of Python 3.12 and 3.13 do that in `writelines`."""

    async def main(node):
        async with quoit.connect_async(url_of(node, pair, has_tls=False)) as db:
            connection = await _connection_of(db)
            connection._writer.transport.set_write_buffer_limits(2 * len(_LARGE))
            task = asyncio.create_task(_set(db))
            await until(lambda: connection._unread)
            await _cancel(task)
            node.resume.set()
            await until(node.ended.is_set)

    with closing(FakeNode(STAND_STILL)) as node:
        run(main(node))
    assert node.names == []


@pytest.mark.parametrize("has_tls", [False, True])
def test_the_rest_is_dropped_if_the_task_is_cancelled_while_its_client_closes(pair, run, has_tls):
    async def main(node):
        db = quoit.connect_async(url_of(node, pair, has_tls))
        connection = await _connection_of(db)
        task = asyncio.create_task(_set(db))
        await until(lambda: connection._unread)
        stream, closes = connection._writer, asyncio.create_task(db.aclose())
        while not stream.is_closing():
            await asyncio.sleep(0)
        await _cancel(task)
        node.resume.set()
        await closes
        await until(node.ended.is_set)

    with closing(FakeNode(STAND_STILL)) as node:
        run(main(node))
    assert node.names == []


@pytest.mark.parametrize("has_tls", [False, True])
def test_the_rest_is_dropped_if_the_client_closes_while_a_long_pipeline_is_sent(pair, run, has_tls):
    """Up to 8.1, redis-py closes the stream once more for the cancelled task. With TLS, asyncio cannot abort
    it after that."""

    async def main(node):
        db = quoit.connect_async(url_of(node, pair, has_tls))
        connection = await _connection_of(db)
        stream, pipeline = connection._writer, db.pipeline(transaction=False).set("k", _LARGE)
        for _ in range(12):
            pipeline.set("k", bytes(1024 * 1024))
        task = asyncio.create_task(pipeline.execute())
        await until(lambda: stream._protocol._drain_waiters)
        closes = asyncio.create_task(db.aclose())
        while not stream.is_closing():
            await asyncio.sleep(0)
        await _cancel(task)
        node.resume.set()
        await closes
        await until(node.ended.is_set)

    with closing(FakeNode(STAND_STILL)) as node:
        run(main(node))
    assert node.names == []


def test_a_write_that_has_timed_out_does_not_send_the_rest_of_a_large_value(pair, run):
    async def main(node):
        async with quoit.connect_async(url_of(node, pair, has_tls=True)) as db:
            shorten_time_out(await _connection_of(db))
            with pytest.raises(quoit.OutcomeUnknown):
                await _set(db)
            node.resume.set()
            await until(node.ended.is_set)

    with closing(FakeNode(STAND_STILL)) as node:
        run(main(node))
    assert node.names == []


def test_a_library_can_send_a_large_value_without_reading_the_reply(pair, run):
    async def main(node):
        async with quoit.connect_async(url_of(node, pair, has_tls=True)) as db:
            connection = await _connection_of(db)
            await connection.send_command("SET", "k", _LARGE)
            await connection.disconnect(nowait=True)
            await until(node.ended.is_set)

    with closing(FakeNode(SILENCE)) as node:
        run(main(node))
    assert node.names == [b"SET"]


def test_a_cancelled_pop_behind_a_large_value_ends_although_a_child_has_the_socket(pair, run):
    async def main(node):
        async with quoit.connect_async(url_of(node, pair, has_tls=True)) as db:
            connection = await _connection_of(db)
            pipeline = db.pipeline(transaction=False).set("k", _LARGE).blpop("jobs")
            task = asyncio.create_task(pipeline.execute())
            await until(lambda: b"BLPOP" in node.names)
            of_child = os.dup(connection._writer.get_extra_info("socket").fileno())
            try:
                await _cancel(task)
                await until(node.ended.is_set)
            finally:
                os.close(of_child)

    with closing(FakeNode(b"+OK\r\n", SILENCE)) as node:
        run(main(node))


@pytest.mark.parametrize("has_tls", [False, True])
@pytest.mark.parametrize("sizes", [[len(_LARGE), 1], [60_000] * 100], ids=["one", "many"])
def test_the_rest_is_dropped_if_small_commands_have_followed_in_the_same_attempt(
    pair, run, sizes, has_tls
):
    async def main(node):
        async with quoit.connect_async(url_of(node, pair, has_tls)) as db:
            connection = await _connection_of(db)
            connection._writer.transport.set_write_buffer_limits(2 * len(_LARGE))
            is_sent = asyncio.Event()

            async def attempt():
                for size in sizes:
                    await connection.send_command("SET", "k", bytes(size))
                is_sent.set()
                await connection.read_response()

            call = connection.retry.call_with_retry(attempt, lambda error: connection.disconnect())
            task = asyncio.create_task(call)
            await is_sent.wait()
            await _cancel(task)
            node.resume.set()
            await until(node.ended.is_set)

    with closing(FakeNode(STAND_STILL)) as node:
        run(main(node))
    # The kernel has taken the first few of many.
    assert len(node.asked) < len(sizes) // 2
