"""A write is sent once, unless it is certain that nothing was changed."""

import asyncio
import signal
import threading
import time
from collections.abc import Callable
from typing import Any

import hiredis
import pytest
import redis

import quoit
from quoit.client.careful import READS, async_retry, sync_retry
from quoit.client.packing import Packer
from quoit.data import commands as data_commands
from quoit.data.table import COMMANDS
from quoit.gateways.resp import commands as own_commands
from tests.client.fake import (
    HANG_UP,
    SILENCE,
    STAND_STILL,
    STOP_READING,
    FakeNode,
    shorten_time_out,
)
from tests.real.nodes import PATIENCE_S, until

Connect = Callable[..., Any]

FILLED = (data_commands, own_commands)
NOT_REPEATED = {
    "ACL", "DISCARD", "EXEC", "LATENCY", "MODULE", "MONITOR", "MULTI", "QUIT", "QUOIT", "RESET", "SLOWLOG",
    "WAIT", "WAITAOF",
}  # fmt: skip
"""Harmless as well, but they belong to their connection, or nobody would miss a repetition."""
LARGE = bytes(32_000_000)
"""More than the buffers of two sockets hold."""
DOWN = b"-CLUSTERDOWN shard 0 has no leader; nothing was changed, try again\r\n"
AGAIN = b"-TRYAGAIN this command changed nothing; send it again\r\n"
UNKNOWN = b"-UNKNOWN maybe applied: the outcome of this write was not learned in time\r\n"


def time_out_for(answer: bytes) -> float:
    """A time-out that ends a silence, and nothing else."""
    return 1 if answer == SILENCE else PATIENCE_S


def both(first: FakeNode, second: FakeNode) -> str:
    return f"redis://{first.address},{second.address}"


@pytest.mark.parametrize("answer", [HANG_UP, SILENCE, UNKNOWN])
def test_a_write_without_a_clear_answer_is_not_sent_again(connect: Connect, answer: bytes) -> None:
    first, second = FakeNode(answer), FakeNode()
    db = connect(both(first, second), socket_timeout=time_out_for(answer))
    with pytest.raises(quoit.OutcomeUnknown, match="maybe applied"):
        db.incr("n")
    until(lambda: first.names, "the command")
    assert first.names + second.names == [b"INCRBY"]


def test_the_next_command_goes_to_another_node(connect: Connect) -> None:
    first, second = FakeNode(HANG_UP), FakeNode(b":1\r\n")
    db = connect(both(first, second))
    with pytest.raises(quoit.OutcomeUnknown):
        db.incr("n")
    assert db.incr("n") == 1
    assert second.names == [b"INCRBY"]


def test_a_retry_policy_of_the_caller_cannot_repeat_a_write(connect: Connect) -> None:
    node = FakeNode(HANG_UP)
    policy = redis.retry.Retry(redis.backoff.NoBackoff(), 3)
    db = connect(f"redis://{node.address}", retry=policy, retry_on_error=[redis.ConnectionError])
    with pytest.raises(quoit.OutcomeUnknown):
        db.incr("n")
    assert node.names == [b"INCRBY"]


@pytest.mark.parametrize("transaction", [False, True])
def test_an_error_that_the_caller_wants_to_retry_repeats_no_other_write(
    connect: Connect, transaction: bool
) -> None:
    queued = [b"+OK\r\n", b"+QUEUED\r\n", b"+QUEUED\r\n", b"*2\r\n:1\r\n" + AGAIN]
    node = FakeNode(*(queued if transaction else [b":1\r\n", AGAIN]))
    db = connect(f"redis://{node.address}", retry_on_error=[redis.ResponseError])
    # For asyncio, redis-py 6.4 drops the server's text from the message.
    with pytest.raises(redis.ResponseError, match=r"Command # 2 \(DECRBY m 1\)"):
        db.pipeline(transaction=transaction).incr("n").decr("m").execute()
    assert node.names.count(b"INCRBY") == 1


def test_a_transaction_is_not_retried_without_its_watch(connect: Connect) -> None:
    node = FakeNode(b"+OK\r\n", b"+OK\r\n", b"+QUEUED\r\n", b"_\r\n")
    policy = redis.retry.Retry(redis.backoff.NoBackoff(), 1, (redis.RedisError,))
    pipeline = connect(f"redis://{node.address}", retry=policy).pipeline()
    pipeline.watch("n")
    pipeline.multi()
    with pytest.raises(redis.WatchError):
        pipeline.set("n", 1).execute()
    assert node.names == [b"WATCH", b"MULTI", b"SET", b"EXEC"]


def test_a_write_that_was_refused_as_a_whole_is_retried_if_the_caller_wants_that(
    connect: Connect,
) -> None:
    aborted = [b"+OK\r\n", AGAIN, b"-EXECABORT Transaction discarded\r\n"]
    node = FakeNode(AGAIN, b":1\r\n", *aborted, b"+OK\r\n", b"+QUEUED\r\n", b"*1\r\n:2\r\n")
    db = connect(f"redis://{node.address}", retry_on_error=[redis.ResponseError])
    assert db.incr("n") == 1
    assert db.pipeline().incr("n").execute() == [2]


@pytest.mark.parametrize("name", ["EVAL", "EVALSHA", "FCALL", "eval", "FCALL limit"])
def test_a_script_that_returns_an_error_is_not_retried(connect: Connect, name: str) -> None:
    """Its writes stay. Only an error that servers raise themselves proves that it has not run."""
    node = FakeNode(
        b"-READONLY You can't write against a replica\r\n", b"-LIMIT too many requests\r\n"
    )
    db = connect(f"redis://{node.address}", retry_on_error=[redis.ResponseError])
    with pytest.raises(redis.ResponseError, match="too many requests"):
        db.execute_command(name, "limit", 1, "n")
    assert len(node.names) == 2


@pytest.mark.usefixtures("one_time_out")
@pytest.mark.parametrize("answer", [HANG_UP, SILENCE, DOWN])
def test_a_read_goes_to_another_node(connect: Connect, answer: bytes) -> None:
    first, second = FakeNode(answer), FakeNode(b"$1\r\nv\r\n")
    assert connect(both(first, second), socket_timeout=time_out_for(answer)).get("k") == b"v"
    until(lambda: first.names, "the command")
    assert (first.names, second.names) == ([b"GET"], [b"GET"])


def test_a_write_that_was_refused_by_a_node_without_the_others_goes_to_another_node(
    connect: Connect,
) -> None:
    first, second = FakeNode(DOWN), FakeNode(b":1\r\n")
    assert connect(both(first, second)).incr("n") == 1


@pytest.mark.slow
def test_a_write_that_was_not_sent_completely_goes_to_another_node(connect: Connect) -> None:
    first, second = FakeNode(STOP_READING), FakeNode()
    assert connect(both(first, second)).set("k", LARGE) is True
    assert (first.names, second.names) == ([], [b"SET"])


@pytest.mark.slow
@pytest.mark.usefixtures("one_time_out")
def test_the_rest_of_a_write_does_not_arrive_after_it_was_sent_elsewhere(connect: Connect) -> None:
    first, second = FakeNode(STAND_STILL), FakeNode()
    assert connect(both(first, second), socket_timeout=1).set("k", LARGE) is True
    first.resume.set()
    assert first.ended.wait(PATIENCE_S)
    assert (first.names, second.names) == ([], [b"SET"])


@pytest.mark.slow
def test_a_transaction_that_was_not_sent_completely_goes_to_another_node(connect: Connect) -> None:
    first = FakeNode(b"+OK\r\n", STOP_READING)
    second = FakeNode(b"+OK\r\n", b"+QUEUED\r\n", b"*1\r\n+OK\r\n")
    pipeline = connect(both(first, second)).pipeline(transaction=True)
    pipeline.set("k", LARGE)
    assert pipeline.execute() == [True]
    assert second.names == [b"MULTI", b"SET", b"EXEC"]


@pytest.mark.slow
def test_a_pipeline_that_was_not_sent_completely_is_not_sent_again(connect: Connect) -> None:
    first, second = FakeNode(b":1\r\n", STOP_READING), FakeNode()
    pipeline = connect(both(first, second)).pipeline(transaction=False)
    pipeline.incr("n")
    pipeline.set("k", LARGE)
    with pytest.raises(quoit.OutcomeUnknown):
        pipeline.execute()
    assert (first.names, second.names) == ([b"INCRBY"], [])


@pytest.mark.parametrize("transaction", [False, True])
@pytest.mark.parametrize("answer", [HANG_UP, UNKNOWN])
def test_a_pipeline_with_a_write_is_not_sent_again(
    connect: Connect, answer: bytes, transaction: bool
) -> None:
    first, second = FakeNode(b"+OK\r\n", b"+QUEUED\r\n", b"+QUEUED\r\n", answer), FakeNode()
    pipeline = connect(both(first, second)).pipeline(transaction=transaction)
    for _ in range(2 if transaction else 4):
        pipeline.incr("n")
    with pytest.raises(quoit.OutcomeUnknown):
        pipeline.execute()
    assert len(first.asked) == 4
    assert second.asked == []


def test_a_pipeline_of_reads_goes_to_another_node(connect: Connect) -> None:
    first, second = FakeNode(b"$1\r\na\r\n", HANG_UP), FakeNode(b"$1\r\na\r\n", b"$1\r\nb\r\n")
    pipeline = connect(both(first, second)).pipeline(transaction=False)
    pipeline.get("a")
    pipeline.get("b")
    assert pipeline.execute() == [b"a", b"b"]


def test_a_refused_transaction_goes_to_another_node(connect: Connect) -> None:
    first = FakeNode(b"+OK\r\n", b"+QUEUED\r\n", DOWN)
    second = FakeNode(b"+OK\r\n", b"+QUEUED\r\n", b"*1\r\n:1\r\n")
    pipeline = connect(both(first, second)).pipeline()
    pipeline.incr("n")
    assert pipeline.execute() == [1]


def test_a_partly_refused_pipeline_is_not_sent_again_and_the_next_one_goes_elsewhere(
    connect: Connect,
) -> None:
    first, second = FakeNode(b":1\r\n", DOWN), FakeNode(b":2\r\n", b":3\r\n")
    db = connect(both(first, second))
    pipeline = db.pipeline(transaction=False)
    pipeline.incr("n")
    pipeline.incr("n")
    with pytest.raises(redis.exceptions.ClusterDownError):
        pipeline.execute()
    assert second.asked == []
    pipeline.incr("n")
    pipeline.incr("n")
    assert pipeline.execute() == [2, 3]


@pytest.mark.parametrize("answer", [HANG_UP, DOWN])
def test_keys_that_were_watched_on_a_lost_connection_count_as_changed(
    connect: Connect, answer: bytes
) -> None:
    first, second = FakeNode(b"+OK\r\n", answer), FakeNode()
    pipeline = connect(both(first, second)).pipeline()
    pipeline.watch("k")
    with pytest.raises(redis.WatchError):
        pipeline.get("k")
    assert b"GET" not in second.names


def test_a_transaction_does_not_run_without_the_keys_that_it_watches(connect: Connect) -> None:
    first, second = FakeNode(b"+OK\r\n", HANG_UP), FakeNode()
    pipeline = connect(both(first, second)).pipeline()
    pipeline.watch("k")
    with pytest.raises(quoit.OutcomeUnknown):
        pipeline.incr("n")
    pipeline.multi()
    pipeline.incr("k")
    with pytest.raises(redis.WatchError):
        pipeline.execute()
    assert b"EXEC" not in second.names


def test_a_health_check_does_not_open_a_new_connection_while_keys_are_watched(
    connect: Connect,
) -> None:
    first = FakeNode(b"+OK\r\n", HANG_UP)
    second = FakeNode(b"+PONG\r\n", b"+OK\r\n", b"+QUEUED\r\n", b"*1\r\n:1\r\n")
    pipeline = connect(both(first, second)).pipeline()
    pipeline.watch("k")
    pipeline.connection.health_check_interval = 1e-9
    pipeline.multi()
    pipeline.incr("k")
    with pytest.raises(redis.WatchError):
        pipeline.execute()
    assert first.names == [b"WATCH", b"PING"]
    assert b"EXEC" not in second.names


@pytest.mark.slow
def test_the_outcome_of_a_watched_transaction_is_unknown_if_its_node_hangs(
    connect: Connect,
) -> None:
    node = FakeNode(b"+OK\r\n", b"+OK\r\n", b"+QUEUED\r\n", SILENCE)
    db = connect(f"redis://{node.address}")
    pipeline = db.pipeline()
    pipeline.watch("k")
    shorten_time_out(pipeline.connection)
    pipeline.connection.socket_connect_timeout = 0.5
    node.greeting = SILENCE
    pipeline.multi()
    pipeline.incr("k")
    with pytest.raises(quoit.OutcomeUnknown):
        pipeline.execute()
    until(lambda: b"EXEC" in node.names, "the transaction")
    assert node.names == [b"WATCH", b"MULTI", b"INCRBY", b"EXEC"]


@pytest.mark.parametrize("command", ["GET", "INCR"])
def test_a_time_limit_of_the_program_ends_the_command(command: str) -> None:
    def ring(number: int, frame: object) -> None:
        raise TimeoutError("the program's own")

    def end() -> None:
        while not node.asked:
            time.sleep(0.01)
        signal.pthread_kill(program, signal.SIGALRM)

    program = threading.get_ident()
    node = FakeNode(SILENCE)
    db = quoit.connect(f"redis://{node.address}")
    before = signal.signal(signal.SIGALRM, ring)
    try:
        threading.Thread(target=end, daemon=True).start()
        with pytest.raises(TimeoutError, match="the program's own"):
            db.execute_command(command, "k")
    finally:
        signal.signal(signal.SIGALRM, before)
    assert node.names == [command.encode()]


@pytest.mark.slow
def test_a_write_that_was_sent_just_after_the_time_out_is_not_sent_again(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async def drain(writer: asyncio.StreamWriter) -> None:
        while writer.transport.get_write_buffer_size():
            await asyncio.sleep(0)
        # The cables of a ProcessCluster use streams, too.
        if waiting and writer.get_extra_info("peername")[1] == node.port:
            waiting.clear()
            raise TimeoutError

    async def write() -> None:
        db = quoit.connect_async(f"redis://{node.address}")
        await db.ping()
        monkeypatch.setattr(asyncio.StreamWriter, "drain", drain)
        with pytest.raises(quoit.OutcomeUnknown):
            await db.set("k", LARGE)
        await db.aclose()

    waiting = [True]
    node = FakeNode()
    asyncio.run(write())
    assert node.names.count(b"SET") <= 1


def test_a_connection_with_an_unread_reply_is_not_used_again() -> None:
    node = FakeNode(SILENCE)
    pool = quoit.connect(f"redis://{node.address}").connection_pool
    connection = pool.get_connection()
    connection.send_command("GET", "k")
    pool.release(connection)
    assert pool.get_connection() is connection
    assert len(node.open) == 2


def test_the_time_out_of_an_interrupted_blocking_command_is_for_no_other_command() -> None:
    node = FakeNode(SILENCE)
    db = quoit.connect(f"redis://{node.address}", socket_timeout=77)
    connection = db.connection_pool.get_connection()
    connection.send_command("BLPOP", "k", 0)  # An exception comes before the reply is read.
    until(lambda: node.asked, "the command")
    db.connection_pool.release(connection)
    for _ in range(2):
        db.get("k")
        assert connection.socket_timeout == 77


def test_commands_of_a_lost_transaction_are_not_run_alone(connect: Connect) -> None:
    first, second = FakeNode(b"+OK\r\n", HANG_UP), FakeNode()
    one = connect(both(first, second), decode_responses=True).client()
    one.execute_command("MULTI")
    with pytest.raises(quoit.OutcomeUnknown):
        one.incr("n")
    with pytest.raises(redis.WatchError, match="begin it again"):
        one.incr("n")
    assert one.execute_command("DISCARD") == "OK"
    assert second.names == []
    one.incr("n")
    assert second.names == [b"INCRBY"]


def test_a_refused_exec_is_not_sent_again_without_its_transaction(connect: Connect) -> None:
    first, second = FakeNode(b"+OK\r\n", b"+QUEUED\r\n", DOWN), FakeNode(DOWN)
    one = connect(both(first, second)).client()
    one.execute_command("MULTI")
    one.execute_command("SET", "k", "v")
    with pytest.raises(redis.WatchError, match="begin it again"):
        one.execute_command("EXEC")
    assert second.names == []
    # A later command that is refused goes to another node as usual.
    first.answers.append(b":1\r\n")
    assert one.incr("n") == 1


def test_an_asyncio_client_can_be_used_in_several_event_loops() -> None:
    node = FakeNode()
    db = quoit.connect_async(f"redis://{node.address}")
    single = db.client()

    async def work() -> None:
        await db.set("k", "v")
        await single.set("k", "v")

    async def end() -> None:
        await single.aclose()
        await db.aclose()

    for step in (work, work, end):
        asyncio.run(step())
    assert node.names == [b"SET"] * 4


def test_the_answer_to_an_interrupted_unwatch_is_for_no_other_command() -> None:
    node = FakeNode(b"$1\r\nv\r\n")
    one: Any = quoit.connect(f"redis://{node.address}").client()
    one.connection.disconnect()
    one.connection.send_command("UNWATCH")  # An exception comes before the reply is read.
    assert one.get("k") == b"v"


def test_a_pooled_client_can_send_a_transaction_as_single_commands(connect: Connect) -> None:
    node = FakeNode()
    db = connect(f"redis://{node.address}")
    for name in ("WATCH", "GET", "MULTI", "GET", "EXEC"):
        db.execute_command(name, "k")
    assert len(node.open) == 1


def test_a_transaction_that_an_exception_ended_is_left_to_nobody(connect: Connect) -> None:
    node = FakeNode()
    db = connect(f"redis://{node.address}")
    with pytest.raises(KeyboardInterrupt), db.client() as one:
        one.execute_command("MULTI")
        raise KeyboardInterrupt
    db.get("k")
    assert len(node.open) == 2


def test_a_new_connection_uses_the_selected_database(connect: Connect) -> None:
    first, second = FakeNode(b"-ERR DB index is out of range\r\n", HANG_UP), FakeNode()
    one = connect(both(first, second)).client()
    one.select(3)
    with pytest.raises(redis.ResponseError):
        one.execute_command("select", 99)
    one.get("k")
    assert [b"SELECT", b"3"] in second.greetings


@pytest.mark.parametrize("words", [("SELECT 3",), (b"select 3",), ("Select", 3)])
def test_a_new_connection_uses_the_database_however_select_was_spelled(
    connect: Connect, words: tuple[Any, ...]
) -> None:
    first, second = FakeNode(HANG_UP), FakeNode()
    one = connect(both(first, second)).client()
    if words[0] != "SELECT 3":
        first.answers.appendleft(b"+OK\r\n")  # The node knows only capitals as a greeting.
    one.execute_command(*words)
    one.get("k")
    assert [b"SELECT", b"3"] in second.greetings


@pytest.mark.parametrize("words", [("WATCH k",), ("Watch", "k"), ("Multi",)])
def test_a_transaction_ends_with_its_connection_however_it_was_spelled(
    connect: Connect, words: tuple[Any, ...]
) -> None:
    first, second = FakeNode(b"+OK\r\n", HANG_UP), FakeNode()
    one = connect(both(first, second)).client()
    one.execute_command(*words)
    with pytest.raises(redis.WatchError):
        one.get("k")
    assert second.names == []


def test_hiredis_gets_no_numbers(monkeypatch: pytest.MonkeyPatch) -> None:
    packed: list[Any] = []
    monkeypatch.setattr(hiredis, "pack_command", packed.append)
    Packer().pack("CLIENT INFO", 1, 1.5, "a", b"b", bytearray(b"c"), memoryview(b"d"))
    assert packed == [(b"CLIENT", b"INFO", b"1", b"1.5", "a", b"b", b"c", b"d")]


@pytest.mark.parametrize("transaction", [False, True])
def test_a_pipeline_tells_why_the_node_closed_the_connection(
    connect: Connect, transaction: bool
) -> None:
    refusal = b"-ERR Protocol error: the limit is 16777216\r\n"
    replies = (b"+OK\r\n", b"+QUEUED\r\n") if transaction else (b"+OK\r\n",)
    node = FakeNode(*replies, refusal, HANG_UP)
    pipeline = connect(f"redis://{node.address}").pipeline(transaction=transaction)
    pipeline.set("a", 1).set("k", "large").set("b", 1)
    expected = redis.DataError if transaction else quoit.OutcomeUnknown
    with pytest.raises(expected, match="the limit is 16777216"):
        pipeline.execute()


def test_the_commands_that_are_repeated_are_those_that_write_nothing() -> None:
    harmless = {
        name.decode() for name, spec in COMMANDS.items() if not (spec.write or spec.unsupported)
    }
    known = {name.decode() for name in COMMANDS}
    assert sorted(READS & known - harmless) == []
    assert sorted(harmless - READS) == sorted(NOT_REPEATED)


def test_a_refusal_says_nothing_about_the_first_attempt_of_a_pipeline(connect: Connect) -> None:
    first, second = FakeNode(HANG_UP, b":1\r\n"), FakeNode(DOWN)
    first.once = second.once = b":1\r\n"
    assert connect(both(first, second)).pipeline(transaction=False).incr("n").execute() == [1]
    assert first.greetings[-1][4] == b"AGAIN"


def test_the_pauses_between_attempts_have_no_end() -> None:
    """A command that blocks for days may lose its connection every minute."""
    for policy in (sync_retry(), async_retry()):
        assert 0 <= policy._backoff.compute(5000) <= 0.5


def test_none_is_no_time_limit(connect: Connect) -> None:
    assert connect(f"redis://{FakeNode().address}", wait=None).set("k", "v")


def test_a_health_check_does_not_break_a_transaction_of_single_commands(connect: Connect) -> None:
    node = FakeNode()
    one = connect(f"redis://{node.address}").client()
    one.execute_command("MULTI")
    one.connection.health_check_interval = 1e-9
    one.set("k", "v")
    one.execute_command("EXEC")
    assert node.names == [b"MULTI", b"SET", b"EXEC"]


def test_a_health_check_does_not_keep_a_pipeline_from_ending(connect: Connect) -> None:
    node = FakeNode(b"+OK\r\n", HANG_UP)
    with pytest.raises(KeyError), connect(f"redis://{node.address}").pipeline() as pipeline:
        pipeline.watch("k")
        pipeline.connection.health_check_interval = 1e-9
        raise KeyError


@pytest.mark.parametrize("begin", [("WATCH", "k"), ("MULTI",)])
@pytest.mark.parametrize("is_lost", [False, True])
def test_reset_ends_a_transaction_and_selects_the_first_database(
    connect: Connect, begin: tuple[str, ...], is_lost: bool
) -> None:
    node = FakeNode(b"+OK\r\n", *[HANG_UP] * is_lost, b"+RESET\r\n", HANG_UP, b"$1\r\nv\r\n")
    one = connect(f"redis://{node.address}").client()
    one.select(3)
    one.execute_command(*begin)
    one.reset()
    node.greetings.clear()
    assert one.get("k") == b"v"
    assert [b"SELECT", b"3"] not in node.greetings


def test_nobody_gets_the_reply_to_a_read_whose_own_time_was_over() -> None:
    node = FakeNode(SILENCE)

    async def main() -> None:
        url = f"redis://{node.address}"
        async with quoit.connect_async(url, single_connection_client=True) as db:
            connection: Any = db.connection
            await connection.send_command("BLPOP", "queue", 0)
            assert await connection.read_response(timeout=0.001) is None
            until(lambda: not node.answers)
            node.open[0].sendall(b"+late\r\n")
            assert await db.get("k") == b"OK"

    asyncio.run(main())


@pytest.mark.skipif(redis.VERSION < (5, 3), reason="redis-py 5.3 has introduced this")
def test_a_write_keeps_its_reply_if_a_new_token_cannot_be_sent(connect: Connect) -> None:
    from redis.auth.token import SimpleToken

    node = FakeNode()
    db = connect(f"redis://{node.address}")
    db.get("k")
    (connection,) = db.connection_pool._available_connections
    connection.set_re_auth_token(SimpleToken("new", -1, 0, {"oid": "default"}))
    node.unlucky = 1
    assert db.set("k", "v") is True
    assert db.get("k") == b"OK"


@pytest.mark.skipif(redis.VERSION < (5, 3), reason="redis-py 5.3 has introduced this")
def test_a_command_that_has_its_reply_does_not_wait_for_a_login(connect: Connect) -> None:
    """A node that freezes at that moment would take the command beyond `wait`."""
    from redis.auth.token import SimpleToken

    node = FakeNode()
    db = connect(f"redis://{node.address}")
    db.get("k")
    (connection,) = db.connection_pool._available_connections
    connection.set_re_auth_token(SimpleToken("new", -1, 0, {"oid": "default"}))
    node.greetings.clear()
    assert db.set("k", "v") is True
    assert node.greetings == []
    assert db.get("k") == b"OK"
    assert len(node.open) == 2
