"""What the manual says about the writes that redis-py's RedisCluster repeats."""

import asyncio
from contextlib import suppress

import pytest
import redis
from redis.backoff import NoBackoff
from redis.retry import Retry

from quoit.gateways.resp.connection import RespConnection
from tests.real.nodes import PATIENCE_S
from tests.unit.runtime.test_driver import options
from tests.unit.runtime.test_tls import running
from tests.unit.runtime.test_transport import in_loop


@pytest.mark.parametrize(("way", "runs"), [("alone", 1), ("pipeline", 2), ("transaction", 1)])
@in_loop
async def test_only_a_pipeline_repeats_writes_without_retries(tmp_path, monkeypatch, way, runs):
    def lose_reply(connection, ticket, reply):
        monkeypatch.undo()
        connection.abort()

    def increment(port):
        with redis.RedisCluster(
            "127.0.0.1",
            port,
            address_remap=lambda _: ("127.0.0.1", port),
            retry=Retry(NoBackoff(), 0),
            socket_timeout=PATIENCE_S,
        ) as db:
            db.set("n", 0)
            monkeypatch.setattr(RespConnection, "fill", lose_reply)
            with suppress(redis.ConnectionError):
                if way == "alone":
                    db.incr("n")
                else:
                    db.pipeline(transaction=way == "transaction").incr("n").execute()
            return int(db.get("n"))

    async with running(options(tmp_path)) as (driver,):
        assert await asyncio.to_thread(increment, driver.port) == runs
