"""Whatever a signal handler raises reaches the program, repeats no write, and gives nobody another reply."""

import os
import signal
import socket
import sys
from collections.abc import Callable, Iterator
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
import redis

import quoit
from quoit.client.store import Store
from quoit.runtime.directory import take_over
from quoit.storage.memory import MemoryEngine

Arm = Callable[..., None]


@pytest.fixture
def arm(monkeypatch: pytest.MonkeyPatch) -> Iterator[Arm]:
    """A function after which the next call of a method ends with a signal whose handler raises `error`."""

    def arm(owner: type, method: str, error: BaseException, *, leaves: bool = False) -> None:
        def handler(*_: Any) -> None:
            if leaves:
                signal.signal(signal.SIGUSR1, signal.SIG_IGN)
            raise error

        def signalled(*args: Any) -> Any:
            monkeypatch.undo()
            result = getattr(owner, method)(*args)
            signal.raise_signal(signal.SIGUSR1)
            return result

        signal.signal(signal.SIGUSR1, handler)
        monkeypatch.setattr(owner, method, signalled)

    before = signal.getsignal(signal.SIGUSR1)
    yield arm
    signal.signal(signal.SIGUSR1, before)


@pytest.fixture
def memory() -> str:
    """The address of a store that no other test uses."""
    return f"memory:handlers-{os.urandom(4).hex()}"


@pytest.fixture(scope="module")
def stored(tmp_path_factory: pytest.TempPathFactory) -> Iterator[redis.Redis]:
    directory: Path = tmp_path_factory.mktemp("handlers")
    with quoit.connect(f"file:{directory}?idle_s=5") as db:
        yield db
    with take_over(directory) as lock:  # This ends the server.
        lock.release()


@pytest.mark.parametrize(
    ("error", "leaves"),
    [
        (AttributeError("a bug in the handler"), False),
        (redis.ConnectionError("the handler uses another server"), False),
        (TimeoutError("the handler has removed itself"), True),
    ],
)
def test_a_write_that_was_just_sent_is_not_sent_again(
    stored: redis.Redis, arm: Arm, error: Exception, leaves: bool
) -> None:
    key = str(error)
    stored.ping()
    arm(socket.socket, "sendall", error, leaves=leaves)
    with pytest.raises(type(error)) as raised:
        stored.incr(key)
    assert raised.value is error
    assert stored.get(key) in (None, b"1")


def test_a_client_with_one_connection_to_memory_gets_its_own_replies(
    connect: Callable[..., Any], arm: Arm, memory: str
) -> None:
    db = connect(memory, single_connection_client=True)
    db.select(2)
    db.set("a", "of a")
    arm(Store, "feed", ValueError())
    with pytest.raises(ValueError, match=r"^$"):
        db.incr("n")
    assert db.get("a") == b"of a"
    assert db.get("n") == b"1"


def test_a_watch_in_memory_outlasts_an_interrupted_read(arm: Arm, memory: str) -> None:
    db = quoit.connect(memory)
    db.mset({"a": "of a", "b": "of b"})
    with db.pipeline() as pipe:
        pipe.watch("a")
        arm(Store, "feed", ValueError())
        with suppress(ValueError):
            pipe.get("b")
        assert pipe.get("a") == b"of a"
        db.set("a", "newer")
        pipe.multi()
        pipe.set("a", "older")
        with pytest.raises(redis.WatchError):
            pipe.execute()


def test_a_watch_in_memory_ends_with_an_interrupted_blocking_command(arm: Arm, memory: str) -> None:
    db = quoit.connect(memory)
    with db.pipeline() as pipe:
        pipe.watch("a")
        arm(Store, "feed", ValueError())
        with suppress(ValueError):
            pipe.blpop(["jobs"], 60)
        with pytest.raises(redis.WatchError):
            pipe.get("a")
    db.rpush("jobs", "one")
    assert db.llen("jobs") == 1


def test_a_time_limit_does_not_repeat_a_transaction_in_memory(arm: Arm, memory: str) -> None:
    db = quoit.connect(memory, retry_on_error=[TimeoutError])
    limits = [TimeoutError()]

    def count(pipe: Any) -> None:
        pipe.multi()
        pipe.incr("n")
        if limits:
            arm(Store, "feed", limits.pop())

    with pytest.raises(TimeoutError):
        db.transaction(count, "n")
    assert db.get("n") == b"1"


def test_an_interrupted_subscriber_in_memory_gets_no_message_twice(tmp_path: Path) -> None:
    db = quoit.connect(f"memory:{tmp_path.name}")
    subscriber = db.pubsub()
    subscriber.subscribe("news")
    assert subscriber.get_message()
    for word in "abc":
        db.publish("news", word)

    def interrupt(frame: Any, event: str, function: Any) -> None:
        if event == "c_return" and function.__name__ == "feed":
            raise KeyboardInterrupt  # This also ends the profiling.

    sys.setprofile(interrupt)
    with pytest.raises(KeyboardInterrupt):
        subscriber.get_message()
    assert [one["data"] for one in iter(subscriber.get_message, None)] == [b"a", b"b", b"c"]


@pytest.mark.parametrize(
    ("name", "waits"), [("SIGUSR2", True), ("SIGCONT", False), ("SIGTSTP", False)]
)
def test_only_handlers_of_common_signals_wait_for_a_command_in_memory(
    memory: str, monkeypatch: pytest.MonkeyPatch, name: str, waits: bool
) -> None:
    db, number, seen = quoit.connect(memory), signal.Signals[name], []
    db.set("n", 0)
    write = MemoryEngine.write

    def handler(*_: Any) -> None:
        with suppress(redis.ConnectionError):
            seen.append(db.ping())

    def signalled(*args: Any) -> None:
        monkeypatch.setattr(MemoryEngine, "write", write)
        signal.raise_signal(number)
        write(*args)

    before = signal.signal(number, handler)
    try:
        monkeypatch.setattr(MemoryEngine, "write", signalled)
        assert db.incr("n") == 1
    finally:
        signal.signal(number, before)
    assert seen == ([True] if waits else [])
