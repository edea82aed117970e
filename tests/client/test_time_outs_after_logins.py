"""Logins and pops have time-outs of their own. Afterwards, the connection must have the usual one again."""

import asyncio
import socket
import threading
from contextlib import closing, suppress
from itertools import count
from pathlib import Path
from typing import Any

import pytest
import redis
from redis._parsers import _HiredisParser, _RESP2Parser, _RESP3Parser

import quoit
from quoit.client import directory
from tests.client.fake import SILENCE, FakeNode
from tests.client.interruptions import interrupted


@pytest.mark.parametrize("timeout_s", [30, None])
@pytest.mark.parametrize(
    ("parser", "protocol"), [(_HiredisParser, 2), (_RESP2Parser, 2), (_RESP3Parser, 3)]
)
def test_no_parser_keeps_the_time_out_of_the_login(
    parser: Any, protocol: int, timeout_s: float | None
) -> None:
    options = {"parser_class": parser, "protocol": protocol, "socket_connect_timeout": 5}
    with quoit.connect(f"redis://{FakeNode().address}", socket_timeout=timeout_s, **options) as db:
        connection = db.connection_pool.get_connection()
        assert connection._sock.gettimeout() == timeout_s


@pytest.mark.parametrize("blocks_s", [0, 5])
@pytest.mark.parametrize("is_async", [False, True])
def test_a_pop_that_was_ended_with_disconnect_leaves_no_longer_time_out(
    is_async: bool, blocks_s: int
) -> None:
    async def done(result: Any) -> Any:
        return await result if is_async else result

    async def use() -> None:
        connect = quoit.connect_async if is_async else quoit.connect
        db = connect(f"redis://{FakeNode().address}", socket_timeout=30)
        connection = await done(db.connection_pool.get_connection())
        await done(connection.send_command("BLPOP", "jobs", blocks_s))
        await done(connection.disconnect())
        await done(connection.send_command("GET", "a"))
        await done(connection.read_response())
        await done(connection.disconnect())
        assert connection.socket_timeout == 30

    asyncio.run(use())


def test_the_login_to_a_directory_has_a_time_out_after_a_pop_was_ended_with_disconnect(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Otherwise the next command would wait for a frozen server for ever."""

    def connect(path: Path) -> socket.socket:
        ours, theirs = socket.socketpair()
        node.open.append(theirs)
        threading.Thread(target=node._serve, args=(theirs,), daemon=True).start()
        return ours

    async def use() -> None:
        db = quoit.connect_async(f"file:{tmp_path}", socket_timeout=30, protocol=3)
        connection = await db.connection_pool.get_connection()
        connection.socket_timeout = 0.1
        await connection.send_command("BLPOP", "jobs", 0)
        await connection.disconnect()
        node.greeting = SILENCE
        with pytest.raises(redis.TimeoutError):
            async with asyncio.timeout(10):
                await connection.send_command("GET", "a")

    with closing(FakeNode(SILENCE)) as node:
        monkeypatch.setattr(directory, "connected_socket", connect)
        asyncio.run(use())


@pytest.mark.slow
@pytest.mark.parametrize("handler", ["raises", "runs a command"])
def test_a_signal_at_the_reply_to_a_pop_leaves_the_usual_time_out(handler: str) -> None:
    """Otherwise later commands would wait for a frozen node for ever, or for no node at all."""
    places: list[int] = []

    def handle() -> None:
        places.append(place)
        if handler == "raises":
            raise KeyboardInterrupt
        if not connection._unread:  # Otherwise the pop may wait for a reply that is gone.
            db.get("a")

    with closing(FakeNode()) as node:
        for place in count(1):
            url = f"redis://{node.address}"
            with quoit.connect(url, socket_timeout=30, single_connection_client=True) as db:
                connection = db.connection
                connection.send_command("BLPOP", "jobs", 0)
                with suppress(KeyboardInterrupt, redis.RedisError), interrupted(place, handle):
                    connection.read_response()
                if place not in places:
                    break
                connection.connect()
                connection.send_command("GET", "a")
                assert (connection.socket_timeout, connection._sock.gettimeout()) == (30, 30), place
    assert places


@pytest.mark.slow
@pytest.mark.parametrize("pop_s", [0, 5])
def test_a_signal_handlers_command_as_a_pop_is_sent_leaves_the_usual_time_out(
    pop_s: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("quoit.client.retries._PATIENCE_S", 0.01)
    places: list[int] = []

    def handle() -> None:
        places.append(place)
        with suppress(redis.RedisError):
            db.get("a")

    with closing(FakeNode()) as node:
        for place in count(1):
            url = f"redis://{node.address}"
            with quoit.connect(url, socket_timeout=30, single_connection_client=True) as db:
                connection = db.connection
                with suppress(redis.RedisError), interrupted(place, handle):
                    connection.send_command("BLPOP", "jobs", pop_s)
                if place not in places:
                    break
                connection.disconnect()
                db.get("a")
                assert (connection.socket_timeout, connection._sock.gettimeout()) == (30, 30), place
    assert places


@pytest.mark.skipif(
    isinstance(getattr(redis.Redis(), "single_connection_lock", None), type(threading.Lock())),
    reason="in this release of redis-py, such a handler waits for the client's lock for ever",
)
@pytest.mark.parametrize(
    ("step", "timeout_s"),
    [("_wait_longer", 30), ("_wait_longer", None), ("update_current_socket_timeout", 30)],
)
def test_a_pop_does_not_wait_on_the_socket_that_a_signal_handlers_command_has_opened(
    step: str, timeout_s: int | None, monkeypatch: pytest.MonkeyPatch
) -> None:
    """No reply would ever come there, and a pop may have no time-out."""

    def handle_first(*args: Any) -> Any:
        monkeypatch.undo()
        db.get("a")
        return usual(*args)

    def give_up() -> None:
        has_hung.set()
        db.connection.disconnect()

    has_hung, timer = threading.Event(), threading.Timer(5, give_up)
    with (
        closing(FakeNode()) as node,
        quoit.connect(
            f"redis://{node.address}", socket_timeout=timeout_s, single_connection_client=True
        ) as db,
    ):
        usual = getattr(db.connection, step)
        monkeypatch.setattr(db.connection, step, handle_first)
        try:
            timer.start()
            with pytest.raises(quoit.OutcomeUnknown):
                db.blpop("jobs", 0)
        finally:
            timer.cancel()
        assert not has_hung.is_set()
        assert db.get("a") == b"OK" and db.connection._sock.gettimeout() == timeout_s
