"""A library may send pipelines after WATCH on a connection itself. Unlike redis-py's pipeline, its `fail`
function does not raise WatchError."""

from contextlib import closing
from typing import Any

import pytest
import redis

import quoit
from tests.client.fake import FakeNode
from tests.client.plain import KINDS, Plain, opened
from tests.client.test_numbers import Losses, cluster, db, losses
from tests.known_limits import beyond, limit
from tests.real.nodes import PATIENCE_S

__all__ = ["cluster", "db", "losses"]


def attempts(db: Any, *steps: str) -> list[Any]:
    """Send the steps in each attempt of a retry policy. A step with a comma is a pipeline."""
    (connection,) = db.connection_pool._available_connections

    def attempt() -> list[Any]:
        for step in steps:
            commands = [line.split() for line in step.split(",") if line]
            if "," not in step:
                connection.send_command(*commands[0])
            else:
                connection.send_packed_command(connection.pack_commands(commands))
            replies = [connection.read_response() for _ in commands]
        return replies

    async def attempt_async() -> list[Any]:
        for step in steps:
            commands = [line.split() for line in step.split(",") if line]
            if "," not in step:
                await connection.send_command(*commands[0])
            else:
                await connection.send_packed_command(connection.pack_commands(commands))
            replies = [await connection.read_response() for _ in commands]
        return replies

    def call(do: Any) -> Any:
        return connection.retry.call_with_retry(do, lambda error: connection.disconnect())

    async def call_async() -> Any:
        return await call(attempt_async)

    return db._run(call_async()) if isinstance(db, Plain) else call(attempt)


def fail_next_send(db: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    def fail(data: object) -> None:
        raise BrokenPipeError("closed")

    (connection,) = db.connection_pool._available_connections
    if isinstance(db, Plain):
        monkeypatch.setattr(connection._writer, "writelines", fail)
    else:
        monkeypatch.setattr(connection._sock, "sendall", fail)


@pytest.mark.parametrize(
    "steps",
    [
        ["WATCH n", "GET n"],
        ["WATCH n", "GET n, GET m"],
        ["WATCH n", "INCR m, INCR m"],
        beyond("only a single WATCH is followed", ["WATCH n, GET n"], raises=pytest.fail.Exception),
    ],
)
def test_a_transaction_that_could_not_be_sent_does_not_run_without_its_watch(
    db: Any, monkeypatch: pytest.MonkeyPatch, steps: list[str]
) -> None:
    attempts(db, *steps)
    fail_next_send(db, monkeypatch)
    with pytest.raises(redis.WatchError):
        attempts(db, "MULTI, INCR n, EXEC")
    assert db.incr("n") == 1


@limit("nodes take every EXEC of a repeated pipeline for a watched one")
def test_a_lost_watch_concerns_only_the_first_transaction_of_a_pipeline(
    db: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    attempts(db, "WATCH n")
    fail_next_send(db, monkeypatch)
    assert attempts(db, "MULTI, INCR n, EXEC, MULTI, INCR m, EXEC")[-1] == [1]


def test_an_attempt_that_watches_again_goes_on(db: Any, losses: Losses) -> None:
    attempts(db, "WATCH n")
    losses.left = 1
    with pytest.raises(redis.WatchError):
        attempts(db, "MULTI, GET n, EXEC")
    assert attempts(db, "WATCH n", "MULTI, INCR n, EXEC")[-1] == [1]


def test_a_watched_transaction_whose_reply_got_lost_is_repeated(db: Any, losses: Losses) -> None:
    attempts(db, "WATCH n", "GET n, GET m")
    losses.left = 2
    assert attempts(db, "MULTI, INCR n, EXEC")[-1] == [1]


@pytest.mark.parametrize(
    ("step", "error"),
    [("GET n, GET m", redis.WatchError), ("INCR m, INCR m", quoit.OutcomeUnknown)],
)
def test_no_pipeline_hides_that_the_watch_is_lost(
    db: Any, losses: Losses, step: str, error: type[Exception]
) -> None:
    attempts(db, "WATCH n")
    losses.left = 1
    with pytest.raises(error):
        attempts(db, step)


@pytest.mark.parametrize("ending", ["GET n, UNWATCH", "MULTI, INCR m, EXEC", "MULTI, DISCARD"])
def test_a_pipeline_can_end_the_watch(db: Any, losses: Losses, ending: str) -> None:
    attempts(db, "WATCH n", ending)
    losses.left = 2
    assert attempts(db, "INCR n") == [1]


@pytest.mark.parametrize(
    "steps",
    [
        ["MULTI", "INCR m, EXEC, GET m"],
        ["MULTI", "INCR m, DISCARD"],
        ["MULTI", "INCR m", "EXEC,"],
        ["WATCH n", "MULTI, INCR m", "EXEC,"],
        ["WATCH n", "UNWATCH,"],
    ],
)
def test_writes_are_repeated_again_after_any_pipeline_that_ends_a_transaction(
    db: Any, losses: Losses, steps: list[str]
) -> None:
    attempts(db, *steps)
    losses.left = 1
    assert attempts(db, "INCR n") == [1]


@pytest.mark.parametrize("step", ["GET n, GET m", "GET n, DISCARD", "MULTI, INCR n, EXEC"])
def test_no_pipeline_hides_that_the_multi_is_lost(
    db: Any, monkeypatch: pytest.MonkeyPatch, step: str
) -> None:
    attempts(db, "MULTI", "INCR m")
    fail_next_send(db, monkeypatch)
    with pytest.raises(redis.WatchError):
        attempts(db, step)


def test_an_attempt_is_not_repeated_after_a_pipeline_that_commits_and_begins_again(
    db: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    (connection,) = db.connection_pool._available_connections
    send, reads = connection.send_command, []

    def fail_first_read(*words: Any, **options: Any) -> Any:
        if words[0] == "GET" and not reads:
            reads.append(words)
            fail_next_send(db, monkeypatch)
        return send(*words, **options)

    monkeypatch.setattr(connection, "send_command", fail_first_read)
    with pytest.raises(quoit.OutcomeUnknown):
        attempts(db, "MULTI", "INCR n, EXEC, MULTI", "GET m", "EXEC")
    assert db.get("n") == b"1"


def test_a_pipeline_of_reads_leaves_a_multi_open(db: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    attempts(db, "MULTI", "GET n, GET m")
    fail_next_send(db, monkeypatch)
    with pytest.raises(redis.WatchError):
        attempts(db, "INCR n")


@pytest.mark.parametrize("kind", KINDS)
def test_a_refused_transaction_does_not_run_without_its_watch(kind: str) -> None:
    node = FakeNode(
        b"+OK\r\n", b"+OK\r\n", b"+OK\r\n", b"+QUEUED\r\n", b"-CLUSTERDOWN no leader\r\n"
    )
    with closing(node):
        for connect in opened(kind):
            db = connect(f"redis://{node.address}", socket_connect_timeout=PATIENCE_S)
            db.ping()
            attempts(db, "WATCH n")
            with pytest.raises(redis.WatchError):
                attempts(db, "MULTI, INCR n, EXEC")
    assert node.names.count(b"EXEC") == 1
