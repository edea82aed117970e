"""After an error, the driver drops the variables of frames that may have the password. Nothing else may
suffer from that."""

import asyncio
import signal
import socket
import sqlite3
import ssl
import sys
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path
from traceback import walk_tb
from typing import Any

import pytest
import redis

import quoit
import quoit.sql


class TooSlow(RuntimeError):
    pass


@pytest.fixture
def time_limit() -> Iterator[None]:
    """Lets SIGUSR1 raise TooSlow."""

    def give_up(*_: object) -> None:
        raise TooSlow

    before = signal.signal(signal.SIGUSR1, give_up)
    yield
    sys.setprofile(None)
    signal.signal(signal.SIGUSR1, before)


@pytest.mark.slow
def test_a_failed_statement_does_not_end_other_tasks_that_have_got_the_same_exception(
    con: quoit.sql.Connection, tmp_path: Path
) -> None:
    """While the first job handles the exception, the second one still waits for its UNWATCH."""

    async def run() -> list[str]:
        both = asyncio.Barrier(3)

        async def fetch() -> None:
            await both.wait()
            raise LookupError

        async def writes(tx: Any) -> None:
            await both.wait()
            await rates

        async def job(id: int) -> str:
            try:
                await quoit.once(db, id, writes)
            except LookupError:
                with suppress(sqlite3.IntegrityError):
                    con.execute("insert into t values (1), (1)")
            return "ended"

        async with quoit.connect_async(f"file:{tmp_path}?idle_s=1&wait=120") as db:
            await db.ping()
            rates = asyncio.create_task(fetch())
            async with asyncio.timeout(60):
                return await asyncio.gather(job(1), job(2))

    assert asyncio.run(run()) == ["ended", "ended"]


def test_a_time_limit_is_not_lost_while_frames_are_cleared(
    con: quoit.sql.Connection, time_limit: None
) -> None:
    def expire(frame: Any, event: str, function: Any) -> None:
        if event == "c_return" and function.__qualname__ == "frame.clear":
            signal.raise_signal(signal.SIGUSR1)

    with pytest.raises(TooSlow):
        sys.setprofile(expire)
        con.execute("insert into t values (1), (1)")


@pytest.mark.parametrize("step", ["AbstractConnection.__init__", "SSLSocket.sendall"])
def test_no_frame_of_an_interrupted_login_has_the_password(
    time_limit: None, monkeypatch: pytest.MonkeyPatch, step: str
) -> None:
    """Wrappers of redis-py have it while the pool creates a connection, and `ssl` while it sends."""
    # The socket is never connected, because the time limit comes before it sends.
    with ssl.create_default_context().wrap_socket(socket.socket(), server_hostname="node") as sock:
        monkeypatch.setattr(redis.Connection, "_connect", lambda _: sock)
        con = quoit.sql.connect(quoit.connect("redis://ada:sesame@127.0.0.1:1"), "shop")

        def expire(frame: Any, event: str, argument: object) -> None:
            if event == "call" and frame.f_code.co_qualname == step:
                signal.raise_signal(signal.SIGUSR1)

        with pytest.raises(TooSlow) as caught:
            sys.setprofile(expire)
            con.execute("select 1")
    for frame, _ in walk_tb(caught.tb.tb_next):
        assert "sesame" not in repr(frame.f_locals), frame


def test_a_statement_keeps_its_error_after_one_from_code_without_a_module(
    con: quoit.sql.Connection,
) -> None:
    try:
        exec("raise LookupError", {"__name__": None})
    except LookupError:
        with pytest.raises(sqlite3.IntegrityError):
            con.execute("insert into t values (1), (1)")
