"""A library sends several commands on a client's single connection, and reads only some of the replies."""

import asyncio
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import Any

import pytest
import redis

from quoit.client.simulated import SimulatedCluster
from quoit.client.testing import MemoryStore
from tests.client.plain import Plain
from tests.known_limits import beyond


@pytest.fixture
def single(connect: Callable[..., Any], quoit_memory: MemoryStore) -> Any:
    db = connect(quoit_memory.url, single_connection_client=True)
    db.set("k", "v")
    return db


def _connection(single: Any) -> Any:
    found = single.connection
    return Plain(found, single._run) if isinstance(single, Plain) else found


@pytest.mark.parametrize("watches", [False, True])
def test_later_commands_get_their_own_replies_after_an_error_has_ended_the_reading(
    single: Any, watches: bool
) -> None:
    if watches:
        single.execute_command("WATCH", "k")
    connection = _connection(single)
    connection.send_command("INCR", "k")
    connection.send_command("ECHO", "stale")
    with suppress(redis.ResponseError):
        connection.read_response()
        connection.read_response()
    assert [single.get("k"), single.echo("new")] == [b"v", b"new"]


def test_the_connection_stays_if_all_replies_were_read(single: Any) -> None:
    before, connection = single.client_id(), _connection(single)
    connection.send_command("ECHO", "a")
    connection.send_command("ECHO", "b")
    assert connection.read_response() == b"a"
    connection.send_command("ECHO", "c")
    assert [connection.read_response(), connection.read_response()] == [b"b", b"c"]
    assert single.client_id() == before


@pytest.mark.parametrize("reason", ["closed", "unread"])
def test_commands_that_open_the_connection_again_get_their_own_replies(
    connect: Callable[..., Any], quoit_memory: MemoryStore, reason: str
) -> None:
    """With RESP2, the login sends nothing."""
    single = connect(quoit_memory.url, single_connection_client=True, protocol=2)
    single.rpush("jobs", "a", "b")
    connection = _connection(single)
    if reason == "closed":
        connection.disconnect()
    else:
        connection.send_command("ECHO", "stale")
        connection.connect()  # A pool does this before it hands out the connection.
    connection.send_command("LPOP", "jobs")
    connection.send_command("LPOP", "jobs")
    assert [connection.read_response(), connection.read_response()] == [b"a", b"b"]


@pytest.mark.parametrize(
    ("store", "retries"),
    [
        ("memory", False),
        ("memory", True),
        ("cluster", False),
        beyond("a new call discards unread replies", "cluster", True),
    ],
)
def test_a_library_may_send_more_while_replies_are_unread(
    quoit_memory: MemoryStore, store: str, retries: bool
) -> None:
    place = quoit_memory if store == "memory" else SimulatedCluster(nodes=1)
    with place.client(single_connection_client=True) as single:
        connection: Any = single.connection
        connection.send_command("ECHO", "a")
        connection.send_command("ECHO", "b")
        assert connection.read_response() == b"a"
        send = partial(connection.send_command, "ECHO", "c")
        if retries:
            connection.retry.call_with_retry(send, lambda error: None)
        else:
            send()
        assert connection.read_response() == b"b"


def _call(single: Any, do: Callable[[], Any]) -> Any:
    """Run `do` under the retry policy of the connection."""
    called = single.connection.retry.call_with_retry(do, lambda error: None)
    return single._run(called) if isinstance(single, Plain) else called


def _echo(single: Any, word: str) -> None:
    _call(single, partial(single.connection.send_command, "ECHO", word))


@pytest.mark.parametrize("watches", [False, True])
def test_in_memory_a_library_may_stay_one_command_ahead(single: Any, watches: bool) -> None:
    if watches:
        single.execute_command("WATCH", "k")
    connection = _connection(single)
    connection.send_command("ECHO", "a")
    connection.send_command("ECHO", "b")
    replies = []
    for word in "cde":
        replies.append(_call(single, single.connection.read_response))
        _echo(single, word)
    assert replies == [b"a", b"b", b"c"]
    assert single.echo("new") == b"new"


@pytest.mark.parametrize("is_callback", [False, True])
def test_in_memory_a_library_may_send_ahead_wherever_it_is_called(
    quoit_memory: MemoryStore, is_callback: bool
) -> None:
    with quoit_memory.client(single_connection_client=True) as single:
        connection: Any = single.connection

        def send_ahead(tx: object = None) -> None:
            connection.send_command("ECHO", "a")
            connection.send_command("ECHO", "b")
            connection.read_response()
            _echo(single, "c")
            assert connection.read_response() == b"b"

        if is_callback:
            single.transaction(send_ahead)
        else:
            send_ahead()


@pytest.mark.parametrize("executes", [False, True])
def test_a_pipeline_that_watches_gets_its_own_replies_after_a_library_has_sent_ahead(
    quoit_memory: MemoryStore, executes: bool
) -> None:
    with quoit_memory.client() as db, db.pipeline() as pipeline:
        pipeline.watch("k")
        connection: Any = pipeline.connection
        connection.send_command("ECHO", "a")
        connection.send_command("ECHO", "stale")
        connection.read_response()
        if executes:
            pipeline.multi()
            assert pipeline.echo("new").execute() == [b"new"]
        else:
            assert pipeline.echo("new") == b"new"


def test_the_next_call_of_a_library_gets_its_own_reply_after_one_has_raised(single: Any) -> None:
    connection = _connection(single)
    connection.send_command("INCR", "k")
    connection.send_command("ECHO", "stale")
    with pytest.raises(redis.ResponseError):
        _call(single, single.connection.read_response)
    _echo(single, "new")
    assert connection.read_response() == b"new"


def test_a_call_of_a_library_does_not_get_the_reply_to_an_abandoned_command(single: Any) -> None:
    connection = _connection(single)
    connection.send_command("ECHO", "stale")
    _echo(single, "new")
    assert connection.read_response() == b"new"


def test_the_next_user_of_a_pool_does_not_inherit_a_waiting_pop(quoit_memory: MemoryStore) -> None:
    async def check() -> None:
        async with quoit_memory.async_client() as db:
            pool: Any = db.connection_pool
            connection = await pool.get_connection()
            await connection.send_command("ECHO", "a")
            await connection.send_command("BLPOP", "jobs", 0.01)
            await connection.read_response()
            await pool.release(connection)
            connection = await pool.get_connection()
            await connection.send_command("ECHO", "new")
            assert await connection.read_response() == b"new"

    asyncio.run(check())
