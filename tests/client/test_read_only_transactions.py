"""A node treats a transaction like a write even if it only reads, so it can answer UNKNOWN."""

import asyncio

import pytest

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
