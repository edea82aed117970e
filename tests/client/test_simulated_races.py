"""A simulated connection ends its reads in virtual time, and dies with its node."""

import asyncio
from typing import Any

import pytest

import quoit
from quoit.client.simulated import SimulatedCluster


@pytest.mark.slow
def test_nobody_gets_the_reply_to_a_read_whose_virtual_time_was_over() -> None:
    async def main() -> None:
        cluster = SimulatedCluster(nodes=1)
        async with cluster.async_client(single_connection_client=True) as db:
            await db.set("k", "v")
            connection: Any = db.connection
            await connection.send_command("BLPOP", "queue", 6)
            assert await connection.read_response(timeout=5) is None
            assert await db.get("k") == b"v"

    asyncio.run(main())


def test_a_read_that_times_out_leaves_the_loss_to_the_reply() -> None:
    async def main() -> None:
        cluster = SimulatedCluster(nodes=1)
        async with cluster.async_client(single_connection_client=True) as db:
            await db.ping()
            connection: Any = db.connection
            cluster.lose_reply()
            await connection.send_command("BLPOP", "queue", 0.2)
            assert await connection.read_response(timeout=0.1) is None
            with pytest.raises(quoit.OutcomeUnknown):
                await connection.read_response(timeout=30)

    asyncio.run(main())


def test_a_restarted_node_runs_nothing_that_was_sent_to_its_earlier_process(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    cluster = SimulatedCluster(nodes=1)
    send = cluster.send

    def send_late(*args: Any) -> None:
        """Another thread restarts the node while this one waits for the cluster's lock."""
        monkeypatch.setattr(cluster, "send", send)
        cluster.kill(1)
        cluster.restart(1)
        send(*args)

    db = cluster.client()
    with db.pubsub() as subscriber:
        subscriber.subscribe("first")
        monkeypatch.setattr(cluster, "send", send_late)
        subscriber.subscribe("news")
    assert db.publish("news", "hello") == 0
