"""A consumer of changes that has nothing to do must not run into its client's time-out."""

import asyncio
import math

import pytest
import redis
import redis.asyncio

import quoit


@pytest.mark.parametrize(
    ("connect", "timeout_s", "block_ms"),
    [
        (redis.from_url, 1, 500),
        (redis.from_url, 60, 2000),
        (redis.from_url, None, 2000),
        (quoit.connect, 1, 2000),
    ],
)
def test_a_read_ends_before_plain_redis_py_gives_up(
    quoit_server, monkeypatch, connect, timeout_s, block_ms
):
    def xread(streams, count, block):
        raise InterruptedError(block)

    with connect(quoit_server.url, socket_timeout=timeout_s) as db:
        monkeypatch.setattr(db, "xread", xread)
        with pytest.raises(InterruptedError, match=f"^{block_ms}$"):
            next(quoit.changes(db, "orders:*"))


def test_a_plain_client_for_asyncio_may_have_an_infinite_time_out(quoit_server, monkeypatch):
    async def xread(streams, count, block):
        raise InterruptedError(block)

    async def main():
        async with redis.asyncio.from_url(quoit_server.url, socket_timeout=math.inf) as db:
            monkeypatch.setattr(db, "xread", xread)
            await anext(quoit.changes(db, "orders:*"))

    with pytest.raises(InterruptedError, match=r"^2000$"):
        asyncio.run(main())
