"""A client with a single connection is closed in the middle of a transaction."""

from collections.abc import Callable
from contextlib import suppress
from typing import Any

import pytest
import redis

from quoit.client.simulated import SimulatedCluster
from quoit.client.testing import MemoryStore
from tests.client.plain import Plain
from tests.known_limits import beyond


@pytest.fixture(params=["memory", "cluster"])
def db(
    request: pytest.FixtureRequest, connect: Callable[..., Any], quoit_memory: MemoryStore
) -> Any:
    local = connect(quoit_memory.url)
    if request.param == "memory":
        return local
    cluster = SimulatedCluster(nodes=1)
    if not isinstance(local, Plain):
        return cluster.client()
    remote: Any = Plain(cluster.async_client(), local._run)
    request.addfinalizer(remote.aclose)
    return remote


@pytest.mark.parametrize("queued", [0, 1])
def test_the_writes_of_others_do_not_join_its_multi(db: Any, queued: int) -> None:
    with pytest.raises(redis.DataError), db.client() as single:
        single.execute_command("MULTI")
        for value in [1] * queued + [None]:
            single.set("abandoned", value)
    assert db.set("k", 1) is True
    assert db.pipeline().mget("k", "abandoned").execute() == [[b"1", None]]


def test_its_watch_does_not_fail_the_transactions_of_others(db: Any) -> None:
    with db.client() as single:
        single.execute_command("WATCH", "k")
    db.set("k", 1)
    assert db.pipeline().incr("n").execute() == [1]


def test_its_connection_stays_open_after_a_complete_transaction(db: Any) -> None:
    with db.client() as single:
        before = single.client_id()
        single.execute_command("WATCH", "k")
        single.execute_command("MULTI")
        single.execute_command("EXEC")
    assert db.client_id() == before


@pytest.mark.parametrize("is_closed", [False, True])
def test_a_transaction_that_goes_on_does_not_overwrite_a_newer_value(
    db: Any, is_closed: bool
) -> None:
    """Another thread or task may close the client between two commands of the transaction."""
    with db.client() as single:
        single.execute_command("WATCH", "k")
        if is_closed:
            (single.aclose if isinstance(single, Plain) else single.close)()
        db.set("k", "newer")
        with suppress(redis.WatchError):
            single.execute_command("MULTI")
            single.execute_command("SET", "k", "older")
            single.execute_command("EXEC")
    assert db.get("k") == b"newer"


def test_closing_does_not_hide_that_a_watch_has_ended_with_its_connection(db: Any) -> None:
    """A program that shuts down may close the pool first, and then the client that another task uses."""
    with db.client() as single:
        single.execute_command("WATCH", "k")
        for client in (db, single):
            (client.aclose if isinstance(client, Plain) else client.close)()
        db.set("k", "newer")
        with pytest.raises(redis.WatchError):
            single.execute_command("MULTI")


@pytest.mark.parametrize("command", [("UNWATCH",), (b"watch", "other"), ("WATCH other",)])
def test_a_closed_client_may_begin_anew(db: Any, command: tuple[Any, ...]) -> None:
    with db.client() as single:
        single.execute_command("WATCH", "k")
        (single.aclose if isinstance(single, Plain) else single.close)()
        assert single.get("k") is None
        single.execute_command(*command)
        single.execute_command("MULTI")
        assert single.execute_command("EXEC") == []


@pytest.mark.parametrize(
    "end", ["UNWATCH", beyond("the client takes it for the end", "EXEC", raises=redis.WatchError)]
)
def test_an_exec_without_multi_leaves_no_watch_in_the_pool(end: str) -> None:
    """The node refuses such an EXEC, and goes on watching."""
    db = SimulatedCluster(nodes=1).client()
    with db.client() as single, suppress(redis.ResponseError):
        single.execute_command("WATCH", "k")
        single.execute_command(end)
    db.set("k", 1)
    assert db.pipeline().incr("n").execute() == [1]
