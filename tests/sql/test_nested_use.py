"""A signal handler or a finalizer uses one connection while its thread is in a statement of another."""

import gc
import itertools
import sqlite3
import sys
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from typing import Any

import pytest

import quoit.sql
from quoit.client import signals
from quoit.client.sql import cache
from tests.sql.conftest import column, remote_of

_COUNT = "select count(hex(x)) from t"  # This reads all pages.
_ADD = "insert into t values(zeroblob(?))"


def count_with_handler(
    con: Any, step: int, handler: Callable[[], object], *, signals_wait: bool = False
) -> list[int] | None:
    """Count the rows, and call `handler` at this step of the cache. Returns None if there are fewer steps.
    With `signals_wait`, the steps are those at which only a finalizer can run."""

    def profile(frame: Any, event: str, argument: object) -> None:
        nonlocal step
        is_cache = cache.__name__ in [
            one.f_globals.get("__name__") for one in (frame, frame.f_back)
        ]
        if is_cache and event in ("call", "c_return") and signals._handlers.holds == signals_wait:
            step -= 1
            if step == 0:
                sys.setprofile(None)
                handler()

    sys.setprofile(profile)
    try:
        found = column(con, _COUNT)
    except sqlite3.OperationalError as error:
        if str(error) != "database is locked":
            raise
        found = column(con, _COUNT)
    finally:
        sys.setprofile(None)
    return None if step > 0 else found


@pytest.mark.slow
@pytest.mark.parametrize("is_cached", [False, True])
@pytest.mark.parametrize("change", ["small", "large", "import"])
def test_a_handler_that_reads_does_not_mix_up_two_versions(url, db, process, change, is_cached):
    other = process()
    other.execute("create table t(x)")
    empty = db.get("shop")
    con, inner = (quoit.sql.connect(url, "shop") for _ in range(2))

    def handler() -> None:
        other.execute(_ADD, (300_000 if change == "large" else 5000,))
        if change == "import":
            db.set("shop", db.get("shop"))
        inner.execute("select 1" if change == "large" else _COUNT)

    for step in itertools.count(1):
        db.set("shop", empty)
        if is_cached:
            other.execute("create table since_the_import(x)")
            inner.execute(_COUNT)
        other.execute("create table u(x)")
        found = count_with_handler(con, step, handler)
        if found is None:
            break
        assert found in ([0], [1]), step
        con.executescript("insert into t values(1)")
        assert column(other, _COUNT) == [2], step
    assert step > 15


@pytest.mark.slow
def test_a_handler_may_empty_a_full_cache(url, db):
    con, inner = (quoit.sql.connect(url, "shop", cache_mb=0.001) for _ in range(2))
    con.execute("create table t(x)")

    def handler() -> None:
        db.set("shop", db.get("shop"))
        inner.execute("select 1")

    for step in itertools.count(1):
        db.set("shop", db.get("shop"))
        found = count_with_handler(con, step, handler)
        if found is None:
            break
        assert found == [0], step
    assert step > 15


@pytest.mark.parametrize("is_import", [False, True])
def test_a_finalizer_that_writes_does_not_mix_up_two_versions(url, db, process, is_import):
    """Unlike a signal handler, the garbage collector does not wait while the cache advances."""
    other = process()
    other.executescript(
        "create table a(x); create table b(x);"
        "create view t as select x from a except select x from b"
    )
    con, inner, old = (quoit.sql.connect(url, "shop", isolation_level=None) for _ in range(3))
    known = con._open().shared.cache

    def finalizer() -> None:
        inner.executescript("begin; insert into a values(1); insert into b values(1); commit")
        inner.execute("begin")
        inner.execute("select * from a")

    for step in itertools.count(1):
        known._snapshots.clear()  # Those that await the garbage collector would add steps.
        other.executescript("delete from a; delete from b")
        inner.execute(_COUNT)
        old.execute("begin")
        old.execute("select * from a")
        other.execute("insert into b values(2)")
        if is_import:
            db.set("shop", db.get("shop"))
        found = count_with_handler(con, step, finalizer, signals_wait=True)
        if found is None:
            break
        assert found == [0], step
        assert column(inner, "select x from b") == [2, 1], step
        with suppress(sqlite3.OperationalError):  # The cache may have lost the old page.
            assert column(old, "select x from b") == [], step
        assert known.version == remote_of(con).pull(known.version).version, step
        inner.rollback()
        old.rollback()
    assert step > 5


@contextmanager
def collecting(step: int, finalizer: Callable[[], object]) -> Iterator[list[bool]]:
    """Collect garbage as often as Python can, and call `finalizer` at this collection inside the cache.
    The list gets an item then. Python 3.11 collects at any allocation, even in the middle of a C function."""
    called: list[bool] = []
    ballast: list[set[None]] = []
    thresholds, thread = gc.get_threshold(), threading.get_ident()

    def collected(phase: str, _: object) -> None:
        nonlocal step
        if phase == "stop" and step > 0 and threading.get_ident() == thread:
            step -= sys._getframe(1).f_globals.get("__name__") == cache.__name__
            if step == 0:
                gc.set_threshold(*thresholds)
                called.append(True)
                finalizer()
            # Each object that is freed delays the next collection.
            ballast.extend(set() for _ in range(10))

    gc.callbacks.append(collected)
    gc.set_threshold(1, 1 << 30, 1 << 30)
    try:
        yield called
    finally:
        gc.set_threshold(*thresholds)
        gc.callbacks.remove(collected)


@pytest.mark.slow
@pytest.mark.parametrize("start", ["cold", "cached", "import"])
def test_a_finalizer_at_any_allocation_neither_loses_a_commit_nor_shows_half_of_it(
    url, db, process, start
):
    other = process()
    other.executescript("create table a(x); create table b(x)")
    empty = db.get("shop")
    con, inner, old = (quoit.sql.connect(url, "shop", isolation_level=None) for _ in range(3))
    halves = "select (select total(x) from a) - (select total(x) from b)"

    def finalizer() -> None:
        inner.executescript("begin; insert into a values(1); insert into b values(1); commit")

    for step in itertools.count(1):
        db.set("shop", empty)
        if start != "cold":
            other.execute("create table since_the_import(x)")
            old.executescript(f"begin; {halves}")
        other.execute("insert into b values(0)")
        if start == "import":
            db.set("shop", db.get("shop"))
        with collecting(step, finalizer) as called:
            try:
                found = column(con, halves)
            except sqlite3.OperationalError as error:
                assert str(error) == "database is locked"
                found = [0]
        old.rollback()
        if not called:
            break
        assert found == [0], step
        old.executescript("insert into a values(2); insert into b values(2)")
        assert column(other, "select x from a union all select x from b") == [1, 2, 0, 1, 2], step
    assert step > 1


def test_a_finalizer_inside_the_cache_can_close_a_connection_while_another_thread_commits(con):
    """`close` needs the lock of the writers. A commit holds that one while it waits for the cache."""
    shared = con._open().shared
    with ThreadPoolExecutor(1) as thread, shared.cache._lock:
        is_taken = thread.submit(shared._lock.acquire, blocking=False).result()
        if is_taken:
            thread.submit(shared._lock.release).result()
    assert not is_taken


def test_a_handler_does_not_wait_for_ever_for_the_commit_of_another_thread(con, url, monkeypatch):
    """That commit may need a lock that the interrupted statement holds, such as the one of the pool."""
    reader, inner = (quoit.sql.connect(url, "shop", 0, isolation_level=None) for _ in range(2))
    shared, remote = con._open().shared, remote_of(con)
    commit, pull, wait = remote.commit, remote.pull, shared._wait
    has_begun, may_end = threading.Event(), threading.Event()

    def held(*arguments: Any) -> Any:
        has_begun.set()
        may_end.wait()
        return commit(*arguments)

    def never_for_ever(is_ready: Any, until_s: float = float("inf")) -> bool:
        assert is_ready() or until_s < float("inf")
        return wait(is_ready, until_s)

    def handler(since: int) -> Any:
        with pytest.raises(sqlite3.OperationalError, match="locked"):
            inner.execute("insert into t values(2)")
        return pull(since)

    monkeypatch.setattr(remote, "commit", held)
    monkeypatch.setattr(remote, "pull", handler)
    monkeypatch.setattr(shared, "_wait", never_for_ever)
    with ThreadPoolExecutor(1) as thread:
        thread.submit(con.executescript, "insert into t values(1)")
        try:
            assert has_begun.wait(60)
            assert column(reader) == []
        finally:
            may_end.set()
    monkeypatch.undo()
    assert column(reader) == [1]
