"""A node treats a transaction like a write even if it only reads, so it can answer UNKNOWN."""

import asyncio

import pytest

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


def test_a_retry_around_several_calls_of_send_command_can_double_a_write():
    """docs/how-to/errors.md states this limit."""
    cluster = SimulatedCluster()
    victims = [1]
    with cluster.client().client() as db:
        db.set("a", 0)
        connection = db.connection

        def attempt():
            connection.send_command("INCR", "a")
            cluster.run(0.1)
            connection.send_command("GET", "a")
            if victims:
                cluster.kill(victims.pop())
            return connection.read_response(), connection.read_response()

        connection.retry.call_with_retry(attempt, lambda error: connection.disconnect())
        assert db.get("a") == b"2"
