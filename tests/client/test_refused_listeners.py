"""A connection whose MONITOR or SUBSCRIBE is refused goes on serving ordinary commands."""

import asyncio
import inspect
from contextlib import closing

import pytest
import redis

import quoit
from tests.client.fake import HANG_UP, FakeNode

_REFUSAL = b"-NOPERM User app has no permissions\r\n"


async def _done(result):
    return await result if inspect.isawaitable(result) else result


@pytest.mark.parametrize("connect", [quoit.connect, quoit.connect_async])
@pytest.mark.parametrize("command", ["MONITOR", "SUBSCRIBE news"])
def test_a_write_is_repeated_after_a_refusal_to_listen(connect, command):
    async def run(db):
        with pytest.raises(redis.exceptions.NoPermissionError):
            await _done(db.execute_command(*command.split()))
        assert await _done(db.incr("n")) == 1
        await _done(db.connection_pool.disconnect())

    with closing(FakeNode(_REFUSAL, HANG_UP, b":1\r\n")) as node:
        node.once = b":1\r\n"
        asyncio.run(run(connect(f"redis://{node.address}")))
    assert b"AGAIN" in node.greetings[-1]


def test_that_write_is_repeated_in_the_database_that_a_pipeline_has_selected():
    with closing(FakeNode(_REFUSAL, HANG_UP, b":1\r\n")) as node:
        node.once = b":1\r\n"
        with quoit.connect(f"redis://{node.address}") as db:
            db.pipeline(transaction=False).select(1).execute()
            with pytest.raises(redis.exceptions.NoPermissionError):
                db.execute_command("MONITOR")
            assert db.incr("n") == 1
    assert node.greetings.count([b"SELECT", b"1"]) == 2
