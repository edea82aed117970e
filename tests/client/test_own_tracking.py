"""A program sends CLIENT TRACKING ON by itself, so invalidations come between its replies."""

from collections.abc import Callable
from contextlib import closing
from typing import Any

import pytest
import redis

from tests.client.fake import FakeNode
from tests.known_limits import limit

_CHANGED = b">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\na\r\n"
_BEFORE_6_2 = limit("before redis-py 6.2, the parser for hiredis takes a message for a reply")

pytestmark = [_BEFORE_6_2] if redis.VERSION < (6, 2) else []


def _replies(connect: Callable[..., Any], *, single: bool) -> list[Any]:
    """What two reads return if an invalidation comes before the reply to the first one."""
    with closing(FakeNode(_CHANGED + b"+first\r\n", b"+second\r\n")) as node:
        db = connect(f"redis://{node.address}", protocol=3, single_connection_client=single)
        db.execute_command("CLIENT TRACKING", "ON")
        return [db.get("a"), db.get("b")]


@pytest.mark.parametrize("single", [False, True])
def test_no_command_gets_an_invalidation(connect: Callable[..., Any], single: bool) -> None:
    assert _replies(connect, single=single)[0] == b"first"


def test_no_command_gets_the_reply_behind_an_earlier_invalidation(
    connect: Callable[..., Any],
) -> None:
    """A pool would close the connection, because it has unread data."""
    assert _replies(connect, single=True)[1] == b"second"
