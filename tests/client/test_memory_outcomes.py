"""The errors of a store in memory tell whether a write may have been applied, and whether to repeat it."""

import asyncio
import secrets
import signal
import threading
from collections.abc import Callable
from typing import Any
from unittest.mock import Mock

import pytest
import redis

import quoit
from quoit.base.errors import InvariantViolated
from quoit.client.memory import MemoryConnection
from quoit.client.store import Store, store_named
from quoit.runtime.seams import RealClock
from tests.known_limits import beyond

Connect = Callable[..., Any]


@pytest.fixture
def name() -> str:
    return secrets.token_hex(4)


def test_a_write_after_watch_that_a_bug_interrupts_is_not_to_be_repeated(
    connect: Connect, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    db = connect(f"memory:{name}")
    engine = store_named(name).engine

    def write_and_fail(groups: Any) -> None:
        monkeypatch.undo()
        engine.write(groups)
        raise InvariantViolated("a test", {})

    pipeline = db.pipeline()
    pipeline.watch("n")
    monkeypatch.setattr(engine, "write", write_and_fail)
    with pytest.raises(quoit.OutcomeUnknown, match="a bug in quoit"):
        pipeline.incr("n")
    pipeline.reset()
    assert db.get("n") == b"1"


def test_a_pipeline_that_ends_in_its_middle_may_have_been_applied(
    connect: Connect, name: str
) -> None:
    db = connect(f"memory:{name}")
    pipeline = db.pipeline(transaction=False).incr("n").set("k", bytes(17 << 20)).incr("m")
    with pytest.raises(quoit.OutcomeUnknown, match="Protocol error"):
        pipeline.execute()
    assert db.mget("n", "m") == [b"1", None]


@pytest.mark.parametrize("is_served", [False, True])
def test_a_pop_whose_client_another_task_closes_tells_whether_it_has_taken_something(
    name: str, is_served: bool
) -> None:
    async def pop() -> None:
        db: Any = quoit.connect_async(f"memory:{name}", single_connection_client=True)
        popping = asyncio.create_task(db.blpop(["l"]))
        while not quoit.connect(f"memory:{name}").info()["blocked_clients"]:
            await asyncio.sleep(0)
        if is_served:
            quoit.connect(f"memory:{name}").rpush("l", "x")
        await db.connection.disconnect()
        with pytest.raises(redis.ConnectionError) as caught:
            await popping
        assert isinstance(caught.value, quoit.OutcomeUnknown) == is_served
        await db.aclose()

    asyncio.run(pop())


def test_a_transaction_with_a_value_that_is_too_large_is_not_to_be_repeated(
    connect: Connect, name: str
) -> None:
    db = connect(f"memory:{name}")
    pipeline = db.pipeline()
    pipeline.watch("n")
    pipeline.multi()
    with pytest.raises(redis.DataError, match="the limit is"):
        pipeline.incr("n").set("k", bytes(17 << 20)).execute()
    assert db.get("n") is None


def test_redis_py_does_not_describe_the_refused_command_of_a_transaction(
    connect: Connect, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It would split the whole value into words, which stops all threads for seconds."""
    described = Mock()
    for kind in (redis.client.Pipeline, redis.asyncio.client.Pipeline):
        monkeypatch.setattr(kind, "annotate_exception", described)
    with pytest.raises(redis.DataError, match="the limit is"):
        connect(f"memory:{name}").pipeline().set("k", bytes(17 << 20)).execute()
    assert not described.called


@pytest.mark.parametrize("before", ["WATCH n", "MULTI"])
def test_a_restart_ends_the_transaction_of_a_single_connection(
    connect: Connect, name: str, before: str
) -> None:
    db = connect(f"memory:{name}", single_connection_client=True)
    db.select(2)
    db.set("n", 1)
    db.execute_command(*before.split())
    store_named(name).crash(RecursionError())
    with pytest.raises(redis.ConnectionError):
        db.incr("n")
    assert db.incr("n") == 2


def test_an_asyncio_connection_keeps_its_unread_replies_in_a_restart(name: str) -> None:
    async def main() -> None:
        async with quoit.connect_async(f"memory:{name}", single_connection_client=True) as db:
            connection: Any = db.connection
            await connection.send_command("ECHO", "first")
            store_named(name).crash(RecursionError())
            await connection.send_command("ECHO", "second")
            assert await connection.read_response() == b"first"
            with pytest.raises(redis.ConnectionError):
                await connection.read_response()

    asyncio.run(main())


def test_a_time_limit_during_a_login_raises_the_exception_of_the_program(
    connect: Connect, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def stop(*args: Any) -> None:
        raise TimeoutError("the limit")

    def connect_too_late(pipe: Any) -> Any:
        signal.raise_signal(signal.SIGUSR1)
        return usual(pipe)

    db, store = connect(f"memory:{name}"), store_named(name)
    usual = store.connect
    handler = signal.signal(signal.SIGUSR1, stop)
    try:
        with monkeypatch.context() as patch:
            patch.setattr(store, "connect", connect_too_late)
            with pytest.raises(TimeoutError, match="the limit"):
                db.incr("n")
    finally:
        signal.signal(signal.SIGUSR1, handler)
    assert db.incr("n") == 1


def _fail_before_the_reply(name: str, patch: pytest.MonkeyPatch, method: str) -> None:
    """Push a job, and raise an exception when the waiting pop has taken it."""
    (session,) = store_named(name).member.waiting.of
    popper = session.sink
    usual = getattr(type(popper), method)

    def fail(connection: Any, *args: Any) -> None:
        if connection is popper:
            patch.undo()
            raise MemoryError
        usual(connection, *args)

    patch.setattr(type(popper), method, fail)
    with quoit.connect(f"memory:{name}") as db, pytest.raises(MemoryError):
        db.rpush("jobs", "a")


@pytest.mark.parametrize("method", ["fill", "_send"])
@pytest.mark.parametrize("is_async", [False, True])
def test_a_pop_that_the_exception_of_another_client_ends_may_have_been_applied(
    name: str, monkeypatch: pytest.MonkeyPatch, is_async: bool, method: str
) -> None:
    db: Any = quoit.connect(f"memory:{name}")

    async def main() -> None:
        async with quoit.connect_async(f"memory:{name}") as worker:
            pop: Any = worker.blpop(["jobs"]) if is_async else asyncio.to_thread(db.blpop, ["jobs"])
            popping = asyncio.create_task(pop)
            while not db.info()["blocked_clients"]:
                await asyncio.sleep(0.001)
            _fail_before_the_reply(name, monkeypatch, method)
            assert db.llen("jobs") == 0
            with pytest.raises(quoit.OutcomeUnknown):
                await popping

    asyncio.run(main())


def test_such_a_pop_ends_even_if_nobody_else_uses_the_store(
    name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    db: Any = quoit.connect(f"memory:{name}", single_connection_client=True)
    connection = db.connection
    connection.send_command("BLPOP", "jobs", 600)
    _fail_before_the_reply(name, monkeypatch, "fill")
    channel = connection._sock
    # A thread that has slept until the pop's time-out goes on like this.
    assert channel.store.wait(channel.served, channel.pipe, 0)
    with pytest.raises(quoit.OutcomeUnknown):
        connection.read_response()


def test_a_write_that_comes_after_the_exception_is_known_not_to_have_run(name: str) -> None:
    async def main() -> None:
        async with quoit.connect_async(f"memory:{name}", single_connection_client=True) as db:
            store_named(name).crash(RecursionError())
            with pytest.raises(redis.ConnectionError) as caught:
                await db.incr("n")
            assert not isinstance(caught.value, quoit.OutcomeUnknown)
            assert await db.incr("n") == 1

    asyncio.run(main())


@pytest.mark.parametrize("push_fails", [False, True])
@pytest.mark.parametrize("is_async", [False, True])
def test_a_pop_that_is_closed_during_a_push_may_have_been_applied(
    name: str, monkeypatch: pytest.MonkeyPatch, is_async: bool, push_fails: bool
) -> None:
    db: Any = quoit.connect(f"memory:{name}")
    store = store_named(name)
    is_pushing, may_go_on = threading.Event(), threading.Event()

    def write_slowly(groups: Any) -> None:
        monkeypatch.undo()
        is_pushing.set()
        may_go_on.wait()
        store.engine.write(groups)

    async def main() -> None:
        worker: Any = (quoit.connect_async if is_async else quoit.connect)(f"memory:{name}")
        pop = worker.blpop(["jobs"]) if is_async else asyncio.to_thread(worker.blpop, ["jobs"])
        popping = asyncio.create_task(pop)
        while not any(pipe.notify for pipe in store.pipes.copy().values()):
            await asyncio.sleep(0.001)
        if push_fails:
            _fail_before_the_reply(name, monkeypatch, "fill")
        else:
            monkeypatch.setattr(store.engine, "write", write_slowly)
            asyncio.get_running_loop().run_in_executor(None, db.rpush, "jobs", "a")
            is_pushing.wait()
        try:
            await (worker.aclose() if is_async else asyncio.to_thread(worker.close))
            with pytest.raises(quoit.OutcomeUnknown):
                await popping
        finally:
            may_go_on.set()

    asyncio.run(main())
    assert db.llen("jobs") == 0


def test_a_pop_that_is_closed_during_an_unrelated_command_is_in_doubt_too(
    name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A documented limit: closing must not wait to see what the other command does."""
    db: Any = quoit.connect(f"memory:{name}")
    store = store_named(name)
    is_writing, may_go_on = threading.Event(), threading.Event()

    def write_slowly(groups: Any) -> None:
        monkeypatch.undo()
        is_writing.set()
        may_go_on.wait()
        store.engine.write(groups)

    async def main() -> None:
        worker: Any = quoit.connect_async(f"memory:{name}")
        popping = asyncio.create_task(worker.blpop(["jobs"]))
        while not any(pipe.notify for pipe in store.pipes.values()):
            await asyncio.sleep(0.001)
        monkeypatch.setattr(store.engine, "write", write_slowly)
        asyncio.get_running_loop().run_in_executor(None, db.rpush, "other", "a")
        is_writing.wait()
        try:
            await worker.aclose()
            with pytest.raises(quoit.OutcomeUnknown):
                await popping
        finally:
            may_go_on.set()

    asyncio.run(main())


_NEEDS_REENTRY = pytest.mark.skipif(
    isinstance(getattr(redis.Redis(), "single_connection_lock", None), type(threading.Lock())),
    reason="in this release of redis-py, such a handler waits for the client's lock for ever",
)


@_NEEDS_REENTRY
@pytest.mark.parametrize("inner", [["GET"], ["INCR"], ["INCR", "GET"]])
def test_a_write_whose_reply_a_handler_has_discarded_is_in_doubt(
    name: str, inner: list[str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupted(*args: Any, **options: Any) -> Any:
        monkeypatch.undo()
        for command in inner:
            db.execute_command(command, "other")
        return db.parse_response(*args, **options)

    with quoit.connect(f"memory:{name}", single_connection_client=True) as db:
        monkeypatch.setattr(db, "parse_response", interrupted)
        with pytest.raises(quoit.OutcomeUnknown):
            db.incr("count")
        assert db.get("count") == b"1"


@_NEEDS_REENTRY
@pytest.mark.parametrize("steps", ["get close", "close get", "close get close"])
def test_a_write_is_in_doubt_if_a_handler_reads_and_closes_the_client(
    name: str, steps: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupted(*args: Any, **options: Any) -> Any:
        monkeypatch.undo()
        for step in steps.split():
            if step == "get":
                db.get("other")
            else:
                db.close()
        return db.parse_response(*args, **options)

    with quoit.connect(f"memory:{name}", single_connection_client=True) as db:
        monkeypatch.setattr(db, "parse_response", interrupted)
        with pytest.raises(quoit.OutcomeUnknown):
            db.incr("count")
        assert db.get("count") == b"1"


def test_an_earlier_write_puts_no_read_in_doubt(name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    def close(*args: Any, **options: Any) -> Any:
        monkeypatch.undo()
        db.close()
        db.close()
        return db.parse_response(*args, **options)

    with quoit.connect(f"memory:{name}") as db:
        monkeypatch.setattr(db, "parse_response", close)
        with pytest.raises(quoit.OutcomeUnknown):
            db.incr("count")
        monkeypatch.setattr(db, "parse_response", close)
        with pytest.raises(redis.ConnectionError) as caught:
            db.get("count")
        assert not isinstance(caught.value, quoit.OutcomeUnknown)


@_NEEDS_REENTRY
def test_a_read_whose_reply_a_delayed_handler_has_discarded_is_not_in_doubt(
    name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def interrupted(*args: Any) -> Any:
        monkeypatch.undo()
        signal.raise_signal(signal.SIGUSR1)
        return Store.feed(*args)

    usual = signal.signal(signal.SIGUSR1, lambda *_: db.get("other"))
    try:
        with quoit.connect(f"memory:{name}", single_connection_client=True) as db:
            db.incr("count")
            monkeypatch.setattr(Store, "feed", interrupted)
            with pytest.raises(redis.ConnectionError) as caught:
                db.get("count")
            assert not isinstance(caught.value, quoit.OutcomeUnknown)
    finally:
        signal.signal(signal.SIGUSR1, usual)


@pytest.mark.parametrize("options", [{"protocol": 3}, {"protocol": 2, "db": 1}])
def test_a_write_whose_client_is_closed_during_the_login_is_known_not_to_have_run(
    name: str, monkeypatch: pytest.MonkeyPatch, options: dict[str, int]
) -> None:
    db = quoit.connect(f"memory:{name}", **options)
    read = MemoryConnection.read_response

    def close_and_read(connection: MemoryConnection, *args: Any, **kwargs: Any) -> Any:
        closer = threading.Thread(target=db.close)
        closer.start()
        closer.join()
        return read(connection, *args, **kwargs)

    with monkeypatch.context() as patch:
        patch.setattr(MemoryConnection, "read_response", close_and_read)
        with pytest.raises(redis.ConnectionError, match=r"^nothing was changed"):
            db.incr("n")
    assert db.incr("n") == 1


with_handlers = pytest.mark.skipif(
    redis.VERSION < (6, 2), reason="with hiredis, this release has no handlers for invalidations"
)


@with_handlers
def test_a_write_whose_client_is_closed_during_an_invalidation_has_an_unknown_outcome(
    name: str,
) -> None:
    async def main() -> None:
        other = quoit.connect(f"memory:{name}")
        db: Any = quoit.connect_async(f"memory:{name}", protocol=3, single_connection_client=True)
        await db.execute_command("CLIENT", "TRACKING", "ON")
        await db.get("k")

        async def close(news: object) -> None:
            await asyncio.create_task(db.aclose())

        db.connection._parser.set_invalidation_push_handler(close)
        other.set("k", "v")
        with pytest.raises(quoit.OutcomeUnknown):
            await db.incr("n")
        assert other.get("n") == b"1"

    asyncio.run(main())


@with_handlers
@pytest.mark.parametrize(
    ("handler_waits", "awaits_task"),
    [(False, False), (True, True), beyond("the handler has to end first", True, False)],
)
def test_a_pop_that_is_cancelled_after_an_invalidation_takes_no_element(
    name: str, handler_waits: bool, awaits_task: bool
) -> None:
    async def main() -> None:
        other = quoit.connect(f"memory:{name}")
        db: Any = quoit.connect_async(f"memory:{name}", protocol=3, single_connection_client=True)
        await db.execute_command("CLIENT", "TRACKING", "ON")
        await db.get("k")
        heard = asyncio.Event()

        async def handle(news: object) -> None:
            heard.set()
            if handler_waits:
                await asyncio.Event().wait()

        db.connection._parser.set_invalidation_push_handler(handle)
        pop = asyncio.create_task(db.blpop("jobs", 0))
        while not other.info("clients")["blocked_clients"]:
            await asyncio.sleep(0)
        other.set("k", "v")
        await heard.wait()
        pop.cancel()
        if awaits_task:
            await asyncio.wait([pop])
        other.rpush("jobs", "job")
        await asyncio.wait([pop])
        await db.aclose()
        assert other.lrange("jobs", 0, -1) == [b"job"]

    asyncio.run(main())


def test_an_exception_in_the_commands_behind_a_pop_that_times_out_reaches_the_program(
    connect: Connect, name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    db, store = connect(f"memory:{name}"), store_named(name)
    now_us = store.clock.now_us()
    monkeypatch.setattr(RealClock, "now_us", staticmethod(lambda: now_us))
    pass_time = Store.pass_time

    def time_out(*args: Any) -> float:
        nonlocal now_us
        now_us += 2 * 10**6
        return pass_time(*args)

    monkeypatch.setattr(Store, "pass_time", time_out)
    monkeypatch.setattr(store.member.channels, "publish", Mock(side_effect=MemoryError))
    with pytest.raises(MemoryError):
        db.pipeline(transaction=False).blpop("jobs", 1).publish("news", "idle").execute()
    assert db.incr("n") == 1


@pytest.mark.parametrize(
    "wait", ["BLPOP a 0.05", "XREADGROUP GROUP group me BLOCK 50 STREAMS stream >"]
)
def test_a_client_keeps_its_element_if_another_ones_commands_fail_as_both_time_out(
    name: str, monkeypatch: pytest.MonkeyPatch, wait: str
) -> None:
    now_us = RealClock().now_us()
    monkeypatch.setattr(RealClock, "now_us", staticmethod(lambda: now_us))

    async def main() -> None:
        nonlocal now_us
        async with quoit.connect_async(f"memory:{name}") as db:
            store = store_named(name)
            await db.rpush("jobs", "job")
            monkeypatch.setattr(store.member.channels, "publish", Mock(side_effect=MemoryError))
            await db.xgroup_create("stream", "group", mkstream=True)
            taking = db.pipeline(transaction=False).execute_command(*wait.split()).lpop("jobs")
            failing = db.pipeline(transaction=False).blpop("b", 60).publish("news", "idle")
            both = asyncio.gather(taking.execute(), failing.execute(), return_exceptions=True)
            while len(store.member.waiting.of) < 2:
                await asyncio.sleep(0)
            now_us += 61 * 10**6
            taken, failure = await both
            assert taken in ([None, b"job"], [[], b"job"])
            assert isinstance(failure, Exception)

    asyncio.run(main())
