"""Large replies of a simulated cluster reach the parser in pieces, without a copy of all that is unread."""

import asyncio
import tracemalloc
from typing import Any

from quoit.client.simulated import SimulatedCluster

_VALUES = [b"%010000d" % number for number in range(200)]
_BYTES_MAX = 512 * 1024


def test_a_read_does_not_copy_the_rest_of_the_replies() -> None:
    with SimulatedCluster(nodes=1).client(single_connection_client=True) as db:
        connection: Any = db.connection
        connection.send_packed_command(connection.pack_commands(("ECHO", one) for one in _VALUES))
        assert connection.read_response() == _VALUES[0]
        tracemalloc.start()
        try:
            for value in _VALUES[1:20]:
                assert connection.read_response() == value
            only = tracemalloc.Filter(True, "*/simulated_lines.py")
            traces = tracemalloc.take_snapshot().filter_traces([only]).traces
        finally:
            tracemalloc.stop()
        assert sum(one.size for one in traces) < _BYTES_MAX
        assert [connection.read_response() for _ in _VALUES[20:]] == _VALUES[20:]


def test_the_parser_for_asyncio_gets_the_replies_in_parts() -> None:
    async def read() -> None:
        async with SimulatedCluster(nodes=1).async_client(single_connection_client=True) as db:
            connection: Any = db.connection
            commands = connection.pack_commands(("ECHO", one) for one in _VALUES)
            await connection.send_packed_command(commands)
            for value in _VALUES:
                assert await connection.read_response() == value
                assert connection._parser._reader.len() < _BYTES_MAX

    asyncio.run(read())


def test_a_reply_in_many_parts_takes_no_virtual_time() -> None:
    cluster = SimulatedCluster(nodes=1)

    async def read() -> None:
        async with cluster.async_client(socket_read_size=16) as db:
            await db.ping()
            before = cluster.now
            assert await db.echo(_VALUES[0]) == _VALUES[0]
            assert cluster.now == before

    asyncio.run(read())


def test_a_subscriber_finds_messages_that_its_parser_has_not_got_yet() -> None:
    with SimulatedCluster(nodes=1).client(socket_read_size=1) as db, db.pubsub() as subscriber:
        subscriber.subscribe("news")
        assert subscriber.get_message(timeout=1)["type"] == "subscribe"
        texts = [b"a", b"b", b"c"]
        for text in texts:
            db.publish("news", text)
        assert [subscriber.get_message()["data"] for _ in texts] == texts
        assert subscriber.get_message() is None
