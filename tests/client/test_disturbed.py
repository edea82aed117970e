"""An interrupted program gets no wrong reply, and no write counts twice."""

import asyncio
import os
import random
import secrets
import signal
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import suppress
from functools import partial
from pathlib import Path
from typing import Any

import pytest
import redis
from redis._parsers import _AsyncRESP3Parser

import quoit
from tests.client.disturbed import (
    OPERATIONS,
    Alarm,
    Deadline,
    Ledger,
    SoftTimeLimit,
    during,
    interrupt,
    moments,
)
from tests.client.plain import Plain
from tests.client.servers import server_of
from tests.real.nodes import PATIENCE_S

Connect = Callable[..., Any]

pytestmark = [
    # Finalizers are interrupted, too.
    pytest.mark.filterwarnings("ignore::pytest.PytestUnraisableExceptionWarning"),
    pytest.mark.filterwarnings("ignore:Call to deprecated close:DeprecationWarning"),
]

ERRORS = (TimeoutError, SoftTimeLimit, Deadline, KeyboardInterrupt)


@pytest.fixture(scope="module")
def directory(tmp_path_factory: pytest.TempPathFactory) -> str:
    """A store for all tests of this file. Its server ends by itself."""
    return f"file:{tmp_path_factory.mktemp('disturbed')}/data?idle_s=5"


@pytest.fixture(params=["directory"])
def url(request: pytest.FixtureRequest) -> Iterator[str]:
    yield request.getfixturevalue(request.param)


def disturb(db: Any, choose: Callable[[range], Any]) -> None:
    """Interrupt each operation at the moments that `choose` selects."""
    ledger = Ledger(secrets.token_hex(4))
    errors = [asyncio.CancelledError] if isinstance(db, Plain) else ERRORS
    for number, operation in enumerate(OPERATIONS):
        run = partial(operation, db, ledger)
        run()
        for moment in choose(range(moments(run))):
            error = errors[(moment + number) % len(errors)]
            interrupt(run, moment, error("the program's own"))
            word = ledger.word()
            assert db.echo(word) == word, (operation, moment, error)
    ledger.check(db)
    assert isinstance(db, Plain) or not db.connection_pool._lock._is_owned()


@pytest.mark.slow
def test_no_reply_reaches_another_caller_after_an_interruption(connect: Connect, url: str) -> None:
    chance = random.Random(1)
    disturb(connect(url, decode_responses=True), lambda all: chance.sample(all, 10))


@pytest.mark.slow
def test_a_client_can_be_closed_in_the_middle_of_a_command(url: str) -> None:
    """Another thread does that, or the garbage collector, if it finds the client before its pipelines."""
    db = quoit.connect(url, decode_responses=True)
    pool = db.connection_pool
    ledger = Ledger(secrets.token_hex(4))
    run = partial(OPERATIONS[2], db, ledger)
    for moment in range(0, moments(run), 3):
        during(run, moment, pool.disconnect)
        connection = pool.get_connection()
        connection.send_command("ECHO", "late")  # An exception comes before the reply is read.
        pool.release(connection)
        word = ledger.word()
        assert db.echo(word) == word, moment
    ledger.check(db)


@pytest.mark.slow
def test_parent_and_child_do_not_share_a_connection(connect: Connect, url: str) -> None:
    db = connect(url, decode_responses=True)
    one = db.client()
    one.echo("before")
    child = os.fork()
    if not child and isinstance(one, Plain):
        # An event loop does not survive a fork: both processes would wait for the same sockets.
        one = Plain(one._target, asyncio.Runner().run)
    name = "parent" if child else "child"
    wrong = [word for n in range(50) if one.echo(word := f"{name} {n}") != word]
    if not child:
        os._exit(bool(wrong))
    assert os.waitpid(child, 0)[1] == 0
    assert not wrong


def test_a_child_that_ends_its_parents_pipeline_leaves_the_keys_watched(
    connect: Connect, url: str
) -> None:
    """A child does so when sys.exit takes it out of a `with` block."""
    db, key = connect(url), secrets.token_hex(4)
    pipeline = db.pipeline()
    pipeline.watch(key)
    connection = (pipeline._target if isinstance(pipeline, Plain) else pipeline).connection
    child = os.fork()
    if not child:
        try:
            if isinstance(pipeline, Plain):
                pipeline = Plain(pipeline._target, asyncio.Runner().run)
            pipeline.reset()
            os._exit(int(connection.is_connected))
        finally:
            os._exit(2)
    assert os.waitpid(child, 0)[1] == 0, "the child needs no connection of its own for this"
    db.set(key, "newer")
    pipeline.multi()
    pipeline.set(key, "older")
    with pytest.raises(redis.WatchError):
        pipeline.execute()
    assert db.get(key) == b"newer"


@pytest.mark.filterwarnings("ignore::ResourceWarning")
def test_a_child_that_drops_an_asyncio_client_leaves_its_parents_stream_open(url: str) -> None:
    async def main() -> None:
        one: Any = quoit.connect_async(url, single_connection_client=True)
        await one.ping()
        transport = one.connection._writer.transport
        child = os.fork()
        if not child:
            del one
            # Closing removes the socket from the selector, which both processes share.
            os._exit(transport.is_closing())
        assert os.waitpid(child, 0)[1] == 0
        assert await one.echo("parent") == b"parent"
        await one.aclose()

    asyncio.run(main())


_FORKED = """
import ctypes, os, sys
import quoit

one = quoit.connect(sys.argv[1], single_connection_client=True, decode_responses=True)
one.echo("before")
child = ctypes.PyDLL(None).fork()
wrong = [word for n in range(50) if one.echo(word := f"{child} {n}") != word]
if not child:
    os._exit(bool(wrong))
assert os.waitpid(child, 0)[1] == 0 and not wrong
"""


@pytest.mark.slow
def test_a_process_that_python_did_not_fork_gets_its_own_replies(url: str) -> None:
    """uWSGI forks in this way."""
    subprocess.run([sys.executable, "-c", _FORKED, url], check=True, timeout=120)


_FORKED_ASYNC = """
import asyncio, ctypes, os, sys
import quoit

db = quoit.connect_async(sys.argv[1])

async def count():
    async with db:
        return await db.incr(sys.argv[2])

asyncio.run(count())
child = ctypes.PyDLL(None).fork()
if not child:
    asyncio.run(count())
    os._exit(0)
assert os.waitpid(child, 0)[1] == 0 and asyncio.run(count()) == 3
"""


@pytest.mark.slow
def test_asyncio_clients_can_write_after_a_fork_that_python_missed(url: str) -> None:
    """Even a closed connection has a name and a next number, which two processes must not share."""
    words = [sys.executable, "-c", _FORKED_ASYNC, url, secrets.token_hex(4)]
    subprocess.run(words, check=True, timeout=120)


@pytest.mark.long
def test_no_interruption_does_harm(connect: Connect, url: str) -> None:
    disturb(connect(url, decode_responses=True), lambda all: all[::3])


@pytest.mark.long
@pytest.mark.real
def test_threads_share_a_client_while_its_server_dies_and_freezes(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.undo()  # Commands shall also fail because their client gives up.
    db = quoit.connect(f"file:{tmp_path}?idle_s=5", decode_responses=True, socket_timeout=1)
    ledgers = [Ledger(f"thread{number}") for number in range(4)]
    patient = quoit.connect(
        f"file:{tmp_path}?idle_s=5", decode_responses=True, socket_timeout=PATIENCE_S
    )
    for ledger in ledgers:
        # The operation that expects an error would turn a missing list into a number.
        ledger.sent.add("first")
        patient.rpush(ledger.name, "first")
    end = time.monotonic() + 15
    failures: list[BaseException] = []

    def work(ledger: Ledger, run: Callable[[Callable[[], None]], None]) -> None:
        chance = random.Random(ledger.name)
        while (time.monotonic() < end or not ledger.done) and not failures:
            assert time.monotonic() < end + PATIENCE_S
            with suppress(redis.RedisError):
                run(partial(chance.choice(OPERATIONS), db, ledger))

    def work_in_thread(ledger: Ledger) -> None:
        try:
            work(ledger, lambda action: action())
        except BaseException as error:
            failures.append(error)

    def harm() -> None:
        chance = random.Random(1)
        while time.monotonic() < end:
            time.sleep(chance.uniform(0.2, 1))
            with suppress(OSError):
                process = server_of(tmp_path)
                if chance.random() < 0.5:
                    os.kill(process, signal.SIGKILL)
                else:
                    os.kill(process, signal.SIGSTOP)
                    time.sleep(1.5)
                    os.kill(process, signal.SIGCONT)

    threads = [threading.Thread(target=work_in_thread, args=[one]) for one in ledgers[1:]]
    threads.append(threading.Thread(target=harm))
    for thread in threads:
        thread.start()
    before = signal.getsignal(signal.SIGALRM)
    try:
        work(ledgers[0], Alarm(random.Random(2), *ERRORS).interrupt)
    finally:
        signal.signal(signal.SIGALRM, before)
        for thread in threads:
            thread.join()
    assert failures == []
    # Commands that a frozen server has not read yet must not run later.
    with suppress(OSError):
        os.kill(server_of(tmp_path), signal.SIGKILL)
    for ledger in ledgers:
        ledger.check(patient)
        assert ledger.done


_ENDING = """
import asyncio, os, sys, threading
import quoit

loop = asyncio.new_event_loop()
threading.Thread(target=loop.run_forever, daemon=True).start()
db = quoit.connect_async(sys.argv[1])
before = asyncio.run_coroutine_threadsafe(db.client_id(), loop).result()
if not os.fork():
    if sys.argv[2] == "True":
        asyncio.run(db.ping())
    sys.exit()
assert os.wait()[1] == 0
assert asyncio.run_coroutine_threadsafe(db.client_id(), loop).result() == before
"""


@pytest.mark.slow
@pytest.mark.parametrize("is_used", [False, True])
def test_the_end_of_a_child_leaves_its_parents_stream_open(url: str, is_used: bool) -> None:
    words = [sys.executable, "-c", _ENDING, url, str(is_used)]
    subprocess.run(words, check=True, timeout=PATIENCE_S)


class _OlderParser(_AsyncRESP3Parser):
    """Like that of redis-py 8.1, which goes on reading after `on_disconnect`."""

    def on_disconnect(self) -> None:
        pass


@pytest.mark.parametrize("is_older", [False, True])
def test_an_asyncio_subscriber_subscribes_again_in_a_child(url, is_older, monkeypatch) -> None:
    async def main() -> None:
        db: Any = quoit.connect_async(url)
        if is_older:
            # Otherwise redis-py 5.0 expects hiredis, and lets its Python parser drop all messages.
            monkeypatch.setattr("redis.asyncio.connection.HIREDIS_AVAILABLE", False)
            db.connection_pool.connection_kwargs.update(protocol=3, parser_class=_OlderParser)
        async with db, db.pubsub() as subscriber:
            await subscriber.subscribe("forked")
            await subscriber.get_message(timeout=PATIENCE_S)
            child = os.fork()
            if not child:
                try:
                    message = asyncio.run(subscriber.get_message(timeout=PATIENCE_S))
                    os._exit(message["type"] != "subscribe")
                finally:
                    os._exit(1)
            assert os.waitpid(child, 0)[1] == 0
            await db.publish("forked", "parent")
            assert (await subscriber.get_message(timeout=PATIENCE_S))["data"] == b"parent"

    asyncio.run(main())
