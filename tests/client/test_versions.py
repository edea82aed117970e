"""quoit installs beside packages that need an older redis-py. `make redis-py-test` runs these tests
with it."""

import asyncio
import inspect
import socket
import ssl
import sys
import threading
import time
import tomllib
import uuid
import warnings
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor, wait
from contextlib import closing, nullcontext
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import redis
from packaging.requirements import Requirement
from redis.asyncio.retry import Retry
from redis.backoff import NoBackoff

import quoit
from quoit.cli import clients
from quoit.client import nodes
from quoit.client.simulated import SimulatedCluster
from quoit.runtime.authority import Authority
from quoit.runtime.directory import listening_socket
from quoit.runtime.tls import ANY_NODE
from tests.client.fake import HANG_UP, SILENCE, FakeNode, shorten_time_out
from tests.known_limits import beyond
from tests.real.nodes import PATIENCE_S, until

PROJECT = Path(__file__).parents[2] / "pyproject.toml"
since_8_2 = pytest.mark.skipif(redis.VERSION < (8, 2), reason="redis-py 8.2 has introduced this")


@pytest.mark.parametrize("release", ["5.0.1", "5.3.1", "6.4.0", "7.4.1", "8.2.1"])
def test_quoit_accepts_each_release_of_redis_py_since_5(release: str) -> None:
    listed = tomllib.loads(PROJECT.read_text())["project"]["dependencies"]
    (redis_py,) = [one for one in map(Requirement, listed) if one.name == "redis"]
    assert release in redis_py.specifier


def test_no_call_causes_a_warning() -> None:
    """The test suites of many programs turn warnings into errors."""

    async def count() -> int:
        db = quoit.connect_async("memory:warnings")
        (number,) = await db.pipeline().incr("n").execute()
        await db.aclose()
        return int(number)

    with warnings.catch_warnings():
        warnings.simplefilter("error")
        db = quoit.connect("memory:warnings")
        db.set("n", 1)
        assert db.pipeline().incr("n").execute() == [2]
        assert asyncio.run(count()) == 3


def test_a_connection_that_breaks_while_it_is_opened_is_opened_again(
    connect: Callable[..., Any],
) -> None:
    node = FakeNode(b":1\r\n")
    node.unlucky = 2
    assert connect(f"redis://{node.address}").incr("n") == 1
    assert (node.unlucky, node.names) == (0, [b"INCRBY"])


def test_a_client_that_decodes_can_read_a_raw_reply(connect: Callable[..., Any]) -> None:
    with closing(FakeNode(b"$1\r\n\xff\r\n", b"$1\r\nv\r\n")) as node:
        db = connect(f"redis://{node.address}", decode_responses=True)
        assert (db.dump("key"), db.get("key")) == (b"\xff", "v")


class _ManualExecutor(ThreadPoolExecutor):
    """Leaves it to the test to run the calls and to end their futures."""

    def __init__(self) -> None:
        super().__init__()
        self.calls: asyncio.Queue[tuple[Callable[[], Any], Future[Any]]] = asyncio.Queue()

    def submit(self, call: Any, /, *args: Any, **options: Any) -> Future[Any]:
        future: Future[Any] = Future()
        self.calls.put_nowait((partial(call, *args, **options), future))
        return future


@since_8_2
def test_writes_are_not_taken_for_the_reads_of_a_cancelled_pipeline() -> None:
    """redis-py packs a long pipeline in a thread, which goes on after the connection was released."""

    async def main(node: FakeNode) -> None:
        async with quoit.connect_async(f"redis://{node.address}") as db:
            await db.ping()
            asyncio.get_running_loop().set_default_executor(threads := _ManualExecutor())
            reads, writes = db.pipeline(transaction=False), db.pipeline(transaction=False)
            for _ in range(1000):
                reads.get("n")
                writes.incr("n")
            reading = asyncio.create_task(reads.execute())
            pack_reads, _ = await threads.calls.get()
            reading.cancel()
            await asyncio.wait([reading])
            writing = asyncio.create_task(writes.execute())
            pack_writes, future = await threads.calls.get()
            future.set_result(pack_writes())
            pack_reads()
            repeating = asyncio.create_task(threads.calls.get())
            await asyncio.wait([writing, repeating], return_when=asyncio.FIRST_COMPLETED)
            writing.cancel()
            assert not repeating.done()
            assert isinstance(writing.exception(), quoit.OutcomeUnknown)

    with closing(FakeNode(b"+PONG\r\n", HANG_UP)) as node:
        asyncio.run(main(node))


@since_8_2
def test_a_long_transaction_in_memory_is_not_repeated_if_its_client_is_closed() -> None:
    """redis-py lets other tasks run while it reads the replies."""
    url = f"memory:{uuid.uuid4().hex}"

    async def main() -> None:
        db: Any = quoit.connect_async(url)
        other = quoit.connect(url)
        async with db.pipeline() as tx:
            await tx.watch("n")
            tx.multi()
            for _ in range(1500):
                tx.incr("n")
            writing = asyncio.create_task(tx.execute())
            while not other.exists("n"):
                await asyncio.sleep(0)
            await tx.connection.disconnect()
            with pytest.raises(quoit.OutcomeUnknown):
                await writing

    asyncio.run(main())


@since_8_2
def test_a_policy_with_a_rule_does_not_hide_that_a_transaction_may_have_been_applied(
    connect: Callable[..., Any],
) -> None:
    """After a WatchError, the program would run the transaction again."""
    policy = Retry(NoBackoff(), 3, is_retryable=lambda error: isinstance(error, redis.TimeoutError))
    with closing(FakeNode(b"+OK\r\n", b"+OK\r\n", b"+QUEUED\r\n", HANG_UP)) as node:
        tx = connect(f"redis://{node.address}", retry=policy).pipeline()
        tx.watch("n")
        tx.multi()
        tx.incr("n")
        with pytest.raises(quoit.OutcomeUnknown):
            tx.execute()


@pytest.mark.skipif(redis.VERSION >= (8, 0, 1), reason="its listeners have no time-out")
@pytest.mark.parametrize("kind", ["client", "async_client"])
def test_an_idle_listener_keeps_its_connection_unless_its_node_hangs(kind: str) -> None:
    """It would lose the messages that are published while it connects again."""
    cluster = SimulatedCluster()
    db = getattr(cluster, kind)(socket_timeout=2)
    subscriber = db.pubsub()

    async def result(value: Any) -> Any:
        return await value if inspect.isawaitable(value) else value

    async def main() -> None:
        await result(subscriber.subscribe("news"))
        connections = list(cluster.served[1].pipes)
        for _ in range(3):
            await result(subscriber.parse_response(block=True))
            assert list(cluster.served[1].pipes) == connections
        cluster.pause(1)
        await result(subscriber.parse_response(block=True))
        assert subscriber.connection.host == "n2"
        await result(subscriber.connection.disconnect())

    asyncio.run(main())


def test_a_plain_client_that_decodes_gets_a_binary_change() -> None:
    reply = (
        b"*1\r\n*2\r\n+s\r\n*1\r\n*2\r\n+1-1\r\n*4\r\n+type\r\n+string\r\n+value\r\n$1\r\n\xff\r\n"
    )
    url = f"redis://{FakeNode(reply, reply).address}"

    async def first() -> Any:
        async with redis.asyncio.from_url(url, decode_responses=True, protocol=2) as db:
            return await anext(quoit.changes(db))

    assert asyncio.run(first()).value == b"\xff"


@pytest.mark.skipif(not hasattr(socket, "TCP_KEEPIDLE"), reason="the option has another name")
@pytest.mark.parametrize(("query", "probes"), [("", True), ("?socket_keepalive=false", False)])
def test_a_silent_connection_is_probed_within_a_minute(query: str, probes: bool) -> None:
    """Otherwise a BLPOP without a time-out would wait for ever for a machine that has lost its power."""
    url = f"redis://{FakeNode().address}{query}"
    with quoit.connect(url, single_connection_client=True) as db:
        option = db.connection._sock.getsockopt
        assert bool(option(socket.SOL_SOCKET, socket.SO_KEEPALIVE)) == probes
        assert not probes or option(socket.IPPROTO_TCP, socket.TCP_KEEPIDLE) < 60


@pytest.fixture
def quick_probes(monkeypatch: pytest.MonkeyPatch) -> None:
    if sys.platform != "linux":
        pytest.skip("only Linux lets a socket drop its packets")
    monkeypatch.setattr(nodes, "_KEEPALIVE", dict.fromkeys(nodes._KEEPALIVE, 1))
    monkeypatch.setattr(nodes, "_SILENCE_S", 1)


@pytest.mark.slow
@pytest.mark.usefixtures("quick_probes")
def test_a_subscriber_that_polls_leaves_a_dead_machine() -> None:
    """Each call would return None at once, so its loop would never let another task run."""
    subscribed = b"*3\r\n$9\r\nsubscribe\r\n$4\r\nnews\r\n:1\r\n"
    dead, other = FakeNode(subscribed), FakeNode(subscribed)

    async def main() -> None:
        db = quoit.connect_async(f"redis://{dead.address},{other.address}", protocol=2)
        async with db, db.pubsub() as subscriber:
            await subscriber.subscribe("news")
            assert await subscriber.get_message(timeout=PATIENCE_S)
            dead.lose_power()
            assert await subscriber.get_message(timeout=PATIENCE_S)

    asyncio.run(main())
    assert other.names == [b"SUBSCRIBE"]


@pytest.mark.slow
@pytest.mark.usefixtures("quick_probes")
def test_a_blocking_command_leaves_a_machine_that_has_not_acknowledged_it(
    connect: Callable[..., Any],
) -> None:
    dead, other = FakeNode(), FakeNode(b"$3\r\njob\r\n")
    dead.once = other.once = b":1\r\n"
    db = connect(f"redis://{dead.address},{other.address}")
    db.ping()
    dead.lose_power()
    began_s = time.monotonic()
    assert db.blmove("new", "taken", 0) == b"job"
    # The wait does not count for the age of the repetition, which nodes limit.
    assert int(other.greetings[-1][-1]) / 1000 < time.monotonic() - began_s - 0.5


@pytest.mark.slow
@pytest.mark.usefixtures("quick_probes")
@pytest.mark.parametrize(
    ("probes", "patience_s"),
    [(True, PATIENCE_S), beyond("only probes show that the machine is gone", False, 4)],
)
def test_a_command_that_waits_without_a_time_out_leaves_a_dead_machine(
    probes: bool, patience_s: float
) -> None:
    """Probes would take two seconds."""
    dead, other = FakeNode(SILENCE), FakeNode(b"$3\r\njob\r\n")
    dead.once = other.once = b":1\r\n"
    url = f"redis://{dead.address},{other.address}"
    with quoit.connect(url, socket_keepalive=probes) as db, ThreadPoolExecutor(1) as thread:
        job = thread.submit(db.blmove, "new", "taken", 0)
        until(lambda: dead.asked)
        dead.lose_power()
        has_left = bool(wait([job], patience_s).done)
        dead.close()
    assert has_left and job.result() == b"job"


@pytest.mark.usefixtures("quick_probes")
def test_a_node_may_stop_reading_for_long_after_a_blocking_command() -> None:
    with quoit.connect(f"redis://{FakeNode().address}", single_connection_client=True) as db:
        db.blmove("new", "taken", 0)
        db.ping()
        assert not db.connection._sock.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT)


@pytest.mark.slow
def test_wait_limits_a_command_to_the_frozen_server_of_a_directory(tmp_path: Path) -> None:
    with listening_socket(tmp_path), pytest.raises((redis.TimeoutError, redis.ConnectionError)):
        quoit.connect(f"file:{tmp_path}?wait=0.3").ping()


@pytest.mark.slow
@pytest.mark.usefixtures("quick_probes")
def test_a_subscriber_leaves_a_machine_that_has_not_acknowledged_its_ping() -> None:
    """With `health_check_interval`, it would hear nothing for 15 minutes."""
    three = [FakeNode(b"*3\r\n$9\r\nsubscribe\r\n$4\r\nnews\r\n:1\r\n") for _ in range(3)]
    url = "redis://" + ",".join(node.address for node in three)

    async def main() -> None:
        async with quoit.connect_async(url, protocol=2) as db, db.pubsub() as subscriber:
            await subscriber.subscribe("news")
            assert await subscriber.get_message(timeout=PATIENCE_S)
            for node in three[:2]:
                node.lose_power()
                await subscriber.ping()
                assert await subscriber.get_message(timeout=PATIENCE_S)

    asyncio.run(main())


@pytest.mark.skipif(redis.VERSION >= (8, 0, 1), reason="its listeners have no time-out")
def test_an_idle_listener_does_not_undo_an_unsubscribe_that_is_under_way() -> None:
    subscribed = b"*3\r\n$9\r\nsubscribe\r\n$4\r\nnews\r\n:1\r\n"
    slow, other = FakeNode(subscribed, SILENCE), FakeNode(subscribed)
    url = f"redis://{slow.address},{other.address}"
    with quoit.connect(url, protocol=2) as db, db.pubsub() as subscriber:
        subscriber.subscribe("news")
        assert subscriber.get_message(timeout=PATIENCE_S)
        subscriber.unsubscribe("news")
        shorten_time_out(subscriber.connection)
        subscriber.parse_response(block=True)
    assert slow.names == [b"SUBSCRIBE", b"UNSUBSCRIBE"]


def test_a_subscriber_goes_on_if_its_health_check_cannot_be_sent() -> None:
    """The error would end the thread of `run_in_thread`."""
    subscribed = b"*3\r\n$9\r\nsubscribe\r\n$4\r\nnews\r\n:1\r\n"
    lost, other = FakeNode(subscribed), FakeNode(subscribed, SILENCE)
    url = f"redis://{lost.address},{other.address}"
    with quoit.connect(url, protocol=2) as db, db.pubsub() as subscriber:
        subscriber.subscribe("news")
        assert subscriber.get_message(timeout=PATIENCE_S)
        subscriber.connection.health_check_interval = 1
        subscriber.connection._sock.shutdown(socket.SHUT_WR)
        assert subscriber.get_message(timeout=PATIENCE_S)["type"] == "subscribe"


def test_a_subscriber_for_asyncio_goes_on_if_its_health_check_cannot_be_sent() -> None:
    subscribed = b"*3\r\n$9\r\nsubscribe\r\n$4\r\nnews\r\n:1\r\n"
    lost, other = FakeNode(subscribed), FakeNode(subscribed, SILENCE)
    url = f"redis://{lost.address},{other.address}"

    async def main() -> None:
        async with quoit.connect_async(url, protocol=2) as db, db.pubsub() as subscriber:
            await subscriber.subscribe("news")
            assert await subscriber.get_message(timeout=PATIENCE_S)
            subscriber.connection.health_check_interval = 1
            subscriber.connection._writer.get_extra_info("socket").shutdown(socket.SHUT_WR)
            assert (await subscriber.get_message(timeout=PATIENCE_S))["type"] == "subscribe"

    asyncio.run(main())


def test_a_health_check_is_not_repeated_after_its_subscriber_was_closed(monkeypatch) -> None:
    subscribed = b"*3\r\n$9\r\nsubscribe\r\n$4\r\nnews\r\n:1\r\n"
    lost, other = FakeNode(subscribed), FakeNode(subscribed, SILENCE)
    url = f"redis://{lost.address},{other.address}"
    with quoit.connect(url, protocol=2) as db, db.pubsub() as subscriber:
        subscriber.subscribe("news")
        assert subscriber.get_message(timeout=PATIENCE_S)
        connection = subscriber.connection
        connection.health_check_interval = 1
        connection._sock.shutdown(socket.SHUT_WR)
        monkeypatch.setattr(connection.retry._backoff, "compute", lambda _: subscriber.close() or 0)
        with pytest.raises(redis.ConnectionError):
            subscriber.check_health()
        assert not connection.is_connected


@pytest.mark.slow
def test_an_idle_monitor_outlasts_only_the_default_time_out(
    connect: Callable[..., Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    node = FakeNode()
    with connect(f"redis://{node.address}").monitor() as monitor:
        shorten_time_out(monitor.connection)
        with monkeypatch.context() as patch:
            patch.setattr("quoit.client.rule.TIMEOUT_S", monitor.connection.socket_timeout)
            threading.Timer(0.7, node.open[0].sendall, [b'+1.0 [0 lua] "PING"\r\n']).start()
            assert monitor.next_command()["command"] == "PING"
        with pytest.raises(redis.TimeoutError):
            monitor.next_command()


@pytest.mark.parametrize("opener", [clients.connect_url, clients.connect_carefully])
@pytest.mark.parametrize("signer", ["given", "system"])
def test_commands_trust_only_the_given_authority(
    opener: Callable[[str], Any], signer: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    authorities = {name: Authority(b"s" * 32, name) for name in ("given", "system")}
    (tmp_path / "system.pem").write_text(authorities["system"].certificate)
    (tmp_path / "node.pem").write_bytes(authorities[signer].for_server([ANY_NODE], 2**33))
    monkeypatch.setenv("SSL_CERT_FILE", str(tmp_path / "system.pem"))
    monkeypatch.setattr(clients.known, "ca", authorities["given"].certificate)
    monkeypatch.setattr(clients, "look_here", lambda admin: None)
    monkeypatch.setattr(clients, "_accepts", lambda host, port: True)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tmp_path / "node.pem")
    with socket.create_server(("127.0.0.1", 0)) as node, ThreadPoolExecutor() as threads:
        node.settimeout(PATIENCE_S)
        threads.submit(lambda: context.wrap_socket(node.accept()[0], server_side=True).close())
        db = opener(f"rediss://127.0.0.1:{node.getsockname()[1]}?socket_timeout={PATIENCE_S}")
        with nullcontext() if signer == "given" else pytest.raises(ssl.SSLCertVerificationError):
            db.connection_pool.make_connection()._connect().close()


def _caching_client():
    pytest.importorskip("redis", minversion="6.2", reason="the cache needs it beside hiredis")
    cache = pytest.importorskip("redis.cache", reason="this redis-py has no cache")
    return quoit.connect("memory:", protocol=3, cache_config=cache.CacheConfig())


@pytest.mark.parametrize(("one", "other"), [(1, 1.0), (0.0, -0.0)])
def test_the_cache_tells_equal_numbers_of_different_spelling_apart(one, other) -> None:
    db = _caching_client()
    for round_ in (b"old", b"new"):
        for name, value in ((one, b"one"), (other, round_)):
            db.set(name, value)
            db.hset("hash", name, value)
        assert (db.get(one), db.get(other)) == (b"one", round_)
        assert (db.hget("hash", one), db.hget("hash", other)) == (b"one", round_)


@pytest.mark.parametrize(
    "words",
    [
        ("exists", "z"),
        ("zscore", "z", "a"),
        ("zscore", "z", "none"),
        ("type", "z"),
        ("hgetall", "h"),
    ],
)
def test_the_cache_can_return_each_type_of_reply(words) -> None:
    db = _caching_client()
    db.zadd("z", {"a": 1.5})
    db.hset("h", "a", 1)
    read = getattr(db, words[0])
    assert read(*words[1:]) == read(*words[1:]) == read(*words[1:])
