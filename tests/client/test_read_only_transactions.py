"""A node treats a transaction like a write even if it only reads, so it can answer UNKNOWN."""

import asyncio

import pytest
from redis.backoff import NoBackoff
from redis.retry import Retry

from quoit.client.errors import OutcomeUnknown
from quoit.client.simulated import SimulatedCluster


@pytest.mark.parametrize("node", [1, 2, 3])
def test_a_transaction_of_reads_leaves_a_node_that_is_cut_off(node):
    cluster = SimulatedCluster()
    db = cluster.client()
    db.set("a", 1)
    cluster.partition(node)
    assert db.pipeline().get("a").execute() == [b"1"]


@pytest.mark.parametrize("node", [1, 2, 3])
def test_an_asyncio_transaction_of_reads_leaves_a_node_that_is_cut_off(node):
    cluster = SimulatedCluster()

    async def read():
        async with cluster.async_client() as db:
            await db.set("a", 1)
            cluster.partition(node)
            return await db.pipeline().get("a").execute()

    assert asyncio.run(read()) == [b"1"]


def test_a_write_with_a_read_behind_it_still_raises_outcome_unknown():
    cluster = SimulatedCluster()
    with cluster.client(node=1).client() as db:
        db.set("a", 1)
        cluster.partition(1)
        db.connection.send_command("INCR", "a")
        db.connection.send_command("GET", "a")
        with pytest.raises(OutcomeUnknown):
            db.connection.read_response()


_ALWAYS_S = 1e-9
"""With this interval, a health check is due before every command."""
_INTERVALS = pytest.mark.parametrize("interval", [0, _ALWAYS_S])
_SECONDS = pytest.mark.parametrize("second", [("GET", "a"), ("INCR", "b")], ids=["read", "write"])


@_INTERVALS
@_SECONDS
def test_unknown_does_not_repeat_an_earlier_write_of_the_same_attempt(interval, second):
    cluster = SimulatedCluster()
    with cluster.client(health_check_interval=interval).client() as db:
        connection = db.connection

        def attempt():
            connection.send_command("INCR", "a")
            assert connection.read_response() == 1
            cluster.partition(1)
            connection.send_packed_command(connection.pack_commands([["MULTI"], second, ["EXEC"]]))
            return [connection.read_response() for _ in range(3)]

        with pytest.raises(OutcomeUnknown):
            connection.retry.call_with_retry(attempt, lambda error: connection.disconnect())


@_SECONDS
def test_unknown_does_not_repeat_an_earlier_write_of_the_same_asyncio_attempt(second):
    cluster = SimulatedCluster()

    async def run():
        async with cluster.async_client(health_check_interval=_ALWAYS_S) as db:
            connection = await db.connection_pool.get_connection()

            async def attempt():
                await connection.send_command("INCR", "a")
                assert await connection.read_response() == 1
                cluster.partition(1)
                await connection.send_packed_command(
                    connection.pack_commands([["MULTI"], second, ["EXEC"]])
                )
                return [await connection.read_response() for _ in range(3)]

            await connection.retry.call_with_retry(attempt, lambda error: connection.disconnect())

    with pytest.raises(OutcomeUnknown):
        asyncio.run(run())


@_INTERVALS
def test_a_read_is_sent_again_after_each_unknown(interval):
    db = SimulatedCluster().client(node=1, health_check_interval=interval)
    db.function_load("""#!lua name=flaky
        local calls = 0
        redis.register_function{function_name='read', flags={'no-writes'}, callback=function()
            calls = calls + 1
            return calls > 2 and calls or redis.error_reply('UNKNOWN maybe applied')
        end}""")
    db.set_retry(Retry(NoBackoff(), 2))
    assert db.fcall_ro("read", 1, "a") == 3
