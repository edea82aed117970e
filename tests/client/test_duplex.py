"""Long pipelines on a server that reads no further while its replies are not read."""

import asyncio
import socket
from collections.abc import Callable
from contextlib import suppress
from typing import Any

import pytest
import redis
from redis._parsers import _RESP3Parser

import quoit
from quoit.client import duplex
from tests.client.fake import HANG_UP, STAND_STILL, FakeNode
from tests.known_limits import limit

Connect = Callable[..., Any]

COUNT = 400
VALUE = bytes(64 * 1024)
"""COUNT of these are more than the buffers of two sockets hold."""


def _answers() -> list[bytes]:
    return [b"$%d\r\n%s%06d\r\n" % (len(VALUE) + 6, VALUE, number) for number in range(COUNT)]


def _exchange(db: Any) -> list[bytes]:
    pipeline = db.pipeline(transaction=False)
    for _ in range(COUNT):
        pipeline.getset("k", VALUE)
    return [reply[-6:] for reply in pipeline.execute()]


@pytest.mark.slow
def test_a_client_reads_while_it_sends_a_long_pipeline(connect: Connect) -> None:
    node = FakeNode(*_answers())
    db = connect(f"redis://{node.address}")
    assert _exchange(db) == [b"%06d" % number for number in range(COUNT)]
    assert db.set("k", "v") is True, "the connection goes on as before"


def test_a_long_pipeline_needs_no_poll(monkeypatch: pytest.MonkeyPatch, connect: Connect) -> None:
    """Eventlet removes select.poll."""
    monkeypatch.setattr(duplex, "select", object())
    pipeline = connect(f"redis://{FakeNode().address}").pipeline(transaction=False)
    for _ in range(100):
        pipeline.set("k", bytes(10_000))
    assert pipeline.execute() == [True] * 100


@pytest.mark.slow
@limit("without poll(), a client does not read while it sends", quoit.OutcomeUnknown)
def test_early_replies_are_read_without_poll(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(duplex, "select", object())
    with quoit.connect(f"redis://{FakeNode(*_answers()).address}", socket_timeout=0.3) as db:
        assert len(_exchange(db)) == COUNT


@pytest.mark.slow
def test_the_parser_of_redis_py_gets_the_early_replies_too() -> None:
    node = FakeNode(*_answers())
    with quoit.connect(f"redis://{node.address}", parser_class=_RESP3Parser) as db:
        assert _exchange(db) == [b"%06d" % number for number in range(COUNT)]
        assert db.set("k", "v") is True


@pytest.mark.slow
def test_a_long_pipeline_on_a_node_that_stands_still_ends_with_an_unknown_outcome(
    connect: Connect,
) -> None:
    node = FakeNode(b"$1\r\na\r\n", STAND_STILL)
    db = connect(f"redis://{node.address}", socket_timeout=1)
    with pytest.raises(quoit.OutcomeUnknown):
        _exchange(db)
    node.resume.set()


@pytest.mark.slow
def test_a_client_reads_while_it_sends_a_few_large_commands(connect: Connect) -> None:
    value = bytes(12 * 1024 * 1024)
    node = FakeNode(*[b"$%d\r\n%s\r\n" % (len(value), value)] * 2)
    pipeline = connect(f"redis://{node.address}").pipeline(transaction=False)
    for _ in range(2):
        pipeline.getset("k", value)
    assert [len(reply) for reply in pipeline.execute()] == [len(value)] * 2


class _Refusing(FakeNode):
    """Refuses a value as a node does: it answers, ends its side of the connection, and reads the rest."""

    def _answer(self, client: socket.socket, command: list[Any]) -> bool:
        if command[0] != b"MULTI":
            return super()._answer(client, command)
        client.sendall(b"+OK\r\n-ERR Protocol error: the limit is 16777216\r\n")
        client.shutdown(socket.SHUT_WR)
        while client.recv(65536):
            pass
        return False


def test_a_long_transaction_tells_why_the_node_refused_it(connect: Connect) -> None:
    pipeline = connect(f"redis://{_Refusing().address}", retry=None).pipeline()
    for _ in range(COUNT):
        pipeline.set("k", VALUE)
    with pytest.raises(redis.DataError, match="the limit is"):
        pipeline.execute()


def test_a_blocking_command_extends_the_time_for_sending_the_rest_of_its_pipeline(
    connect: Connect,
) -> None:
    """A node reads only so many commands while the first one waits."""
    time_outs = []

    class Node(FakeNode):
        def _answer(self, client: socket.socket, command: list[Any]) -> bool:
            if command[0] == b"BLPOP":
                time_outs.append(connection.socket_timeout)
            return super()._answer(client, command)

    node = Node()
    db = connect(f"redis://{node.address}", socket_timeout=100)
    db.set("k", "v")
    (connection,) = db.connection_pool._available_connections
    for answers in ([b"_\r\n"], [HANG_UP]):
        node.answers.extend(answers)
        pipeline = db.pipeline(transaction=False)
        pipeline.blpop(["q"], 20)
        for _ in range(COUNT):
            pipeline.set("k", VALUE)
        with suppress(quoit.OutcomeUnknown):
            pipeline.execute()
        assert (time_outs.pop(), connection.socket_timeout) == (120, 100)


@pytest.mark.slow
@pytest.mark.parametrize("options", [{}, {"parser_class": _RESP3Parser}], ids=["hiredis", "python"])
def test_replies_keep_their_order_if_several_pipelines_are_sent_before_the_first_read(
    options: dict[str, Any],
) -> None:
    node = FakeNode(*_answers(), *reversed(_answers()))
    with quoit.connect(f"redis://{node.address}", single_connection_client=True, **options) as db:
        connection: Any = db.connection
        for _ in range(2):
            connection.send_packed_command(connection.pack_commands([("ECHO", VALUE)] * COUNT))
        numbers = [int(connection.read_response()[-6:]) for _ in range(2 * COUNT)]
        assert numbers == [*range(COUNT), *reversed(range(COUNT))]
        assert db.set("k", "v") is True


def test_a_long_pipeline_accepts_a_time_out_of_a_year(connect: Connect) -> None:
    db = connect(f"redis://{FakeNode().address}", socket_timeout=365 * 86400)
    assert db.pipeline(transaction=False).set("a", VALUE).set("b", VALUE).execute() == [True] * 2


def test_a_long_pipeline_is_sent_again_if_another_thread_has_just_closed_its_client(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    node = FakeNode()
    node.once = b":1\r\n"
    send = duplex._send

    def close_and_send(*args: Any) -> Any:
        monkeypatch.setattr(duplex, "_send", send)
        db.close()
        yield from send(*args)

    monkeypatch.setattr(duplex, "_send", close_and_send)
    with quoit.connect(f"redis://{node.address}") as db:
        pipeline = db.pipeline(transaction=False).set("a", VALUE).set("b", VALUE)
        assert pipeline.execute() == [True] * 2
    assert node.names == [b"SET"] * 2


@pytest.mark.slow
def test_a_client_reads_while_it_sends_a_pipeline_in_one_chunk() -> None:
    node = FakeNode(*_answers())
    with quoit.connect(f"redis://{node.address}", single_connection_client=True) as db:
        connection: Any = db.connection
        chunks = connection.pack_commands([("ECHO", VALUE)] * COUNT)
        connection.send_packed_command([b"".join(chunks)])
        assert [int(connection.read_response()[-6:]) for _ in range(COUNT)] == list(range(COUNT))


@pytest.mark.slow
def test_an_asyncio_client_reads_while_it_sends_a_pipeline_behind_unread_replies() -> None:
    node = FakeNode(*_answers())

    async def exchange() -> list[int]:
        url = f"redis://{node.address}"
        async with quoit.connect_async(url, single_connection_client=True) as db:
            connection: Any = db.connection
            await connection.send_packed_command(connection.pack_commands([("GET", "k")] * 10))
            async with asyncio.timeout(30):
                while connection._writer.transport.is_reading():
                    await asyncio.sleep(0.001)
            rest = [("ECHO", VALUE)] * (COUNT - 10)
            await connection.send_packed_command(connection.pack_commands(rest))
            return [int((await connection.read_response())[-6:]) for _ in range(COUNT)]

    assert asyncio.run(exchange()) == list(range(COUNT))


@pytest.mark.slow
def test_another_task_does_not_send_into_the_middle_of_a_long_subscription() -> None:
    node = FakeNode()
    channels = [b"%d%s" % (number, VALUE) for number in range(COUNT // 4)]

    async def subscribe() -> None:
        async with quoit.connect_async(f"redis://{node.address}") as db, db.pubsub() as subscriber:
            await subscriber.subscribe("first")
            connection: Any = subscriber.connection
            sock = connection._writer.get_extra_info("socket")
            sock.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, len(VALUE) // 2)
            # Pack a long command into several chunks, as redis-py 7 does.
            connection._command_packer = None
            async with asyncio.timeout(30):
                await asyncio.gather(subscriber.subscribe(*channels), subscriber.subscribe("last"))
                while len(node.asked) < 3:
                    await asyncio.sleep(0.001)

    asyncio.run(subscribe())
    assert [command[1:] for command in node.asked] == [[b"first"], channels, [b"last"]]


@pytest.mark.slow
def test_single_commands_time_out_if_the_program_reads_no_replies() -> None:
    """docs/how-to/errors.md states this limit."""
    node = FakeNode(*_answers()[:1] * 10 * COUNT)
    with quoit.connect(f"redis://{node.address}", single_connection_client=True) as db:
        connection: Any = db.connection
        connection._sock.settimeout(0.2)

        def send_all() -> None:
            for _ in range(10 * COUNT):
                connection.send_command("ECHO", VALUE)

        with pytest.raises(redis.TimeoutError):
            send_all()
