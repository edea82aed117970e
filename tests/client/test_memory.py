"""What is special about a store inside the process."""

import _signal  # type: ignore[import-not-found]
import asyncio
import gc
import itertools
import os
import secrets
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from threading import get_ident
from types import SimpleNamespace
from typing import Any

import hiredis
import pytest
import redis
from redis._parsers import _AsyncRESP3Parser, _RESP3Parser
from redis.backoff import NoBackoff
from redis.retry import Retry

import quoit
from quoit.base import limits
from quoit.base.errors import InvariantViolated
from quoit.client.signals import uninterrupted
from quoit.client.store import Store, store_named
from quoit.runtime.seams import RealClock
from tests.known_limits import beyond
from tests.real.nodes import PATIENCE_S


@pytest.fixture
def name() -> str:
    return secrets.token_hex(4)


def test_a_name_stands_for_one_store_in_all_threads(name: str) -> None:
    start = threading.Barrier(8)

    def work() -> None:
        start.wait()
        quoit.connect(f"memory:{name}").incr("n")

    threads = [threading.Thread(target=work) for _ in range(8)]
    for thread in threads:
        thread.start()
    for thread in threads:
        thread.join()
    assert quoit.connect(f"memory:{name}").get("n") == b"8"
    assert quoit.connect(f"memory:{name}2").get("n") is None


def test_the_garbage_collector_may_close_a_client_while_a_command_runs(
    name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    db, other = quoit.connect(f"memory:{name}"), quoit.connect(f"memory:{name}")
    other.ping()
    store = store_named(name)
    ordinary = store.clock.now_us

    def collect() -> int:
        other.close()
        return ordinary()

    monkeypatch.setattr(store.clock, "now_us", collect, raising=False)
    assert db.set("k", "v") is True
    assert db.get("k") == b"v"
    assert len(store.gateway.clients) == 1


def test_a_recursion_that_uses_the_store_loses_no_data(name: str) -> None:
    db = quoit.connect(f"memory:{name}")
    db.set("important", "data")

    def walk(number: int) -> None:
        db.incr("n")
        walk(number + 1)

    with pytest.raises(RecursionError):
        walk(0)
    assert db.get("important") == b"data"
    assert db.incr("n") > 1


@pytest.mark.slow
def test_a_store_that_starts_again_keeps_the_database_of_its_client(name: str) -> None:
    db = quoit.connect(f"memory:{name}")
    db.select(1)

    def walk(number: int) -> None:
        db.incr("n")
        walk(number + 1)

    with pytest.raises(RecursionError):
        walk(0)
    db.set("k", "v")
    assert quoit.connect(f"memory:{name}", db=1).get("k") == b"v"


def test_an_exception_in_one_thread_disturbs_no_other(name: str) -> None:
    db = quoit.connect(f"memory:{name}", db=2)
    connection = db.connection_pool.get_connection()
    watching = db.pipeline()
    watching.watch("n")
    with pytest.raises(MemoryError):
        fail(db, MemoryError())
    db.ping()
    connection.send_command("INCR", "n")
    assert connection.read_response() == 1
    assert db.get("n") == b"1"
    watching.multi()
    with pytest.raises(redis.WatchError):
        watching.incr("n").execute()


def test_an_exception_in_a_write_leaves_no_half_of_a_transaction(name: str) -> None:
    db = quoit.connect(f"memory:{name}")
    db.set("old", 1)
    with pytest.MonkeyPatch.context() as patched:
        # The engine calls this before it deletes a key.
        patched.setattr("quoit.storage.memory.dropped_range", raising(MemoryError()))
        with pytest.raises(MemoryError):
            db.pipeline().set("new", 1).delete("old").execute()
    assert db.keys() == [b"new"]
    with pytest.raises(MemoryError):
        fail(db, MemoryError())
    assert db.dbsize() == 1


@pytest.mark.parametrize(
    "transaction", [True, beyond("a large removal works in several steps", False)]
)
def test_an_exception_leaves_no_half_of_a_large_removal(
    name: str, monkeypatch: pytest.MonkeyPatch, transaction: bool
) -> None:
    db = quoit.connect(f"memory:{name}")
    db.zadd("z", {f"member{at:05}": at for at in range(300)})
    monkeypatch.setattr(limits, "REMOVED_MEMBERS_MAX", 10)
    monkeypatch.setattr(limits, "BATCH_BYTES_MAX", 5_000)
    engine = store_of(db).engine
    write = engine.write

    def write_and_fail(groups: Any) -> None:
        write(groups)
        raise MemoryError

    monkeypatch.setattr(engine, "write", write_and_fail)
    with pytest.raises(MemoryError):
        db.pipeline(transaction=transaction).zremrangebyscore("z", 0, 99).execute()
    assert db.zcard("z") == 200


def test_scripts_survive_an_exception_in_a_command(name: str) -> None:
    db = quoit.connect(f"memory:{name}")
    digest = db.script_load("return 1")
    with pytest.raises(MemoryError):
        fail(db, MemoryError())
    assert db.evalsha(digest, 0) == 1


def test_notifications_go_on_after_an_exception_in_a_command(name: str) -> None:
    db = quoit.connect(f"memory:{name}")
    db.config_set("notify-keyspace-events", "E$")
    with pytest.raises(MemoryError):
        fail(db, MemoryError())
    subscriber = db.pubsub(ignore_subscribe_messages=True)
    subscriber.subscribe("__keyevent@0__:set")
    db.set("k", "v")
    messages = [subscriber.get_message() for _ in range(2)]
    assert [one["data"] for one in messages if one] == [b"k"]


def test_scripts_and_notifications_survive_an_exception_in_a_restart(name: str) -> None:
    db = quoit.connect(f"memory:{name}")
    digest = db.script_load("return 1")
    db.config_set("notify-keyspace-events", "E")
    with pytest.raises(MemoryError):
        fail(db, MemoryError())
    with pytest.MonkeyPatch.context() as patched, pytest.raises(MemoryError):
        patched.setattr(Store, "_turns", raising(MemoryError()))
        db.ping()
    assert db.evalsha(digest, 0) == 1
    assert db.config_get("notify-keyspace-events") == {"notify-keyspace-events": "E"}
    db.script_flush()
    with pytest.raises(MemoryError):
        fail(db, MemoryError())
    assert db.script_exists(digest) == [False]


def test_a_pipeline_that_an_exception_has_ended_publishes_nothing_later(name: str) -> None:
    db, worker = quoit.connect(f"memory:{name}"), quoit.connect(f"memory:{name}")
    db.ping()
    connection = worker.connection_pool.get_connection()
    commands = [("BLPOP", "jobs", 0), ("INCR", "done"), ("PUBLISH", "news", "done")]
    connection.send_packed_command(connection.pack_commands(commands))
    with pytest.raises(MemoryError):
        fail(db, MemoryError())
    subscriber = db.pubsub()
    subscriber.subscribe("news")
    assert subscriber.get_message()["type"] == "subscribe"
    worker.close()
    assert db.get("done") is None
    assert subscriber.get_message() is None


def test_an_internal_error_is_reported_and_loses_no_data(name: str) -> None:
    db = quoit.connect(f"memory:{name}")
    db.set("k", "v")
    with pytest.raises(redis.ConnectionError, match="a bug in quoit"):
        fail(db, InvariantViolated("a test", {}))
    assert db.get("k") == b"v"


def fail(db: redis.Redis, error: Exception) -> None:
    """Let the node raise `error` while it writes."""
    with pytest.MonkeyPatch.context() as patched:
        patched.setattr(store_of(db).engine, "write", raising(error))
        db.set("k", "other")


def raising(error: Exception) -> Callable[..., None]:
    def function(*args: object) -> None:
        raise error

    return function


def store_of(db: redis.Redis) -> Store:
    return store_named(db.connection_pool.connection_kwargs["name"])


def test_a_signal_handler_that_uses_the_store_runs_after_the_command(
    name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    db = quoit.connect(f"memory:{name}")
    db.ping()
    clock = store_of(db).clock
    ordinary = clock.now_us

    def ring() -> int:
        signal.raise_signal(signal.SIGTERM)
        return ordinary()

    def save(*_: object) -> None:
        monkeypatch.undo()
        db.append("k", " and the handler")

    before = signal.signal(signal.SIGTERM, save)
    try:
        monkeypatch.setattr(clock, "now_us", ring, raising=False)
        db.set("k", "the command")
    finally:
        signal.signal(signal.SIGTERM, before)
    assert db.get("k") == b"the command and the handler"


def idle(*_: object) -> None:
    """Handle a signal by doing nothing."""


def one_shot(*_: object) -> None:
    signal.signal(signal.SIGALRM, idle)


def time_up(*_: object) -> None:
    raise TimeoutError


@pytest.fixture(autouse=True)
def interruptible() -> Iterator[None]:
    """Handle SIGINT as usual. A shell lets its background jobs ignore it."""
    before = signal.signal(signal.SIGINT, signal.default_int_handler)
    yield
    signal.signal(signal.SIGINT, before)


@pytest.fixture
def idle_handlers() -> Iterator[None]:
    """Give the program more signal handlers, and restore the old ones."""
    numbers = (signal.SIGTERM, signal.SIGALRM, signal.SIGUSR1)
    before = [signal.signal(number, idle) for number in numbers]
    yield
    for number, handler in zip(numbers, before, strict=True):
        signal.signal(number, handler)


@pytest.mark.usefixtures("idle_handlers")
@pytest.mark.parametrize(("handler", "left"), [(one_shot, idle), (time_up, time_up)])
def test_the_program_keeps_its_signal_handlers(
    name: str, monkeypatch: pytest.MonkeyPatch, handler: Any, left: Any
) -> None:
    """A signal arrives directly before quoit replaces a handler, or puts it back."""
    db = quoit.connect(f"memory:{name}")
    db.ping()
    calls = place = 0

    def set_handler(number: int, new: Any) -> Any:
        nonlocal calls
        calls += 1
        if calls == place:
            signal.raise_signal(signal.SIGALRM)
        return _signal.signal(number, new)

    fake = SimpleNamespace(signal=set_handler, getsignal=_signal.getsignal)
    monkeypatch.setattr("quoit.client.signals._signal", fake)
    while calls >= place:
        calls, place = 0, place + 1
        signal.signal(signal.SIGALRM, handler)
        with suppress(TimeoutError):
            db.ping()
        if calls >= place:
            assert signal.getsignal(signal.SIGALRM) is left
        assert signal.getsignal(signal.SIGTERM) is signal.getsignal(signal.SIGUSR1) is idle
    assert place > 8  # Four handlers were replaced and put back.


@pytest.mark.usefixtures("idle_handlers")
def test_the_program_can_set_a_substitute_again(name: str) -> None:
    """A debugger does that if somebody steps through a command."""
    db = quoit.connect(f"memory:{name}")
    found: list[Any] = []
    signal.signal(signal.SIGTERM, time_up)
    uninterrupted(lambda: found.append(signal.getsignal(signal.SIGTERM)))
    signal.signal(signal.SIGTERM, signal.SIG_DFL)
    db.ping()
    signal.signal(signal.SIGTERM, found[0])
    with pytest.raises(TimeoutError):
        signal.raise_signal(signal.SIGTERM)
    db.ping()
    assert signal.getsignal(signal.SIGTERM) is time_up


def test_asyncio_keeps_its_signals(name: str) -> None:
    """asyncio calls siginterrupt, which every call of signal.signal undoes."""
    db = quoit.connect(f"memory:{name}")

    async def main() -> None:
        loop = asyncio.get_running_loop()
        loop.add_signal_handler(signal.SIGUSR1, idle)
        try:
            handler = signal.getsignal(signal.SIGUSR1)
            uninterrupted(lambda: found.append(signal.getsignal(signal.SIGUSR1) is handler))
            db.ping()
        finally:
            loop.remove_signal_handler(signal.SIGUSR1)

    found: list[bool] = []
    asyncio.run(main())
    assert found == [True]


def test_a_finalizer_can_use_the_store_while_a_command_begins(
    name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The garbage collector runs after any call, also directly after that of the lock."""
    db = quoit.connect(f"memory:{name}")
    db.ping()

    def finalizer() -> int:
        monkeypatch.undo()
        # Waiting without a limit would hang the test.
        assert store_of(db).lock.acquire(timeout=PATIENCE_S)
        store_of(db).lock.release()
        db.append("k", "the finalizer")
        return get_ident()

    monkeypatch.setattr("quoit.client.store.get_ident", finalizer)
    db.append("k", " and the command")
    assert db.get("k") == b"the finalizer and the command"


_SUBINTERPRETER = """
import _xxsubinterpreters as interpreters, sys
program = "import sys; sys.path[:] = %r; import quoit; assert quoit.connect('memory:').ping()"
interpreters.run_string(interpreters.create(), program % sys.path)
"""


@pytest.mark.slow
@pytest.mark.skipif(sys.version_info >= (3, 13), reason="the module has another name")
def test_a_subinterpreter_can_use_a_store() -> None:
    """mod_wsgi runs programs in subinterpreters. They cannot set signal handlers."""
    subprocess.run([sys.executable, "-c", _SUBINTERPRETER], check=True, timeout=PATIENCE_S)


@pytest.mark.parametrize(
    "call", ["pcall(%s)", "xpcall(%s, tostring)", "coroutine.resume(coroutine.create(%s))"]
)
def test_no_script_catches_an_exception_of_the_program(
    name: str, monkeypatch: pytest.MonkeyPatch, call: str
) -> None:
    db = quoit.connect(f"memory:{name}")
    script = f"{call % 'function() redis.call([[PING]]) end'} redis.call('SET', 'k', 1)"

    def interrupt(*_: object) -> None:
        monkeypatch.undo()
        raise KeyboardInterrupt

    monkeypatch.setattr("quoit.data.scripts.interpreter.call", interrupt)
    with pytest.raises(KeyboardInterrupt):
        db.eval(script, 0)
    assert db.get("k") is None


def test_a_script_may_take_longer_on_a_busy_machine(
    name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Its time limit counts only the time in which it runs."""
    moments = itertools.count(RealClock().now_us(), 10_000_000)  # Each look costs ten seconds.
    monkeypatch.setattr(RealClock, "now_us", lambda _: next(moments))
    db = quoit.connect(f"memory:{name}")
    script = "for _ = 1, 3000 do redis.call('INCR', KEYS[1]) end return redis.call('GET', KEYS[1])"
    assert db.eval(script, 1, "n") == b"3000"


def test_a_script_can_catch_null(name: str) -> None:
    db = quoit.connect(f"memory:{name}")
    script = "local ok, problem = pcall(error, cjson.null) return {tostring(ok), problem == cjson.null and 1}"
    assert db.eval(script, 0) == [b"false", 1]


def test_a_write_is_not_repeated_after_a_time_limit(
    name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    db = quoit.connect(f"memory:{name}", retry=Retry(NoBackoff(), 3))
    db.ping()
    clock = store_of(db).clock
    ordinary = clock.now_us

    def ring() -> int:
        monkeypatch.undo()
        signal.raise_signal(signal.SIGALRM)
        return ordinary()

    before = signal.signal(signal.SIGALRM, raising(TimeoutError()))
    try:
        monkeypatch.setattr(clock, "now_us", ring, raising=False)
        with pytest.raises(TimeoutError):
            db.incr("n")
    finally:
        signal.signal(signal.SIGALRM, before)
    assert db.get("n") == b"1"


def test_no_finalizer_waits_for_a_thread_that_ended_with_the_process(
    name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    db = quoit.connect(f"memory:{name}")
    db.ping()
    store = store_of(db)
    monkeypatch.setattr(sys, "is_finalizing", lambda: True)
    with store.lock:
        store.user = -1
        with pytest.raises(redis.ConnectionError, match="nothing was changed"):
            db.ping()
        store.user = 0


def test_a_value_that_is_too_large_is_refused(name: str) -> None:
    db = quoit.connect(f"memory:{name}")
    db.config_set("proto-max-bulk-len", 1 << 20)
    with pytest.raises(redis.ResponseError, match="invalid bulk length"):
        db.set("k", bytes((1 << 20) + 1))
    pipe = db.pipeline(transaction=False).set("k", bytes((1 << 20) + 1)).get("k")
    with pytest.raises(redis.ConnectionError, match="invalid bulk length"):
        pipe.execute()
    assert db.get("k") is None


FORKS = """
import os, signal, threading
import quoit
from quoit.client.signals import uninterrupted

signal.signal(signal.SIGINT, signal.default_int_handler)
quoit.connect("memory:").ping()
statuses = []

def fork():
    process = os.fork()
    if not process:
        os._exit(signal.getsignal(signal.SIGINT) is not signal.default_int_handler)
    statuses.append(os.waitpid(process, 0)[1])

def command():
    thread = threading.Thread(target=fork)
    thread.start()
    thread.join()

uninterrupted(command)
assert statuses == [0], statuses
"""


@pytest.mark.slow
def test_a_child_process_gets_the_signal_handlers_of_the_program() -> None:
    """Another thread forks while the main thread runs a command. In this process, other tests may have
    interrupted an import, and Python forks no more after that."""
    subprocess.run([sys.executable, "-c", FORKS], check=True, timeout=PATIENCE_S)


def test_a_pooled_client_can_send_a_transaction_as_single_commands(name: str) -> None:
    db = quoit.connect(f"memory:{name}")
    db.execute_command("WATCH", "k")
    quoit.connect(f"memory:{name}").set("k", "v")
    db.execute_command("MULTI")
    db.set("k", "w")
    assert db.execute_command("EXEC") is None
    with pytest.raises(KeyboardInterrupt), db.client() as one:
        one.execute_command("MULTI")
        raise KeyboardInterrupt
    assert db.get("k") == b"v"


def test_an_exception_behind_a_reply_ends_the_transaction_of_a_pooled_client() -> None:
    def interrupt(*_: object, **__: object) -> None:
        raise KeyboardInterrupt

    db = quoit.connect("memory:")
    db.set("k", "v")
    db.set_response_callback("MULTI", interrupt)
    with pytest.raises(KeyboardInterrupt):
        db.execute_command("MULTI")
    assert db.get("k") == b"v"


_FORKED = """
import ctypes, os
import quoit, redis

db = quoit.connect("memory:")
db.set("k", "v")
process = ctypes.PyDLL(None).fork()
if not process:
    try:
        db.set("k", "w")
    except redis.ConnectionError:
        os._exit(0)
    os._exit(1)
assert os.waitpid(process, 0)[1] == 0
"""


def test_a_store_refuses_commands_in_another_process(monkeypatch) -> None:
    db = quoit.connect("memory:of-the-parent")
    db.set("k", "v")
    child = os.getpid() + 1
    monkeypatch.setattr("quoit.client.store.os", SimpleNamespace(getpid=lambda: child))
    with pytest.raises(redis.ConnectionError, match="forked"):
        db.set("k", "w")


@pytest.mark.slow
def test_a_child_process_that_python_did_not_fork_cannot_write() -> None:
    """Its writes would go to a copy that nobody else sees. uWSGI forks in this way."""
    # Why: other threads of this process could hold Python's locks, and the child would wait for ever.
    subprocess.run([sys.executable, "-c", _FORKED], check=True, timeout=PATIENCE_S)


_IMPATIENT = """
import os, random, signal, sys, threading, time
import quoit

# A process in a shell's background starts with Ctrl-C switched off.
signal.signal(signal.SIGINT, signal.default_int_handler)
db = quoit.connect("memory:")
ready = threading.Event()
counted = 0

# Python ignores Ctrl-C in a finalizer, and the user presses it again.
sys.unraisablehook = lambda lost: lost.exc_type is KeyboardInterrupt and ready.set()

def press():
    while True:
        ready.wait()
        ready.clear()
        time.sleep(random.random() / 200)
        os.kill(os.getpid(), signal.SIGINT)

threading.Thread(target=press, daemon=True).start()
for _ in range(30):
    try:
        ready.set()
        while True:
            db.incr("n")
            counted += 1
    except KeyboardInterrupt:
        pass
assert counted <= int(db.get("n")) <= counted + 30
print("fine")
"""


@pytest.mark.slow
def test_ctrl_c_leaves_the_store_as_it_is() -> None:
    done = subprocess.run(
        [sys.executable, "-c", _IMPATIENT], capture_output=True, text=True, timeout=PATIENCE_S
    )
    assert done.stdout == "fine\n", done.stderr


def test_a_cancelled_task_waits_no_longer(name: str) -> None:
    """Otherwise it would take an element, and the next command would get that as its reply."""

    async def main() -> None:
        db = quoit.connect_async(f"memory:{name}")
        with pytest.raises(asyncio.TimeoutError):
            await asyncio.wait_for(db.blpop(["q"], 0), 0.02)
        assert await asyncio.wait_for(db.rpush("q", "a"), PATIENCE_S) == 1
        assert await db.blpop(["q"], 1) == (b"q", b"a")

    asyncio.run(main())


def test_a_command_that_an_exception_has_ended_waits_no_longer(name: str) -> None:
    db = quoit.connect(f"memory:{name}")
    store = store_of(db)
    ordinary, store.wait = store.wait, raising(KeyboardInterrupt())  # type: ignore[assignment]
    with pytest.raises(KeyboardInterrupt):
        db.blpop(["q"], 0)
    store.wait = ordinary  # type: ignore[method-assign]
    assert db.rpush("q", "a") == 1
    assert db.lpop("q") == b"a"


def test_a_subscriber_in_a_closed_event_loop_disturbs_nobody(name: str) -> None:
    db = quoit.connect(f"memory:{name}")
    loop = asyncio.new_event_loop()
    subscribed = asyncio.Event()

    async def listen() -> None:
        messages = quoit.connect_async(f"memory:{name}").pubsub()
        await messages.subscribe("news")
        subscribed.set()
        while True:
            await messages.get_message(timeout=None)

    task = loop.create_task(listen())
    loop.run_until_complete(subscribed.wait())
    loop.run_until_complete(asyncio.sleep(0.02))  # Let it wait for a message.
    loop.close()
    assert db.publish("news", "text") == 1
    assert db.ping()
    with suppress(RuntimeError):
        task.get_coro().close()  # type: ignore[union-attr]


def test_threads_wait_until_their_own_time_is_over(name: str) -> None:
    db = quoit.connect(f"memory:{name}")
    found: list[Any] = []
    threads = [
        threading.Thread(target=lambda s=s: found.append((s, db.blpop(["q"], s))))
        for s in (0.05, 0.1, PATIENCE_S)
    ]
    for thread in threads:
        thread.start()
    for thread in threads[:2]:
        thread.join(PATIENCE_S)
    db.rpush("q", "a")
    threads[2].join(PATIENCE_S)
    assert sorted(found) == [(0.05, None), (0.1, None), (PATIENCE_S, (b"q", b"a"))]


@pytest.mark.slow
@pytest.mark.filterwarnings("ignore::ResourceWarning")
def test_an_asyncio_client_that_is_dropped_after_its_loop_leaves_the_store(name: str) -> None:
    subscriber = quoit.connect_async(f"memory:{name}").pubsub()
    asyncio.run(subscriber.subscribe("news"))
    del subscriber
    gc.collect()
    db = quoit.connect(f"memory:{name}")
    assert (db.publish("news", "hello"), len(db.client_list())) == (0, 1)


def test_a_waiting_thread_gets_the_element_that_another_thread_is_delivering(
    name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """For a moment the command waits no longer, but its reply has not been written."""
    db = quoit.connect(f"memory:{name}")
    store = store_of(db)
    connection = db.connection_pool.get_connection()
    connection.send_command("BLPOP", "q", 0)
    pipe, lock = connection._sock.pipe, store.lock
    delivers, may_go_on = threading.Event(), threading.Event()
    write = pipe.write

    def write_late(data: bytes) -> None:
        delivers.set()
        may_go_on.wait(PATIENCE_S)
        write(data)

    @contextmanager
    def wait_for_the_store() -> Iterator[None]:
        may_go_on.set()
        with lock:
            yield

    monkeypatch.setattr(pipe, "write", write_late)
    producer = threading.Thread(target=db.rpush, args=("q", "a"))
    producer.start()
    assert delivers.wait(PATIENCE_S)
    monkeypatch.setattr(store, "lock", wait_for_the_store())
    try:
        assert connection.read_response() == [b"q", b"a"]
    finally:
        may_go_on.set()
        producer.join(PATIENCE_S)


def test_a_transaction_fails_if_its_client_is_closed_after_watch(
    connect: Callable[..., Any], name: str
) -> None:
    db = connect(f"memory:{name}")
    pipeline, unused = db.pipeline(), db.pipeline()
    pipeline.watch("k")
    unused.watch("k")
    (db.close if isinstance(db, redis.Redis) else db.aclose)()
    db.set("k", "newer")
    pipeline.multi()
    pipeline.set("k", "older")
    with pytest.raises(redis.WatchError):
        pipeline.execute()
    unused.reset()
    assert db.get("k") == b"newer"


def test_hiredis_gets_no_numbers_of_a_pipeline(monkeypatch: pytest.MonkeyPatch) -> None:
    """It would crash the process if a signal handler raised while it converts one."""
    words: list[Any] = []
    pack = hiredis.pack_command

    def watched(command: Any) -> bytes:
        words.extend(command)
        return pack(command)

    class Price(float):
        pass

    monkeypatch.setattr(hiredis, "pack_command", watched)
    db = quoit.connect(f"memory:{secrets.token_hex()}")
    replies = db.pipeline().rpush("k", 1, 1.5, Price(2.5)).lrange("k", 0, -1).execute()
    assert replies == [3, [b"1", b"1.5", b"2.5"]]
    assert {type(word) for word in words} == {str, bytes}


def test_a_subscriber_with_health_checks_gets_each_message_at_once(connect: Any, name: str) -> None:
    db = connect(f"memory:{name}", health_check_interval=30)
    subscriber = db.pubsub()
    subscriber.subscribe("news")
    assert subscriber.get_message(timeout=PATIENCE_S)["type"] == "subscribe"
    for text in (b"a", b"b", b"c"):
        db.publish("news", text)
        assert subscriber.get_message()["data"] == text


def test_a_transaction_of_single_commands_can_run_while_an_exception_is_handled(
    connect: Any, name: str
) -> None:
    db, other = connect(f"memory:{name}"), connect(f"memory:{name}")
    try:
        raise KeyError
    except KeyError:
        db.execute_command("WATCH", "k")
        other.set("k", "v")
        db.execute_command("MULTI")
        db.set("k", "w")
        assert db.execute_command("EXEC") is None
    assert db.get("k") == b"v"


def test_an_interrupted_login_does_not_change_the_database(connect: Any, name: str) -> None:
    db = connect(f"memory:{name}?db=2", single_connection_client=True)
    db.set("k", "v")
    client = getattr(db, "_target", db)

    def interrupt(connection: Any) -> None:
        connection.redis_connect_func = None
        raise KeyError

    client.connection.redis_connect_func = interrupt
    pool = db.connection_pool
    getattr(db, "_plain", lambda result: result)(pool.disconnect())
    with pytest.raises(KeyError):
        db.get("k")
    assert db.get("k") == b"v"


@pytest.mark.skipif(not hasattr(redis.Redis, "get_cache"), reason="needs redis-py 5.1")
def test_a_subscriber_gets_its_messages_through_its_push_handler(connect: Any, name: str) -> None:
    db = connect(f"memory:{name}", protocol=3)

    def shout(message: list[Any]) -> list[Any]:
        return [*message[:2], b"HELLO"]

    async def shout_later(message: list[Any]) -> list[Any]:
        return shout(message)

    subscriber = db.pubsub(push_handler_func=shout if isinstance(db, redis.Redis) else shout_later)
    subscriber.subscribe("news")
    subscriber.get_message(timeout=PATIENCE_S)
    db.publish("news", "hello")
    assert subscriber.get_message()["data"] == b"HELLO"


def test_a_store_in_memory_ignores_the_choice_of_a_parser(name: str) -> None:
    """The settings of Django's cache can name one."""
    assert quoit.connect(f"memory:{name}", parser_class=_RESP3Parser).ping()
    client = quoit.connect_async(f"memory:{name}", parser_class=_AsyncRESP3Parser)
    assert asyncio.run(client.ping())


def test_a_transaction_is_not_repeated_if_its_client_is_closed_before_the_reply(
    name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Another thread or a finalizer can close a client at any time."""
    db = quoit.connect(f"memory:{name}")
    feed = Store.feed

    def feed_and_close(*args: Any) -> str:
        monkeypatch.undo()
        progress = feed(*args)
        db.close()
        return progress

    def count(pipeline: Any) -> None:
        if not db.exists("n"):
            monkeypatch.setattr(Store, "feed", feed_and_close)
        pipeline.multi()
        pipeline.incr("n")

    with pytest.raises(quoit.OutcomeUnknown):
        db.transaction(count, "n")
    assert db.get("n") == b"1"

    monkeypatch.setattr(Store, "feed", feed_and_close)
    with pytest.raises(quoit.OutcomeUnknown):
        db.incr("n")

    with db.pipeline() as pipeline, pytest.raises(redis.WatchError):
        pipeline.watch("n")
        monkeypatch.setattr(Store, "feed", feed_and_close)
        pipeline.get("n")


def test_a_transaction_fails_if_its_client_is_closed_while_it_waits_for_the_store(
    name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    db = quoit.connect(f"memory:{name}")
    feed = Store.feed

    def close_and_feed(*args: Any) -> str:
        monkeypatch.undo()
        db.close()
        return feed(*args)

    pipeline = db.pipeline()
    pipeline.watch("k")
    db.set("k", "newer")
    pipeline.multi()
    pipeline.set("k", "older")
    monkeypatch.setattr(Store, "feed", close_and_feed)
    with pytest.raises(redis.WatchError):
        pipeline.execute()
    assert db.get("k") == b"newer"


@pytest.mark.slow
def test_expired_keys_do_not_pile_up_in_a_program_that_sends_only_long_pipelines(
    name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    now_us, wall_ms = RealClock().now_us(), RealClock().wall_ms()
    passed_ms = 0
    monkeypatch.setattr(RealClock, "wall_ms", lambda _: wall_ms + passed_ms)
    db = quoit.connect(f"memory:{name}")
    db.ping()
    monkeypatch.setattr(RealClock, "now_us", lambda _: now_us + 1000 * passed_ms)
    for batch in range(3):
        passed_ms += 3_600_000
        pipeline = db.pipeline(transaction=False)
        for number in range(3000):
            pipeline.set(f"{batch}:{number}", 1, ex=60)
        pipeline.execute()
    assert db.dbsize() == 3000


def test_a_flush_leaves_nothing_of_keys_that_would_have_expired(name: str) -> None:
    db = quoit.connect(f"memory:{name}")
    db.set("kept", 1, ex=3600)
    data = store_named(name).engine.data
    before = set(data)
    db.select(1)
    db.set("string", 1, ex=3600)
    db.hset("hash", "field", 1)
    db.execute_command("HEXPIRE", "hash", 3600, "FIELDS", 1, "field")
    db.flushdb()
    assert set(data) == before


def test_the_log_does_not_grow_with_the_number_of_transactions(name: str) -> None:
    db = quoit.connect(f"memory:{name}")
    for _ in range(100):
        db.pipeline().set("k", bytes(100_000)).incr("count").execute()
    (replica,) = store_named(name).node.replicas.values()
    assert replica.core.last_index - replica.core.first_index < 20
    assert db.get("count") == b"100"


@pytest.mark.skipif(redis.VERSION < (8, 2), reason="older releases lack some of these methods")
def test_a_connection_has_the_methods_that_concern_sockets(name: str) -> None:
    with quoit.connect(f"memory:{name}", single_connection_client=True) as db:
        connection: Any = db.connection
        assert connection.getpeername() is None
        assert connection.get_resolved_ip() is None
        connection.update_current_socket_timeout(5)
        assert db.ping()


def test_a_connection_for_asyncio_handles_the_news_that_have_come(name: str) -> None:
    async def main() -> None:
        async with quoit.connect_async(
            f"memory:{name}", protocol=3, single_connection_client=True
        ) as db:
            connection: Any = db.connection
            await db.execute_command("CLIENT", "TRACKING", "ON")
            await db.get("k")
            await connection.process_invalidation_messages()
            quoit.connect(f"memory:{name}").set("k", "v")
            assert await connection.can_read_destructive()
            await connection.process_invalidation_messages()
            assert not await connection.can_read_destructive()
            assert not connection._channel.is_subscriber()

    asyncio.run(main())


def test_a_read_ends_after_the_time_that_its_caller_allows(name: str) -> None:
    db = quoit.connect(f"memory:{name}")
    with db.client() as one:
        connection: Any = one.connection
        connection.send_command("BLPOP", "queue", 30)
        with pytest.raises(redis.TimeoutError):
            connection.read_response(timeout=0, disconnect_on_error=False)
        db.rpush("queue", "first")
        assert connection.read_response(timeout=0) == [b"queue", b"first"]
        connection.send_command("BLPOP", "queue", 30)
        with pytest.raises(redis.TimeoutError):
            connection.read_response(timeout=0.001)
        db.rpush("queue", "second")
        assert one.lpop("queue") == b"second"


def test_another_clients_time_out_does_not_continue_a_pipeline_that_was_given_up(
    name: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    db = quoit.connect(f"memory:{name}")
    db.rpush("jobs", "a")
    gone, other = (db.connection_pool.get_connection() for _ in range(2))
    gone.send_packed_command(gone.pack_commands([("BLPOP", "q", 3600), ("LPOP", "jobs")]))
    other.send_command("BLPOP", "r", 3600)
    gone.disconnect()
    now_us = RealClock.now_us
    monkeypatch.setattr(RealClock, "now_us", lambda clock: now_us(clock) + 3601 * 10**6)
    assert other.read_response() is None
    assert db.llen("jobs") == 1


@pytest.mark.slow
def test_a_subscriber_in_memory_keeps_more_unread_messages_than_a_node_allows() -> None:
    """This pins a limit (docs/reference/limits.md)."""
    text = b"x" * 2**20
    with quoit.connect("memory:unread-messages") as db, db.pubsub() as subscriber:
        subscriber.subscribe("news")
        assert subscriber.get_message()["type"] == "subscribe"
        assert all(db.publish("news", text) == 1 for _ in range(40))
        assert all(subscriber.get_message()["data"] == text for _ in range(40))


def test_a_connection_that_is_closed_while_it_looks_for_replies_has_none(tmp_path, monkeypatch):
    with quoit.connect(f"memory:{tmp_path}") as db:
        connection = db.connection_pool.make_connection()
        connect = connection.connect
        monkeypatch.setattr(connection, "connect", lambda: (connect(), connection.disconnect()))
        assert not connection.can_read()


def test_a_subscriber_that_polls_without_a_time_limit_waits_as_with_a_socket() -> None:
    db: Any = quoit.connect(f"memory:{secrets.token_hex()}")
    with db.pubsub() as subscriber:
        subscriber.subscribe("news")
        subscriber.get_message()
        publisher = threading.Timer(0.1, db.publish, ("news", "late"))
        publisher.start()
        message = subscriber.parse_response(block=False, timeout=None)
        publisher.join()
    assert message == [b"message", b"news", b"late"]
