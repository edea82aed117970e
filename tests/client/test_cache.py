"""redis-py's cache: it answers reads by itself, and hears of every change."""

import asyncio
import copy
import os
import random
import sys
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import redis
from redis._parsers import _RESP3Parser
from redis.backoff import NoBackoff
from redis.retry import Retry

import quoit
from quoit.client import memory, numbers
from quoit.client.simulated import SimulatedCluster
from quoit.client.store import Pipe, store_named
from tests.client import disturbed
from tests.client.fake import HANG_UP, SILENCE, FakeNode, shorten_time_out
from tests.real.nodes import PATIENCE_S, readable, until
from tests.unit.gateways.harness import encode

_GREETING = b"%3\r\n+server\r\n+redis\r\n+version\r\n+7.4.0\r\n+proto\r\n:3\r\n"
_CHANGED = b">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\na\r\n"

cache = pytest.importorskip("redis.cache", reason="this redis-py has no cache")


class InterruptedByLimit(Exception):
    """What a time limit of the program raises."""


@pytest.fixture(params=["memory", "file"])
def url(request: pytest.FixtureRequest, tmp_path: Any) -> str:
    if request.param == "file":
        request.applymarker(pytest.mark.real)
        return f"file:{tmp_path}/data?idle_s=1"
    return f"memory:{tmp_path.name}"


def test_a_cache_hears_of_changes(url: str) -> None:
    reader = quoit.connect(url, protocol=3, cache_config=cache.CacheConfig())
    writer = quoit.connect(url)
    for number in range(20):
        writer.set("key", number)
        end_s = time.monotonic() + PATIENCE_S
        while reader.get("key") != b"%d" % number:
            assert time.monotonic() < end_s
    assert reader.get_cache().size == 1
    writer.flushall()
    while reader.get("key") is not None:
        assert time.monotonic() < end_s


def test_a_client_that_changes_what_it_has_read_gets_the_right_replies(url: str) -> None:
    db = quoit.connect(url, protocol=3, cache_config=cache.CacheConfig())
    for number in range(20):
        assert db.set("key", number) is True
        assert db.get("key") == b"%d" % number
        assert db.incr("key") == number + 1
        assert db.mget("key", "none") == [b"%d" % (number + 1), None]


def test_a_new_connection_begins_with_an_empty_cache(monkeypatch: pytest.MonkeyPatch) -> None:
    """A client replaces its connections now and then, for example until the cluster is upgraded. The node
    knows only what the new one has read."""
    monkeypatch.setattr(numbers, "_ASK_AGAIN_S", 0)
    node = FakeNode(b"$1\r\n1\r\n", b"$1\r\n2\r\n", greeting=_GREETING)
    node.once = b"-ERR CLIENT ONCE is possible when all nodes of the cluster have been upgraded\r\n"
    db = quoit.connect(f"redis://{node.address}", protocol=3, cache_config=cache.CacheConfig())
    assert (db.get("a"), db.get("a")) == (b"1", b"2")
    node.close()


def test_news_for_the_cache_do_not_count_as_replies() -> None:
    """Otherwise the reply to an interrupted command would be taken for that to the next one."""
    node = FakeNode(
        b"$1\r\n1\r\n" + _CHANGED, b"$1\r\n2\r\n", SILENCE, b"$1\r\n3\r\n", greeting=_GREETING
    )
    node.once = b":1\r\n"
    db = quoit.connect(f"redis://{node.address}", protocol=3, cache_config=cache.CacheConfig())
    assert (db.get("a"), db.get("a")) == (b"1", b"2")
    pool = db.connection_pool
    connection = pool.get_connection()
    connection.send_command("ECHO", "x")
    # Otherwise the next command could get the answer that is meant for this one.
    until(lambda: len(node.answers) == 1, "the command")
    pool.release(connection)
    assert db.get("b") == b"3"
    assert node.greetings.count([b"HELLO", b"3"]) == 2
    node.close()


def test_a_program_without_a_cache_can_turn_on_tracking(tmp_path: Path) -> None:
    url = f"memory:{tmp_path.name}"
    with quoit.connect(url, protocol=3).client() as db:
        db.execute_command("CLIENT", "TRACKING", "ON")
        assert [db.get("a"), db.set("a", "1"), db.get("a"), db.echo("x")] == [
            None,
            True,
            b"1",
            b"x",
        ]

    async def use() -> None:
        async with quoit.connect_async(url, protocol=3).client() as db:
            await db.execute_command("CLIENT", "TRACKING", "ON")
            assert [await db.get("a"), await db.set("a", "2")] == [b"1", True]
            assert [await db.get("a"), await db.echo("x")] == [b"2", b"x"]

    asyncio.run(use())


def test_an_asyncio_client_repeats_a_write_after_it_has_read_news() -> None:
    """redis-py has no cache for asyncio, so a program with its own one asks for the news."""
    _needs_redis_py(6)
    node = FakeNode(HANG_UP, b":1\r\n")
    node.once = b":1\r\n"

    async def use() -> None:
        async with quoit.connect_async(f"redis://{node.address}", protocol=3).client() as db:
            for _ in range(2):
                node.open[0].sendall(_CHANGED)
                await db.connection.read_response(push_request=True)
            assert await db.incr("n") == 1

    with closing(node):
        asyncio.run(use())
    assert node.names.count(b"INCRBY") == 2


def test_a_client_that_waits_for_an_element_hears_of_changes(tmp_path: Path) -> None:
    """A pool may use a connection for a BLPOP whose earlier replies are in the cache."""
    store = store_named(tmp_path.name)
    pipes = Pipe(), Pipe()
    reader, writer = map(store.connect, pipes)
    reads = encode("GET", "a") + encode("BLPOP", "queue", "0")
    store.feed(reader, encode("HELLO", "3") + encode("CLIENT", "TRACKING", "ON") + reads)
    pipes[0].replies.clear()
    store.feed(writer, encode("SET", "a", "1"))
    assert pipes[0].replies == [_CHANGED]
    store.feed(writer, encode("RPUSH", "queue", "x"))
    assert pipes[0].replies[1:] == [b"*2\r\n$5\r\nqueue\r\n$1\r\nx\r\n"]


@pytest.fixture
def node() -> Iterator[FakeNode]:
    made = FakeNode(greeting=_GREETING)
    made.once = b":1\r\n"
    yield made
    made.close()


def test_an_error_does_not_stay_in_the_cache(node: FakeNode) -> None:
    """redis-py notes that the value is on its way, and would read the reply to the next GET without sending
    one."""
    node.answers.extend(
        (b"-WRONGTYPE it is a hash\r\n", b"-WRONGTYPE it is a hash\r\n", b"$1\r\n1\r\n")
    )
    db = quoit.connect(f"redis://{node.address}", protocol=3, cache_config=cache.CacheConfig())
    for _ in range(2):
        with pytest.raises(redis.ResponseError, match="hash"):
            db.get("a")
    assert db.get("a") == b"1"
    assert node.greetings.count([b"HELLO", b"3"]) == 1


def test_other_threads_do_not_take_the_reply_to_a_command(node: FakeNode) -> None:
    """To use a cached value, redis-py first reads the news on the connection that had got it."""
    node.answers.extend((b"$1\r\n1\r\n", b"$1\r\nx\r\n"))
    db = quoit.connect(f"redis://{node.address}", protocol=3, cache_config=cache.CacheConfig())
    connection = db.connection_pool.get_connection()
    connection.send_command("GET", "a", keys=["a"])
    assert connection.read_response() == b"1"
    connection.send_command("ECHO", "x")
    assert readable(connection._conn._sock), "the reply has come"
    with ThreadPoolExecutor(1) as threads:
        assert threads.submit(db.get, "a").result() == b"1"
    assert connection.read_response() == b"x"


def _needs_redis_py(major: int) -> None:
    if int(redis.__version__.partition(".")[0]) < major:
        pytest.skip(f"this needs redis-py {major}")


def test_news_that_another_thread_has_read_put_no_write_in_doubt(node: FakeNode) -> None:
    _needs_redis_py(8)
    node.answers.append(b":1\r\n")
    db = quoit.connect(f"redis://{node.address}", protocol=3, cache_config=cache.CacheConfig())
    db.incr("a")
    connection = db.connection_pool.get_connection()._conn
    with pytest.raises(redis.TimeoutError) as caught:
        connection.read_response(push_request=True, timeout=0, disconnect_on_error=False)
    assert not isinstance(caught.value, quoit.OutcomeUnknown)


def test_two_threads_may_read_the_same_key_at_once(node: FakeNode) -> None:
    """redis-py's cache sends only one command, and both would wait for a reply."""
    _needs_redis_py(7)
    node.answers.extend((b"$1\r\n1\r\n", b"$1\r\n2\r\n"))
    url = f"redis://{node.address}"
    db = quoit.connect(url, protocol=3, cache_config=cache.CacheConfig())
    connection = db.connection_pool.get_connection()
    connection.send_command("GET", "a", keys=["a"])
    until(lambda: len(node.answers) == 1, "the first command")
    assert db.get("a") == b"2"
    assert connection.read_response() == b"1"
    assert db.get("a") in (b"1", b"2")  # Releases of redis-py differ in which reply they keep.
    assert node.greetings.count([b"HELLO", b"3"]) == 2


@pytest.mark.long
def test_threads_can_share_a_cache(url: str) -> None:
    """redis-py lets them read from each other's connections, so the order of events is left to chance."""
    _needs_redis_py(7)
    db = quoit.connect(url, protocol=3, cache_config=cache.CacheConfig())
    keys = [f"key{number}" for number in range(3)]
    db.mset(dict.fromkeys(keys, 0))

    def use(seed: int) -> None:
        rng = random.Random(seed)
        for _ in range(100):
            key = rng.choice(keys)
            if rng.random() < 0.2:
                assert db.incr(key) > 0
            else:
                assert int(db.get(key)) >= 0

    with ThreadPoolExecutor(4) as threads:
        list(threads.map(use, range(4)))


def test_a_new_connection_does_not_trust_what_the_old_one_has_read(url: str) -> None:
    db = quoit.connect(url, protocol=3, cache_config=cache.CacheConfig())
    writer = quoit.connect(url)
    writer.set("key", 1)
    assert db.get("key") == b"1"
    # The client does this by itself, for example after an exception of the program.
    (connection,) = db.connection_pool._available_connections
    connection._conn.disconnect()
    for value in (b"2", b"3"):
        writer.set("key", value)
        end_s = time.monotonic() + PATIENCE_S
        while db.get("key") != value:
            assert time.monotonic() < end_s


def test_a_task_can_watch_further_keys(tmp_path: Path) -> None:
    db = quoit.connect(f"memory:{tmp_path.name}", protocol=3, cache_config=cache.CacheConfig())

    def writes(tx: Any) -> None:
        tx.watch("second")
        tx.multi()
        tx.incr("count")

    assert [quoit.once(db, "task", writes, "first") for _ in range(2)] == [True, False]
    assert db.get("count") == b"1"


@pytest.mark.parametrize("last", [("SELECT", 1), ("SET", "other", 1)])
def test_a_node_that_dies_between_commands_does_not_undo_the_last_one(last: Any) -> None:
    """The cache notices the death when it looks for news, and no reply is missing then."""
    cluster = SimulatedCluster()
    db = cluster.client(single_connection_client=True, protocol=3, cache_config=cache.CacheConfig())
    db.select(1 if last[0] == "SET" else 0)
    db.execute_command(*last)
    cluster.kill(1)
    assert db.incr("count") == 1
    assert cluster.client(db=1).get("count") == b"1"


def test_a_transaction_fails_if_its_node_dies_after_watch() -> None:
    """The cache looks for news before each command, and redis-py would connect again for that."""
    cluster = SimulatedCluster()
    db = cluster.client(single_connection_client=True, protocol=3, cache_config=cache.CacheConfig())
    db.execute_command("WATCH", "key")
    cluster.kill(1)
    with pytest.raises(redis.WatchError):
        db.execute_command("MULTI")


def test_a_transaction_fails_if_its_connection_is_closed_after_watch(node: FakeNode) -> None:
    db = quoit.connect(f"redis://{node.address}", protocol=3, cache_config=cache.CacheConfig())
    node.answers.extend((b"+OK\r\n", b"$1\r\n1\r\n", b"$1\r\n2\r\n"))
    with db.pipeline() as pipeline:
        pipeline.watch("a")
        assert pipeline.get("a") == b"1"
        pipeline.connection._conn.disconnect()
        assert db.get("a") == b"2", "no news can come on the closed connection"
        with pytest.raises(redis.WatchError):
            pipeline.get("a")


@pytest.mark.parametrize("is_single", [False, True])
def test_a_forked_child_leaves_the_news_to_its_parent(node: FakeNode, is_single: bool) -> None:
    """Otherwise the parent would keep the old value for ever."""
    node.answers.extend((b"$1\r\n1\r\n", b"$1\r\n2\r\n", b"$1\r\n2\r\n"))
    options = {"protocol": 3, "cache_config": cache.CacheConfig()}
    db = quoit.connect(f"redis://{node.address}", single_connection_client=is_single, **options)
    assert db.get("a") == b"1"
    connection = db.connection or db.connection_pool._available_connections[0]
    node.open[0].sendall(_CHANGED)
    assert readable(connection._conn._sock), "the news have come"
    child = os.fork()
    if not child:
        try:
            if is_single:
                # Libraries may send a command without taking the retry policy.
                connection.send_command("GET", "a", keys=["a"])
                os._exit(connection.read_response() != b"2")
            os._exit(db.get("a") != b"2")
        finally:
            os._exit(2)
    assert os.waitpid(child, 0)[1] == 0
    assert db.get("a") == b"2"


def test_another_retry_policy_does_not_repeat_a_write_in_doubt() -> None:
    cluster = SimulatedCluster()
    db = cluster.client(protocol=3, cache_config=cache.CacheConfig())
    db.ping()
    db.set_retry(Retry(NoBackoff(), 3))
    cluster.lose_reply()
    with pytest.raises(quoit.OutcomeUnknown):
        db.incr("count")
    assert db.get("count") == b"1"


def test_a_single_client_does_not_get_the_reply_to_an_interrupted_command() -> None:
    cluster = SimulatedCluster()
    db = cluster.client(single_connection_client=True, protocol=3, cache_config=cache.CacheConfig())
    db.mset({"a": "of a", "b": "of b"})
    # An exception of the program comes before redis-py begins to read.
    db.connection.send_command("GET", "a", keys=["a"])
    assert [db.get("b"), db.get("a")] == [b"of b", b"of a"]


def test_a_read_after_watch_does_not_come_from_the_cache(node: FakeNode) -> None:
    """The news of a change may still be on their way. EXEC would not fail, because the change came before
    the WATCH, and the program would overwrite it."""
    node.answers.extend((b"$1\r\n1\r\n", b"+OK\r\n", b"$1\r\n2\r\n"))
    db = quoit.connect(f"redis://{node.address}", protocol=3, cache_config=cache.CacheConfig())
    assert db.get("a") == b"1"
    with db.pipeline() as pipeline:
        pipeline.watch("a")
        assert pipeline.get("a") == b"2"


def test_transactions_lose_no_update_while_another_thread_watches(url: str) -> None:
    db = quoit.connect(url, protocol=3, cache_config=cache.CacheConfig())
    db.set("count", 0)

    def add_one(tx: Any) -> None:
        count = int(tx.get("count"))
        tx.multi()
        tx.set("count", count + 1)

    with db.pipeline() as other, ThreadPoolExecutor(1) as threads:
        threads.submit(other.watch, "count").result()
        threads.submit(other.get, "count").result()
        for _ in range(3):
            db.transaction(add_one, "count")
    assert db.incr("count") == 4


def test_the_cache_does_not_keep_queued_as_a_value(url: str) -> None:
    db = quoit.connect(url, protocol=3, cache_config=cache.CacheConfig()).client()
    db.set("a", 1)
    db.execute_command("MULTI")
    db.get("a")
    db.execute_command("DISCARD")
    assert db.get("a") == b"1"


def test_the_cache_does_not_mix_the_values_of_databases(url: str) -> None:
    db = quoit.connect(url, protocol=3, cache_config=cache.CacheConfig())
    single = db.client()
    single.select(1)
    single.set("a", "one")
    db.set("a", "zero")
    assert [db.get("a"), single.get("a"), db.get("a")] == [b"zero", b"one", b"zero"]


@pytest.mark.parametrize("transaction", [False, True])
def test_the_cache_follows_a_select_in_a_pipeline(url: str, transaction: bool) -> None:
    db = quoit.connect(url, protocol=3, cache_config=cache.CacheConfig())
    db.set("a", "zero")
    db.pipeline(transaction=transaction).select(1).set("a", "one").execute()
    assert db.get("a") == b"one"
    db.pipeline(transaction=transaction).select(0).execute()
    assert db.get("a") == b"zero"
    until(lambda: db.get("a") and db.get_cache().size, "the cache keeps values again")


def test_the_cache_answers_no_read_in_a_multi_that_a_pipeline_has_opened() -> None:
    db = SimulatedCluster(1).client(protocol=3, cache_config=cache.CacheConfig())
    db.mset({"a": 1, "b": 2})
    assert db.get("a") == b"1"
    db.pipeline(transaction=False).execute_command("MULTI").incr("n").execute()
    assert [db.get("a"), db.get("b")] == [b"QUEUED", b"QUEUED"]
    assert db.execute_command("EXEC") == [1, b"1", b"2"]
    assert db.get("b") == b"2"


def test_a_connection_that_another_thread_holds_does_not_keep_old_values(tmp_path: Path) -> None:
    db = quoit.connect(f"memory:{tmp_path.name}", protocol=3, cache_config=cache.CacheConfig())
    db.set("a", 1)
    assert db.get("a") == b"1"
    with db.pipeline() as other, ThreadPoolExecutor(1) as threads:
        threads.submit(other.watch, "other").result()
        db.set("a", 2)
        assert db.get("a") == b"2"


def test_the_cache_tells_the_fields_of_a_hash_apart(url: str) -> None:
    """Older releases of redis-py look only at the name of a command and at its keys."""
    db = quoit.connect(url, protocol=3, cache_config=cache.CacheConfig())
    db.hset("hash", mapping={"a": 1, "b": 2})
    assert [db.hget("hash", field) for field in "abab"] == [b"1", b"2", b"1", b"2"]


def test_a_read_is_sent_if_the_news_on_another_connection_remove_its_value(tmp_path: Path) -> None:
    """Older releases of redis-py wait for the reply without sending the command."""
    db = quoit.connect(f"memory:{tmp_path.name}", protocol=3, cache_config=cache.CacheConfig())
    single = db.client()
    db.set("a", 1)
    assert single.get("a") == b"1"
    db.set("a", 2)
    assert db.get("a") == b"2"


def test_a_pipeline_does_not_get_the_value_of_an_earlier_read(tmp_path: Path) -> None:
    db = quoit.connect(f"memory:{tmp_path.name}", protocol=3, cache_config=cache.CacheConfig())
    single = db.client()
    db.rpush("a", 1)
    with pytest.raises(redis.ResponseError):
        db.get("a")
    single.set("a", "value")
    assert single.get("a") == b"value"
    assert db.pipeline(transaction=False).incr("count").execute() == [1]


@pytest.mark.parametrize("is_closed", [False, True])
def test_the_cache_forgets_what_an_interrupted_connection_has_read(
    node: FakeNode, is_closed: bool
) -> None:
    """Nobody reads its news until it gets another command, and a pool may never need it again."""
    node.answers.extend((b"$1\r\n1\r\n", SILENCE, b"$1\r\n2\r\n"))
    db = quoit.connect(f"redis://{node.address}", protocol=3, cache_config=cache.CacheConfig())
    pool = db.connection_pool
    interrupted, other = pool.get_connection(), pool.get_connection()
    interrupted.send_command("GET", "a", keys=["a"])
    assert interrupted.read_response() == b"1"
    interrupted.send_command("BLPOP", "queue", 0)
    until(lambda: len(node.answers) == 1, "the command")
    if is_closed:
        # redis-py does this after an exception of the program, and a single client keeps the connection.
        interrupted._conn.disconnect()
    else:
        pool.release(interrupted)
    pool.release(other)
    assert db.get("a") == b"2"


def test_any_number_of_news_may_come_before_a_reply(node: FakeNode) -> None:
    """redis-py's parsers call themselves after each message, until Python raises RecursionError."""
    news = _CHANGED * sys.getrecursionlimit()
    node.answers.extend((b"$1\r\n1\r\n", news + b":1\r\n", news + b"_\r\n", b"$1\r\n2\r\n"))
    db = quoit.connect(f"redis://{node.address}", protocol=3, cache_config=cache.CacheConfig())
    assert db.get("a") == b"1"
    assert db.pipeline(transaction=False).incr("count").execute() == [1]
    assert db.blpop("queue", 1) is None
    assert db.get("a") == b"2"


@pytest.mark.slow
def test_a_cached_key_expires_although_no_command_is_sent(tmp_path: Path) -> None:
    """A store in memory has no thread that deletes the key."""
    db = quoit.connect(f"memory:{tmp_path.name}", protocol=3, cache_config=cache.CacheConfig())
    db.set("session", 1, px=50)
    db.get("session")
    time.sleep(0.6)  # Even a node that rests looks for expired keys twice a second.
    assert db.get("session") is None


def test_a_thread_that_looks_for_news_does_not_take_the_reply_to_a_pipeline(
    url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It has found the connection idle, and the owner sends before it looks for input."""
    db = quoit.connect(url, protocol=3, cache_config=cache.CacheConfig())
    proxy = db.connection_pool.get_connection()
    connection = proxy._conn
    is_memory = url.startswith("memory:")
    target, name = (connection._sock, "is_used") if is_memory else (connection, "has_input")
    look = getattr(target, name)

    def look_late(*args: Any) -> Any:
        monkeypatch.undo()
        with ThreadPoolExecutor(1) as owner:
            owner.submit(proxy.send_packed_command, proxy.pack_commands([("INCR", "n")])).result()
        return until(lambda: look(*args), "the reply")

    monkeypatch.setattr(target, name, look_late)
    assert not connection.can_read()
    assert proxy.read_response() == 1


def test_one_message_may_name_several_keys_of_a_cached_reply(url: str) -> None:
    """redis-py removes that reply once for each key, fails the second time, and keeps the other values."""
    db = quoit.connect(url, protocol=3, cache_config=cache.CacheConfig())
    db.mset({"{x}a": 1, "{x}b": 1})
    assert (db.mget("{x}a", "{x}b"), db.get("{x}b")) == ([b"1", b"1"], b"1")
    pipeline = db.pipeline(transaction=False).mset({"{x}a": 2, "{x}b": 2})
    assert pipeline.incr("count").execute() == [True, 1]
    assert db.echo("x") == b"x"
    until(lambda: db.get("{x}b") == b"2", "the new value")


@pytest.mark.parametrize("is_before_reply", [False, True])
def test_an_exception_while_news_are_handled_reaches_the_program(
    url: str, is_before_reply: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    """redis-py's parser would only log it and return None, and the cache would keep the old value."""
    db = quoit.connect(url, protocol=3, cache_config=cache.CacheConfig())
    db.set("a", 1)
    assert db.get("a") == b"1"

    def interrupt(keys: Any) -> None:
        monkeypatch.undo()
        raise InterruptedByLimit

    monkeypatch.setattr(db.get_cache(), "delete_by_redis_keys", interrupt)
    quoit.connect(url).set("a", 2)
    (connection,) = db.connection_pool._available_connections
    until(connection.can_read, "the news")
    with pytest.raises(InterruptedByLimit):
        db.pipeline().incr("count").execute() if is_before_reply else db.get("a")
    assert [db.echo("x"), db.get("a")] == [b"x", b"2"]


def test_a_thread_that_asks_the_parser_for_news_does_not_take_the_reply_to_a_pipeline(
    node: FakeNode, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Connections with TLS ask their parser, and not the socket."""
    node.answers.append(b":1\r\n")
    db = quoit.connect(f"redis://{node.address}", protocol=3, cache_config=cache.CacheConfig())
    proxy = db.connection_pool.get_connection()
    connection = proxy._conn

    def look_late(*args: Any) -> bool:
        monkeypatch.undo()
        proxy.send_packed_command(proxy.pack_commands([("INCR", "n")]))
        return bool(connection._parser.can_read(PATIENCE_S))

    monkeypatch.setattr(connection, "is_cached_socket", lambda: False)
    monkeypatch.setattr(connection._parser, "can_read", look_late)
    assert not connection.can_read()
    assert proxy.read_response() == 1


@pytest.mark.parametrize("is_pipeline", [False, True])
def test_nobody_gets_the_last_replies_to_an_interrupted_pipeline(
    url: str, is_pipeline: bool
) -> None:
    """With a cache, redis-py's pool hands out connections that have something to read."""
    db = quoit.connect(url, protocol=3, cache_config=cache.CacheConfig())

    def interrupt(reply: Any) -> None:
        raise InterruptedByLimit

    db.set_response_callback("ECHO", interrupt)
    with pytest.raises(InterruptedByLimit):
        db.pipeline(transaction=False).echo("x").set("a", "text").incr("a").execute()
    if is_pipeline:
        assert db.pipeline(transaction=False).incrby("count", 5).execute() == [5]
    else:
        assert db.incrby("count", 5) == 5


def test_news_are_not_discarded_with_the_reply_to_an_interrupted_command(tmp_path: Path) -> None:
    """A connection in memory stays open for that if it watches keys."""
    db = quoit.connect(f"memory:{tmp_path.name}", protocol=3, cache_config=cache.CacheConfig())
    db.set("a", 1)
    assert db.get("a") == b"1"
    with db.pipeline() as pipeline:
        pipeline.watch("other")
        pipeline.connection.send_command("SET", "a", 2)
        assert pipeline.echo("x") == b"x"
    assert db.get("a") == b"2"


def test_an_exception_directly_after_news_were_read_empties_the_cache(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    url = f"memory:{tmp_path.name}"
    db = quoit.connect(url, protocol=3, cache_config=cache.CacheConfig())
    db.set("a", 1)
    assert db.get("a") == b"1"
    quoit.connect(url).set("a", 2)

    def interrupt(reply: Any) -> None:
        monkeypatch.undo()
        raise InterruptedByLimit

    monkeypatch.setattr(memory, "is_news", interrupt)
    with pytest.raises(InterruptedByLimit):
        db.get("a")
    assert db.get("a") == b"2"


def test_a_ranking_does_not_stay_in_the_cache_after_a_change(url: str) -> None:
    """redis-py takes each letter of the key of ZREVRANGE for a key, and names none for ZRANK."""
    db = quoit.connect(url, protocol=3, cache_config=cache.CacheConfig())
    for score, name in enumerate((b"ann", b"bob")):
        db.zadd("board", {name: score})
        until(lambda name=name: db.zrevrange("board", 0, 0) == [name], "the new leader")
        assert (db.zrank("board", name), db.zrevrank("board", "ann")) == (score, score)


@pytest.mark.parametrize("key", [2027, 1.5, memoryview(b"board")], ids=["int", "float", "view"])
def test_the_cache_follows_a_ranking_whose_key_is_no_string(url: str, key: Any) -> None:
    """Before 8.2, redis-py names the key of ZREVRANGE without a list around it."""
    db = quoit.connect(url, protocol=3, cache_config=cache.CacheConfig())
    for score, name in enumerate((b"ann", b"bob")):
        db.zadd(key, {name: score})
        until(lambda name=name: db.zrevrange(key, 0, 0) == [name], "the new leader")


def test_a_program_may_change_the_reply_that_it_got(url: str) -> None:
    """redis-py's cache keeps the very object that the first read returns."""
    db = quoit.connect(url, protocol=3, cache_config=cache.CacheConfig())
    db.hset("user", mapping={"name": "ann", "password": "x"})
    del db.hgetall("user")[b"password"]
    assert db.hgetall("user") == {b"name": b"ann", b"password": b"x"}


def test_a_late_reply_does_not_replace_a_newer_value(
    url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A thread has its reply, and another one changes and reads the key before that reply is stored."""
    db = quoit.connect(url, protocol=3, cache_config=cache.CacheConfig())
    db.set("a", 1)
    slow = db.client()
    connection = slow.connection._conn
    read = connection.read_response

    def change() -> None:
        db.set("a", 2)
        until(lambda: connection.can_read() or not db.get_cache().size, "the news")
        assert db.get("a") == b"2"

    def read_slowly(*args: Any, **options: Any) -> Any:
        monkeypatch.undo()
        reply = read(*args, **options)
        with ThreadPoolExecutor(1) as other:
            other.submit(change).result()
        return reply

    monkeypatch.setattr(connection, "read_response", read_slowly)
    assert slow.get("a") == b"1"
    assert db.get("a") == b"2"


def test_a_store_in_memory_that_has_started_again_forgets_its_caches(tmp_path: Path) -> None:
    """The new node does not know them. When one left, the next command of any client raised KeyError."""
    url = f"memory:{tmp_path.name}"
    db = quoit.connect(url, protocol=3, cache_config=cache.CacheConfig())
    db.set("a", 1)
    assert db.get("a") == b"1"
    store_named(tmp_path.name).damaged = True
    other = quoit.connect(url)
    other.set("a", 2)
    assert (db.get("a"), other.incr("a")) == (b"2", 3)


def test_the_next_command_does_not_join_an_interrupted_transaction(url: str) -> None:
    """With a cache, redis-py's pool hands out every connection that is open."""
    db = quoit.connect(url, protocol=3, cache_config=cache.CacheConfig())

    def interrupt(reply: Any) -> None:
        raise InterruptedByLimit

    db.set_response_callback("MULTI", interrupt)
    with pytest.raises(InterruptedByLimit):
        db.execute_command("MULTI")
    assert db.set("a", 1) is True
    assert quoit.connect(url).get("a") == b"1"


def test_a_read_without_named_keys_does_not_get_the_value_of_an_interrupted_one(url: str) -> None:
    """Since 8.2, redis-py puts a cached value aside when it sends, and returns it as the next reply."""
    db = quoit.connect(url, protocol=3, cache_config=cache.CacheConfig()).client()
    db.mset({"a": 1, "b": 2})
    assert db.get("a") == b"1"
    db.connection.send_command("GET", "a", keys=["a"])
    assert db.execute_command("GET", "b") == b"2"


def test_a_large_reply_is_copied_without_a_call_for_each_element(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """`deepcopy` takes longer than the command, and other threads wait for it."""
    db = quoit.connect(f"memory:{tmp_path.name}", protocol=3, cache_config=cache.CacheConfig())
    db.zadd("board", {"ann": 1, "bob": 2})
    monkeypatch.setattr("quoit.client.caching.copy", None)
    db.execute_command("ZRANGE", "board", 0, -1, "WITHSCORES", keys=["board"])[0].clear()
    (entry,) = db.get_cache().collection.values()
    assert entry.cache_value == [[b"ann", 1.0], [b"bob", 2.0]]


def test_a_thread_that_looks_for_news_does_not_open_the_connection_of_another(url: str) -> None:
    """The owner has closed it to open it again, for example to another node. It would then find it open, and
    send its pipeline in the middle of the login, before SELECT."""
    db = quoit.connect(url, protocol=3, cache_config=cache.CacheConfig())
    db.set("a", 1)
    assert db.get("a") == b"1"
    connection = db.connection_pool.get_connection()._conn
    connection.disconnect()
    quoit.connect(url).set("a", 2)
    assert db.get("a") == b"2"
    assert not connection.is_connected


def _read_in_another_thread(db: Any, key: str) -> None:
    """Let another thread read the key now, unless it would have to wait for this one."""
    lock = db.connection_pool._lock

    def read() -> None:
        if lock.acquire(blocking=False):
            lock.release()
            db.get(key)

    with ThreadPoolExecutor(1) as threads:
        threads.submit(read).result()


def test_two_threads_do_not_receive_news_into_the_same_buffer(node: FakeNode) -> None:
    _needs_redis_py(7)
    node.answers.extend((b"$1\r\n1\r\n", b"$1\r\n1\r\n", b"+PONG\r\n", b"$1\r\n2\r\n"))
    db = quoit.connect(f"redis://{node.address}", protocol=3, cache_config=cache.CacheConfig())
    assert db.get("a") == db.get("c") == b"1"
    sock = db.connection_pool._available_connections[0]._conn._sock

    def tell(news: bytes) -> None:
        node.open[0].sendall(news)
        assert readable(sock)

    def switch(frame: Any, event: str, function: Any) -> None:
        if event == "c_return" and function.__name__ == "recv_into":
            sys.setprofile(None)
            tell(_CHANGED.replace(b"\na\r", b"\nb\r"))
            _read_in_another_thread(db, "c")

    tell(_CHANGED)
    sys.setprofile(switch)
    try:
        assert db.ping()
    finally:
        sys.setprofile(None)
    assert db.get("a") == b"2"


def test_another_thread_does_not_take_the_news_that_a_connection_has_found(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    url = f"memory:{tmp_path.name}"
    db = quoit.connect(url, protocol=3, cache_config=cache.CacheConfig())
    db.mset({"a": 1, "c": 1})
    assert db.get("a") == db.get("c") == b"1"
    quoit.connect(url).set("a", 2)
    connection = db.connection_pool._available_connections[0]._conn

    def read_late(**options: Any) -> Any:
        monkeypatch.undo()
        _read_in_another_thread(db, "c")
        return connection.read_response(**options)

    monkeypatch.setattr(connection, "read_response", read_late)
    assert db.get("a") == b"2"


@pytest.mark.slow
def test_a_pipeline_is_not_sent_while_another_thread_reads_news(node: FakeNode) -> None:
    """A long pipeline receives while it is sent, so that thread would get a reply instead of the news."""
    db = quoit.connect(f"redis://{node.address}", protocol=3, cache_config=cache.CacheConfig())
    proxy = db.connection_pool.get_connection()
    with ThreadPoolExecutor(1) as owner:
        with db.connection_pool._lock:
            sending = owner.submit(proxy.send_packed_command, proxy.pack_commands([("PING",)]))
            with pytest.raises(TimeoutError):
                sending.result(0.2)
        sending.result()
    assert proxy.read_response() == b"OK"


@pytest.mark.parametrize("words", [("SET", "a", 1), ("WATCH", "a"), ("ZRANK", "a", "b")])
def test_no_thread_enters_a_store_in_memory_with_the_lock_of_its_pool(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, words: tuple[Any, ...]
) -> None:
    """A finalizer can run in a thread that is in the store, and ask the pool for a connection. Both threads
    would then wait for ever."""
    db = quoit.connect(f"memory:{tmp_path.name}", protocol=3, cache_config=cache.CacheConfig())
    store = store_named(tmp_path.name)
    feed = store.feed
    held = []

    def note(*arguments: Any) -> str:
        held.append(db.connection_pool._lock._is_owned())
        return feed(*arguments)

    monkeypatch.setattr(store, "feed", note)
    db.execute_command(*words)
    assert held and not any(held)


@pytest.mark.slow
@pytest.mark.real
def test_the_end_of_the_change_feed_does_not_come_from_the_cache(tmp_path: Path) -> None:
    """No key has the feed's name, so the cache would never hear of a change."""
    url = f"file:{tmp_path}/data?idle_s=1"
    db = quoit.connect(url, protocol=3, cache_config=cache.CacheConfig())
    for number in range(2):
        db.set("a", number)
        assert not list(quoit.changes(db, start="$", block=False))


def test_a_cache_needs_no_poll(monkeypatch: pytest.MonkeyPatch, node: FakeNode) -> None:
    """Eventlet removes select.poll."""
    monkeypatch.setattr("quoit.client.news.select", object())
    node.answers.append(b"$1\r\n1\r\n")
    db = quoit.connect(f"redis://{node.address}", protocol=3, cache_config=cache.CacheConfig())
    assert [db.get("a"), db.get("a")] == [b"1", b"1"]


def test_a_client_with_a_cache_can_subscribe(url: str) -> None:
    db = quoit.connect(url, protocol=3, cache_config=cache.CacheConfig(), max_connections=2)
    for value in (b"1", b"2", b"3"):
        with db.pubsub() as subscriber:
            subscriber.subscribe("news")
            assert subscriber.get_message(timeout=PATIENCE_S)["type"] == "subscribe"
            db.set("key", value)
            db.publish("news", value)
            assert db.get("key") == value
            subscriber.subscribe("more")
            assert subscriber.get_message(timeout=PATIENCE_S)["data"] == value
        assert db.get("key") == value
        assert db.get_cache().size == 1


def test_a_cache_does_not_take_the_lines_of_a_monitor(url: str) -> None:
    db = quoit.connect(url, protocol=3, cache_config=cache.CacheConfig())
    db.set("key", 1)
    db.get("key")
    with db.monitor() as monitor:
        db.echo("first")
        db.ping()
        db.get("key")
        db.echo("second")
        lines = (line["command"] for line in monitor.listen())
        assert next(line for line in lines if line.startswith("ECHO")) == "ECHO first"


@pytest.mark.parametrize("key", [b"key", b"\xff", 7, 1.5])
def test_a_cache_hears_of_keys_that_are_not_given_as_text(key: Any, tmp_path: Path) -> None:
    db = quoit.connect(f"memory:{tmp_path.name}", protocol=3, cache_config=cache.CacheConfig())
    for value in (b"old", b"new"):
        db.set(key, value)
        assert db.get(key) == value


@pytest.mark.parametrize(
    ("key", "options"),
    [
        (bytearray(b"key"), {}),
        (memoryview(bytearray(b"key")), {}),
        ("\udcff", {"encoding_errors": "surrogateescape"}),
        (b"\xff", {"encoding_errors": "surrogateescape", "decode_responses": True}),
        (b"\xff", {"encoding_errors": "replace", "decode_responses": True}),
        ("é", {"encoding": "latin-1", "decode_responses": True}),
    ],
)
def test_a_key_that_the_cache_cannot_follow_is_read_from_the_store(
    key: Any, options: dict[str, Any], tmp_path: Path
) -> None:
    url = f"memory:{tmp_path.name}"
    db = quoit.connect(url, protocol=3, cache_config=cache.CacheConfig(), **options)
    for value in (1, 2):
        db.set(key, value)
        assert int(db.get(key)) == value
    db.set("plain", 1)
    db.get("plain")
    assert db.get_cache().size == 1


@pytest.mark.slow
def test_values_from_a_frozen_node_stay_until_a_command_times_out_there() -> None:
    cluster = SimulatedCluster()
    db = cluster.client(
        protocol=3, cache_config=cache.CacheConfig(), health_check_interval=1e-9, socket_timeout=1
    )
    writer = cluster.client(2)
    writer.set("key", "old")
    # A node that begins to track keys may empty the cache once.
    db.get("key")
    cluster.run(1)
    assert db.get("key") == b"old"
    cluster.pause(1)
    cluster.leader("key")
    writer.set("key", "new")
    cluster.run(1)
    assert db.get("key") == b"old"
    assert db.ping()
    assert db.get("key") == b"new"


@pytest.mark.slow
@pytest.mark.parametrize("is_single", [False, True])
def test_values_from_a_frozen_node_go_when_a_login_times_out_there(is_single: bool) -> None:
    """The client then works with another node, so no command would ever time out at the frozen one."""
    cluster = SimulatedCluster()
    db = cluster.client(
        protocol=3,
        cache_config=cache.CacheConfig(),
        socket_timeout=1,
        single_connection_client=is_single,
    )
    neighbour = cluster.client(2, protocol=3, cache_config=cache.CacheConfig())
    db.set("key", "old")
    # A node that begins to track keys may empty the cache once.
    db.get("key")
    neighbour.get("key")
    cluster.run(1)
    assert db.get("key") == b"old"
    # Another thread has the first connection for a moment, so that the write opens a second one.
    pool = db.connection_pool
    first = None if is_single else pool.get_connection()
    cluster.pause(1)
    cluster.leader("key")
    cluster.run(3)
    with db.pipeline() as pipe:
        pipe.watch("other")
        if first is not None:
            pool.release(first)
        pipe.multi()
        pipe.set("key", "new").execute()
    assert db.get("key") == b"new"
    assert db.get("key") == b"new" and db.get_cache().size == 1


@pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning")
def test_a_key_can_be_read_after_the_removal_of_its_entry_was_interrupted() -> None:
    """OrderedDict removes a key in two steps, and each compares keys by Python code. The cache removes an
    entry in this way if a read finds no value after an earlier one was interrupted."""
    db = SimulatedCluster().client(protocol=3, cache_config=cache.CacheConfig())
    db.set("a", 1)

    def removal() -> Any:
        assert db.get("a") == b"1"
        entries = db.get_cache().collection
        (key,) = entries
        return partial(entries.pop, copy.copy(key))

    for moment in range(disturbed.moments(removal())):
        disturbed.interrupt(removal(), moment, InterruptedByLimit())
    assert db.get("a") == b"1"


@pytest.mark.parametrize("is_pipeline", [False, True])
def test_the_cache_works_again_after_a_select_with_bytes(is_pipeline: bool) -> None:
    db = SimulatedCluster().client(protocol=3, cache_config=cache.CacheConfig())
    db.set("a", 1)
    if is_pipeline:
        db.pipeline().select(b"1").select(b"0").execute()
    else:
        db.select(b"0")
    assert (db.get("a"), db.get("a"), db.get_cache().size) == (b"1", b"1", 1)


def _with_python_parser(node: FakeNode) -> Any:
    """Before redis-py 6.2, a client with a cache can log in only with this parser."""
    node.once = b":1\r\n"
    options = {"cache_config": cache.CacheConfig(), "parser_class": _RESP3Parser}
    return quoit.connect(f"redis://{node.address}", protocol=3, **options)


@pytest.mark.parametrize("way", ["command", "pipeline", "watch"])
def test_a_client_with_a_cache_goes_on_after_a_broken_connection(way: str) -> None:
    """redis-py 5.1 to 5.3 ask the cache's proxy whether to try again."""
    node = FakeNode(HANG_UP, greeting=_GREETING)
    with closing(node), _with_python_parser(node) as db, db.pipeline(transaction=False) as pipe:
        if way == "command":
            assert db.set("a", 1)
        elif way == "pipeline":
            assert pipe.set("a", 1).execute() == [True]
        else:
            assert pipe.watch("a")
        assert node.asked[0] == node.asked[1]
        assert any(b"AGAIN" in words for words in node.greetings) == (way != "watch")


@pytest.mark.skipif(redis.VERSION >= (6, 2), reason="only older releases have this limit")
def test_before_redis_py_6_2_a_change_costs_a_time_out() -> None:
    """connect-redis-clients.md states this limit. The parser waits for a reply behind the message."""
    node = FakeNode(b"$1\r\n1\r\n" + _CHANGED, greeting=_GREETING)
    with closing(node), _with_python_parser(node) as pooled, pooled.client() as db:
        assert db.get("a") == b"1"
        shorten_time_out(db.connection._conn)
        with pytest.raises(redis.TimeoutError):
            db.connection.send_command("GET", "a", keys=["a"])


def test_lose_reply_does_not_take_news_for_the_reply() -> None:
    """The connection would break while the pop waits, so the pop would never be applied."""
    cluster = SimulatedCluster(nodes=1)
    other = cluster.client(single_connection_client=True)
    db = cluster.client(protocol=3, cache_config=cache.CacheConfig())
    db.set("a", 1, px=100)
    assert db.get("a") == b"1"
    commands = [("BLPOP", "pause", 1), ("RPUSH", "jobs", "job")]
    connection: Any = other.connection
    connection.send_packed_command(connection.pack_commands(commands))
    cluster.lose_reply()
    with pytest.raises(quoit.OutcomeUnknown):
        db.blmove("jobs", "taken", 5)
    cluster.run(1)
    assert db.lrange("taken", 0, -1) == [b"job"]
