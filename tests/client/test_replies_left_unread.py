"""A library sends several commands on a client's single connection, and reads only some of the replies."""

from collections.abc import Callable
from contextlib import suppress
from typing import Any

import pytest
import redis

from quoit.client.testing import MemoryStore
from tests.client.plain import Plain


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
