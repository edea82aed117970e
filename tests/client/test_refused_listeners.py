"""A connection goes on serving ordinary commands after a refused MONITOR or SUBSCRIBE, and after an
UNSUBSCRIBE without subscriptions."""

import asyncio
import inspect
from contextlib import closing

import pytest
import redis

import quoit
from quoit.client.simulated import SimulatedCluster
from quoit.client.simulated_lines import _Channel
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


@pytest.fixture
def cluster(monkeypatch):
    """A cluster that applies the first INCRBY, and loses its reply."""
    cluster, send, lost = SimulatedCluster(nodes=1), _Channel.sendall, []

    def sendall(channel, data):
        send(channel, data)
        if b"INCRBY" in data and not lost:
            lost.append(data)
            cluster.run(0.3)
            channel.close()
            channel.pipe.replies.clear()

    monkeypatch.setattr(_Channel, "sendall", sendall)
    yield cluster
    assert lost


@pytest.mark.parametrize("kind", ["client", "async_client"])
@pytest.mark.parametrize("single", [False, True])
@pytest.mark.parametrize(
    "command", ["UNSUBSCRIBE", "PUNSUBSCRIBE a*", "SUNSUBSCRIBE a", "UNSUBSCRIBE a b"]
)
def test_a_write_is_repeated_after_a_needless_unsubscribe(cluster, kind, single, command):
    async def run(db):
        assert (await _done(db.execute_command(*command.split())))[-1] == 0
        assert await _done(db.incr("n")) == 1
        assert await _done(db.get("n")) == b"1"

    asyncio.run(run(getattr(cluster, kind)(protocol=2, single_connection_client=single)))


def test_an_unsubscribe_with_several_replies_has_one_number(cluster):
    db = cluster.client(protocol=2, single_connection_client=True)
    db.execute_command("UNSUBSCRIBE", "a", "b")
    assert db.connection.read_response() == [b"unsubscribe", b"b", 0]
    assert db.incr("n") == 1
    assert db.get("n") == b"1"


@pytest.mark.parametrize("kind", ["client", "async_client"])
@pytest.mark.parametrize("watches", [False, True])
@pytest.mark.parametrize("words", [("UNSUBSCRIBE", "a", "b"), ("punsubscribe a b", "c")])
def test_a_command_in_memory_gets_no_reply_to_an_unsubscribe(quoit_memory, kind, watches, words):
    async def run(db):
        if watches:
            await _done(db.execute_command("WATCH", "n"))
        assert (await _done(db.execute_command(*words)))[1] == b"a"
        assert await _done(db.incr("n")) == 1
        await _done(db.execute_command("MULTI"))
        assert await _done(db.execute_command("EXEC")) == (None if watches else [])

    asyncio.run(run(getattr(quoit_memory, kind)(protocol=2, single_connection_client=True)))
