"""Connections that break or close while they send. The transports of asyncio and uvloop differ there."""

import asyncio
import gc
import socket
import struct
import uuid
import weakref
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from typing import Any

import pytest
import redis
import uvloop

import quoit
from quoit.client import careful_async, nodes
from tests.client.fake import HANG_UP, STAND_STILL, FakeNode
from tests.real.nodes import PATIENCE_S


@pytest.fixture(params=[None, uvloop.new_event_loop], ids=["asyncio", "uvloop"])
def runner(request: pytest.FixtureRequest) -> Iterator[asyncio.Runner]:
    with asyncio.Runner(loop_factory=request.param) as found:
        yield found


def _node(*answers: bytes) -> FakeNode:
    """A node that recognizes the commands that are sent again."""
    node = FakeNode(*answers)
    node.once = b":1\r\n"
    return node


@pytest.mark.parametrize("single", [False, True])
def test_a_client_goes_on_after_its_idle_connection_was_reset(
    runner: asyncio.Runner, single: bool
) -> None:
    async def main(node: FakeNode) -> None:
        url = f"redis://{node.address}"
        async with quoit.connect_async(url, single_connection_client=single) as db:
            await db.set("k", 1)
            connection: Any = db.connection or db.connection_pool._available_connections[0]
            (served,) = node.open
            served.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            served.shutdown(socket.SHUT_RD)
            assert await asyncio.to_thread(node.ended.wait, PATIENCE_S)
            served.close()
            while connection._reader.exception() is None:
                await asyncio.sleep(0.001)
            assert await db.set("k", 2) is True

    with closing(_node()) as node:
        runner.run(main(node))
        assert node.names == [b"SET", b"SET"]


def test_a_command_goes_on_although_another_task_is_closing_its_connection(
    runner: asyncio.Runner,
) -> None:
    async def main(node: FakeNode) -> None:
        url = f"redis://{node.address}"
        async with quoit.connect_async(url, single_connection_client=True) as db:
            await db.set("k", 1)
            connection: Any = db.connection
            assert await asyncio.gather(connection.disconnect(), db.set("k", 2)) == [None, True]

    with closing(_node()) as node:
        runner.run(main(node))
        assert node.names == [b"SET", b"SET"]


@pytest.mark.slow
def test_a_write_goes_on_although_the_loop_of_another_thread_closes_its_connection(
    runner: asyncio.Runner, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The other thread runs just before the write is repeated, so an error would hide that it was applied."""
    send = careful_async.send_in_parts

    async def main(node: FakeNode) -> None:
        async def close_and_send(connection: Any, chunks: Any) -> None:
            if connection.numbers.doubt is not None and b"SET\r\n" in b"".join(chunks):
                monkeypatch.undo()
                with ThreadPoolExecutor(1) as thread:
                    thread.submit(asyncio.run, connection.disconnect()).result()
                # Let the loop break the connection, or the reply could come first.
                await asyncio.sleep(0)
            await send(connection, chunks)

        async with quoit.connect_async(f"redis://{node.address}") as db:
            monkeypatch.setattr(careful_async, "send_in_parts", close_and_send)
            assert await db.set("k", 1) is True
            assert careful_async.send_in_parts is send

    with closing(_node(HANG_UP)) as node:
        runner.run(main(node))
        claims = [words[2:5] for words in node.greetings if words[1] == b"ONCE"]
        assert claims[1:] == [[*claims[0], b"AGAIN"]] * 2


def test_a_write_keeps_its_number_if_its_rest_can_leave_after_the_time_out(
    runner: asyncio.Runner, monkeypatch: pytest.MonkeyPatch
) -> None:
    """uvloop goes on sending between `abort` and the next pass of the loop."""
    first, second = _node(STAND_STILL), _node()
    avoid, drain = nodes._Node.avoid, asyncio.StreamWriter.drain
    sockets: list[Any] = []

    async def time_out(writer: asyncio.StreamWriter) -> None:
        assert writer.transport.get_write_buffer_size()
        monkeypatch.setattr(asyncio.StreamWriter, "drain", drain)
        raise TimeoutError

    def make_room(connection: Any, **facts: bool) -> None:
        sockets.pop().setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 1 << 20)
        first.answers.clear()
        first.resume.set()
        avoid(connection, **facts)

    async def main() -> None:
        async with quoit.connect_async(f"redis://{first.address},{second.address}") as db:
            connection: Any = await db.connection_pool.get_connection()
            await db.connection_pool.release(connection)
            sockets.append(connection._writer.get_extra_info("socket"))
            sockets[0].setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, 4096)
            monkeypatch.setattr(asyncio.StreamWriter, "drain", time_out)
            monkeypatch.setattr(nodes._Node, "avoid", make_room)
            await db.execute_command("RPUSH", "q", bytes(300_000))
            assert await asyncio.to_thread(first.ended.wait, PATIENCE_S)

    with closing(first), closing(second):
        runner.run(main())
    numbers = {
        next(words[3] for words in node.greetings if words[1] == b"ONCE")
        for node in (first, second)
        if node.names == [b"RPUSH"]
    }
    assert len(numbers) == 1


@pytest.mark.parametrize("is_cancelled", [False, True])
def test_two_tasks_of_a_subscriber_open_its_connection_only_once(
    runner: asyncio.Runner, is_cancelled: bool
) -> None:
    """One task listens and connects again, while another one subscribes. With two logins, they would read
    from the same stream, and the listener would end with RuntimeError."""

    async def main(node: FakeNode) -> None:
        async with quoit.connect_async(f"redis://{node.address}") as db:
            connection: Any = db.connection_pool.make_connection()
            first = asyncio.create_task(connection.connect())
            second = asyncio.create_task(connection.connect())
            await asyncio.sleep(0)
            if is_cancelled:
                first.cancel()
            else:
                await first
            await second
            assert node.greetings.count([b"HELLO", b"3"]) <= 1
            assert sum(words[1:2] == [b"ONCE"] for words in node.greetings) == 1
            await connection.send_command("ECHO", "x")
            assert await connection.read_response() == b"x"
            await connection.disconnect()

    with closing(_node(b"$1\r\nx\r\n")) as node:
        runner.run(main(node))


@pytest.mark.parametrize("timeout", [0, PATIENCE_S])
def test_a_listener_does_not_read_while_another_task_logs_in(
    runner: asyncio.Runner, timeout: float
) -> None:
    """The connection looks open then. The listener would end with RuntimeError, or take a reply."""
    subscribed = b">3\r\n$9\r\nsubscribe\r\n$1\r\na\r\n:1\r\n"

    async def main(node: FakeNode) -> None:
        url = f"redis://{node.address}"
        async with quoit.connect_async(url, protocol=3) as db, db.pubsub() as listener:
            await listener.connect()
            await listener.connection.disconnect()
            subscribing = asyncio.create_task(listener.subscribe("a"))
            while not listener.connection.is_connected:
                await asyncio.sleep(0)
            message = await listener.get_message(timeout=timeout)
            await subscribing
            message = message or await listener.get_message(timeout=PATIENCE_S)
            assert (message["type"], message["channel"]) == ("subscribe", b"a")

    with closing(_node(subscribed)) as node:
        runner.run(main(node))


@pytest.mark.skipif(not (6,) <= redis.VERSION < (7, 2), reason="other pools may have no lock")
def test_event_loops_that_share_a_client_do_not_wait_for_each_other() -> None:
    """Django's async_to_sync gives each thread a loop. The pool holds its lock while it opens a connection,
    and a thread can be interrupted there, too."""
    db = quoit.connect_async(f"memory:{uuid.uuid4().hex}")

    async def main(is_outer: bool) -> None:
        async with db.connection_pool._lock:
            waiting = asyncio.ensure_future(db.incr("count"))
            await asyncio.sleep(0)
            assert not waiting.done()
            if is_outer:
                await asyncio.to_thread(asyncio.run, asyncio.wait_for(main(False), PATIENCE_S))
        await waiting

    asyncio.run(main(True))
    assert asyncio.run(db.get("count")) == b"2"


@pytest.mark.skipif(redis.VERSION < (6,), reason="older pools may have no events")
def test_a_write_returns_although_another_event_loop_is_releasing_a_connection() -> None:
    db = quoit.connect_async(f"memory:{uuid.uuid4().hex}")

    async def main() -> None:
        await db.ping()
        async with db.connection_pool._event_dispatcher._async_lock:
            write = asyncio.wait_for(db.incr("count"), PATIENCE_S)
            assert await asyncio.to_thread(asyncio.run, write) == 1

    asyncio.run(main())


def test_a_loop_can_release_a_connection_while_another_one_finds_the_pool_exhausted() -> None:
    """The release follows a command, so an error would hide that a write was applied."""
    pool = quoit.connect_async(f"memory:{uuid.uuid4().hex}", max_connections=2).connection_pool
    used = pool.get_available_connection()
    errors: list[BaseException | None] = []

    def release() -> None:
        with ThreadPoolExecutor(1) as thread:
            errors.append(thread.submit(asyncio.run, pool.release(used)).exception())

    # The pool frees this lost connection in the middle of its search.
    weakref.finalize(pool.get_available_connection(), release)
    taken = pool.get_available_connection()
    assert errors == [None]
    assert set(pool._in_use_connections) == {taken}


@pytest.mark.slow
def test_the_pool_keeps_a_waiting_task_to_which_nobody_else_refers() -> None:
    db = quoit.connect_async(f"memory:{uuid.uuid4().hex}")

    async def main() -> None:
        waiting = weakref.ref(asyncio.create_task(db.blpop("jobs")))
        await asyncio.sleep(0)
        gc.collect()
        await db.rpush("jobs", "a")
        task = waiting()
        assert task is not None
        assert list(await task) == [b"jobs", b"a"]

    asyncio.run(main())


class _ClosedTwice(asyncio.Transport):
    """A TLS transport of Python 3.11.2 after its second `close`. Later releases have mended only `abort`."""

    def close(self) -> None:
        pass

    def is_closing(self) -> bool:
        return True

    def can_write_eof(self) -> bool:
        return False

    def abort(self) -> Any:
        raise AttributeError("'NoneType' object has no such attribute")

    get_write_buffer_size = abort


@pytest.mark.parametrize("error", [ConnectionResetError, TimeoutError])
def test_a_write_survives_a_tls_transport_that_was_closed_twice(error: type[OSError]) -> None:
    async def main() -> None:
        db: Any = quoit.connect_async(f"redis://{node.address}", single_connection_client=True)
        async with db:
            writer = db.connection._writer

            def fail(chunks: Any) -> None:
                writer.close()
                writer._transport = _ClosedTwice()
                raise error

            writer.writelines = fail
            assert await db.set("k", "v")

    with closing(_node()) as node:
        asyncio.run(main())
    claim = [words for words in node.greetings if words[1] == b"ONCE"][-1]
    assert (b"AGAIN" in claim) == (error is TimeoutError), "the rest may leave after a time-out"
