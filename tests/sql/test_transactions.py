"""Snapshots, conflicts, shared commits, interruptions, and what would break a commit."""

import gc
import itertools
import os
import random
import sqlite3
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor, wait
from contextlib import suppress
from pathlib import Path
from typing import Any

import pytest
import redis

import quoit
import quoit.sql
from quoit.client.simulated import SimulatedCluster
from quoit.client.sql import remote
from quoit.client.sql.shared import Writer
from quoit.sql import Connection
from tests.arch.test_imports import loaded_by
from tests.known_limits import beyond
from tests.real.nodes import until
from tests.sql.conftest import Connect, column, lose_lock, remote_of

_LOCKED = {"expected_exception": sqlite3.OperationalError, "match": "database is locked"}
_FILL = """with recursive n(i) as (select 1 union all select i + 1 from n where i < ?)
    insert into big select i, randomblob(3000) from n"""


def fill(con: Connection, pages: int) -> None:
    con.execute("create table if not exists big(id, data)")
    con.execute(_FILL, (pages,))
    con.commit()


def test_a_second_writer_gives_up_while_freezegun_stops_the_clock(con, url, monkeypatch):
    con.execute("insert into t values(1)")
    monotonic, thaws_s = time.monotonic, time.monotonic() + 30
    monkeypatch.setattr(time, "monotonic", lambda: max(monotonic(), thaws_s))
    with pytest.raises(**_LOCKED):
        quoit.sql.connect(url, "shop", 0.01).execute("insert into t values(2)")
    assert monotonic() < thaws_s


def test_a_second_writer_waits_and_a_reader_does_not(con: Connection, process: Connect) -> None:
    con.execute("insert into t values(1)")
    other = process(timeout=0.01)
    assert column(other) == []
    with pytest.raises(**_LOCKED):
        other.execute("insert into t values(2)")
    con.commit()
    other.execute("insert into t values(2)")
    assert column(con) == [1, 2]


@pytest.mark.parametrize("end", ["rollback", "close"])
def test_a_writer_that_gives_up_frees_the_lock(con: Connection, process: Connect, end: str) -> None:
    con.execute("insert into t values(1)")
    getattr(con, end)()
    assert column(process(timeout=0), "insert into t values(2) returning x") == [2]


def test_a_transaction_keeps_its_snapshot_and_cannot_write_on_an_old_one(
    con: Connection, url: str, process: Connect
) -> None:
    con.execute("create table u(x)")
    con.execute("pragma shrink_memory")
    con.execute("begin")
    assert column(con, "select x from u") == []
    process().execute("insert into t values(1)")
    assert column(quoit.sql.connect(url, "shop")) == [1]
    assert column(con) == []
    with pytest.raises(**_LOCKED):
        con.execute("insert into t values(2)")
    con.commit()
    assert column(con) == [1]


def test_a_page_that_nobody_has_any_more_fails_the_transaction(process: Connect) -> None:
    writer, reader = process(), process(cache_mb=0.01)
    fill(writer, 20)
    reader.execute("begin")
    assert column(reader, "select id from big where rowid = 1") == [1]
    writer.execute("update big set id = -id")
    with pytest.raises(**_LOCKED):
        reader.execute("pragma integrity_check")
    reader.rollback()
    assert column(reader, "select sum(id) from big") == [-210]


def test_a_refused_commit_does_not_succeed_when_it_is_repeated(
    con: Connection, process: Connect
) -> None:
    con.execute("insert into t values(1)")
    lose_lock(con)
    process().execute("insert into t values(2)")
    with pytest.raises(**_LOCKED):
        con.commit()
    for call in con.commit, lambda: con.execute("insert into t values(3)"):
        with pytest.raises(sqlite3.OperationalError, match="roll it back"):
            call()
    con.rollback()
    assert column(con) == [2]


def test_sqlite_forgets_a_schema_that_was_not_committed(con: Connection, process: Connect) -> None:
    con.executescript("begin; create table mine(x)")
    lose_lock(con)
    process().execute("create table theirs(x)")
    with pytest.raises(**_LOCKED):
        con.commit()
    con.rollback()
    with pytest.raises(sqlite3.OperationalError, match="no such table"):
        con.execute("insert into mine values(1)")


@pytest.mark.parametrize("setup", ["page_size=1024", "page_size=16384", "journal_mode=wal"])
def test_set_replaces_a_database_even_by_one_with_the_same_counters(
    db: redis.Redis, process: Connect, tmp_path: Path, setup: str
) -> None:
    con = process()
    for name in "ab":
        plain = sqlite3.connect(tmp_path / name)
        plain.executescript(
            f"pragma {setup}; create table {name}(x); insert into {name} values('{name}')"
        )
        plain.close()
        db.set("shop", (tmp_path / name).read_bytes())
        assert column(con, f"select x from {name}") == [name]
    fill(con, 10)
    (tmp_path / "out").write_bytes(db.get("shop"))
    plain = sqlite3.connect(tmp_path / "out")
    assert column(plain, "pragma integrity_check") == ["ok"]
    assert column(plain, "select count(*) from big") == [10]
    db.delete("shop")
    assert column(con, "select name from sqlite_master") == []


@pytest.mark.parametrize("limit", [0, 1])
@pytest.mark.parametrize("by_another", [True, False])
def test_a_result_has_the_columns_of_the_changed_table(
    process: Connect, by_another: bool, limit: int
) -> None:
    con = process()
    con.executescript("create table t(a, b); insert into t values('a', 'b')")
    con.execute("select * from t limit ?", (limit,))
    (process() if by_another else con).execute("alter table t drop column a")
    cursor = con.execute("select * from t limit ?", (limit,))
    assert [one[0] for one in cursor.description or ()] == ["b"]
    assert cursor.fetchall() == [("b",)] * limit


@pytest.mark.parametrize(("cached_statements", "comment"), [(0, 1), (128, 20_000)])
def test_a_column_that_was_added_is_not_reported_as_a_duplicate(
    process: Connect, cached_statements: int, comment: int
) -> None:
    """SQLite gives this statement a column of results, and apsw does not cache it."""
    con = process(cached_statements=cached_statements)
    con.execute("create table t(a)")
    con.execute(f"alter table t /* {'x' * comment} */ add column b not null")
    assert column(process(), "select name from pragma_table_info('t')") == ["a", "b"]


def test_other_values_are_not_overwritten(db: redis.Redis, process: Connect) -> None:
    db.set("shop", "x")
    with pytest.raises(sqlite3.DatabaseError, match="not a database"):
        process().execute("create table t(x)")
    assert db.getdel("shop") == b"x"
    db.rpush("shop", "x")
    with pytest.raises(sqlite3.OperationalError, match="WRONGTYPE"):
        process().execute("create table t(x)")


def three_statements_behind_a_commit(
    con: Connection, url: str, meanwhile: Any, monkeypatch: pytest.MonkeyPatch
) -> tuple[list[Connection], list[Any], list[int]]:
    """Three threads insert a row each. The first commit waits until the others have begun on its pages.
    Returns their connections, their futures, and the versions on which commits were based."""
    options = {"isolation_level": None, "check_same_thread": False}
    cons = [quoit.sql.connect(url, "shop", 120, **options) for _ in range(3)]
    shared, commit, sent = con._open().shared, remote_of(con).commit, []

    def late(version: int, *rest: Any) -> Any:
        sent.append(version)
        if len(sent) == 1:
            until(lambda: len(shared._pending) == 3)
            meanwhile(cons)
        return commit(version, *rest)

    monkeypatch.setattr(remote_of(con), "commit", late)
    with ThreadPoolExecutor(3) as threads:
        futures = []
        for number, one in enumerate(cons):
            futures.append(threads.submit(one.execute, "insert into t values(?)", (number,)))
            until(lambda: sent)
    return cons, futures, sent


def test_statements_of_threads_share_a_commit_and_nobody_sees_them_before(
    con: Connection, url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    def meanwhile(cons: list[Connection]) -> None:
        other = quoit.sql.connect(url, "shop", 0.01)
        assert column(other) == []
        try:
            with pytest.raises(**_LOCKED):
                other.execute("begin immediate")
        finally:
            other._open()._leave()  # If it got its turn, the threads must not wait for it.

    _, futures, sent = three_statements_behind_a_commit(con, url, meanwhile, monkeypatch)
    assert [future.exception() for future in futures] == [None] * 3
    assert (column(con), len(sent)) == ([0, 1, 2], 2)


@pytest.mark.slow
def test_statements_run_again_if_their_shared_commit_is_refused(
    con: Connection, url: str, process: Connect, monkeypatch: pytest.MonkeyPatch
) -> None:
    def meanwhile(cons: list[Connection]) -> None:
        lose_lock(con)
        process().execute("insert into t values(9)")

    cons, futures, _ = three_statements_behind_a_commit(con, url, meanwhile, monkeypatch)
    assert [future.exception() for future in futures] == [None] * 3
    assert [column(one) for one in cons] == [[0, 1, 2, 9]] * 3


@pytest.mark.slow
@pytest.mark.parametrize(
    "interrupted", [1, beyond("only the thread that sends a shared commit can get its reply", 2)]
)
def test_a_time_limit_in_a_commit_fails_only_its_own_thread(
    con: Connection, url: str, monkeypatch: pytest.MonkeyPatch, interrupted: int
) -> None:
    """The first commit has one statement, and the second has two."""
    commit, versions = remote_of(con).commit, []

    def limited(*arguments: Any) -> Any:
        versions.append(commit(*arguments))
        if len(versions) == interrupted:
            raise KeyboardInterrupt
        return versions[-1]

    monkeypatch.setattr(remote_of(con), "commit", limited)
    _, futures, _ = three_statements_behind_a_commit(con, url, lambda _: None, monkeypatch)
    errors = [type(error) for future in futures if (error := future.exception())]
    assert (column(con), errors) == ([0, 1, 2], [KeyboardInterrupt])


def test_sqlite_drops_its_cache_after_a_shared_commit_has_failed(
    con: Connection, url: str, process: Connect, monkeypatch: pytest.MonkeyPatch
) -> None:
    def meanwhile(cons: list[Connection]) -> None:
        lose_lock(con)
        # The file's counter becomes the one that the third thread has cached.
        process().executemany("insert into t values(?)", [(7,), (8,), (9,)])
        monkeypatch.setattr("quoit.client.sql.session.real_s", late)

    def late() -> float:
        """There is no time to run the statements again."""
        return float("inf")

    cons, futures, _ = three_statements_behind_a_commit(con, url, meanwhile, monkeypatch)
    assert [str(future.exception()) for future in futures] == ["database is locked"] * 3
    assert [column(one) for one in cons] == [[7, 8, 9]] * 3


def statement_behind_an_applied_commit(
    url: str, meanwhile: Any, sql: str, monkeypatch: pytest.MonkeyPatch, setup: str = ""
) -> Connection:
    """The store has applied the insertion of 1, but the reply is late. After `meanwhile`, another thread runs
    `sql` on the pages of that commit. Returns the connection of this thread."""
    options = {"isolation_level": None, "check_same_thread": False}
    first, second = (quoit.sql.connect(url, "shop", 120, **options) for _ in range(2))
    second.executescript(setup)
    shared, commit, futures = first._open().shared, remote_of(first).commit, []

    def late(*arguments: Any) -> Any:
        version = commit(*arguments)
        if not futures:
            meanwhile()
            futures.append(thread.submit(second.execute, sql))
            until(lambda: shared._sleepers)
        return version

    monkeypatch.setattr(remote_of(first), "commit", late)
    with ThreadPoolExecutor(1) as thread:
        first.execute("insert into t values(1)")
    futures[0].result()
    return second


def test_a_statement_behind_a_commit_sees_what_another_process_has_committed_since(
    con: Connection, url: str, process: Connect, monkeypatch: pytest.MonkeyPatch
) -> None:
    def meanwhile() -> None:
        process().execute("insert into t values(5)")

    statement_behind_an_applied_commit(url, meanwhile, "delete from t where x = 5", monkeypatch)
    assert column(con) == [1]


def test_a_statement_behind_a_commit_reports_nothing_about_pages_of_two_versions(
    con: Connection, url: str, process: Connect, monkeypatch: pytest.MonkeyPatch
) -> None:
    def meanwhile() -> None:
        process().execute("insert into u values(zeroblob(50000))")
        assert column(con) == [1]

    con.execute("create table u(x)")
    statement_behind_an_applied_commit(url, meanwhile, "update u set x = hex(x) > ''", monkeypatch)
    assert column(con, "select x from u") == [1]


@pytest.mark.parametrize("table", ["temp table z", 'table "temp".z', "table [TEMP].z"])
def test_a_change_of_a_temporary_table_does_not_run_again(
    con: Connection, url: str, process: Connect, monkeypatch: pytest.MonkeyPatch, table: str
) -> None:
    def meanwhile() -> None:
        process().execute("insert into t values(5)")

    sql, setup = "insert into z values(1)", f"create {table}(x)"
    second = statement_behind_an_applied_commit(url, meanwhile, sql, monkeypatch, setup)
    assert column(second, "select x from z") == [1]


@pytest.mark.parametrize("ending", ["task", "upload"])
def test_the_next_thread_does_not_overtake_another_process(
    con: Connection, process: Connect, monkeypatch: pytest.MonkeyPatch, ending: str
) -> None:
    monkeypatch.setattr("quoit.data.writers.PLACE_MS", 600_000)
    monkeypatch.setattr("quoit.data.writers.LOCK_MS", 600_000)
    shared, other = con._open().shared, remote_of(process())
    if ending == "task":
        con.redis.rpush("{shop}tasks", 1)
    else:
        monkeypatch.setattr(remote, "SQL_PAGES_MAX", 0)
        con.execute("insert into t values(1)")
    assert other.begin(0) is None
    shared._turns.append(Writer())
    con.commit()
    assert remote_of(con).begin(0) is None


def test_shared_statements_that_change_nothing_do_not_keep_the_lock(
    con: Connection, url: str, process: Connect, monkeypatch: pytest.MonkeyPatch
) -> None:
    shared, succeed = con._open().shared, con._open().shared._succeed

    def with_another_thread(batch: list[Writer], *rest: Any) -> None:
        if not batch[0].pages:
            shared._turns.append(Writer())
        succeed(batch, *rest)

    monkeypatch.setattr(shared, "_succeed", with_another_thread)
    statement_behind_an_applied_commit(url, lambda: None, "delete from t where x = 5", monkeypatch)
    assert shared._turns
    assert remote_of(process()).begin(0) is not None


def test_a_statement_that_runs_again_waits_for_the_lock_instead_of_sharing_a_commit(
    con: Connection, url: str, process: Connect, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Behind the next commit of its process, it would lose against the other process again."""
    shared, shares = con._open().shared, []
    begin = shared.begin

    def noted(writer: Writer, until_s: float, *, alone: bool) -> bool:
        shares.append(alone)
        return begin(writer, until_s, alone=alone)

    def meanwhile() -> None:
        process().execute("insert into t values(5)")
        monkeypatch.setattr(shared, "begin", noted)

    statement_behind_an_applied_commit(url, meanwhile, "insert into t values(2)", monkeypatch)
    assert (shares, column(con)) == ([True, False], [1, 2, 5])


def test_a_process_keeps_its_place_for_the_next_thread_when_one_gives_up(
    con: Connection, process: Connect, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("quoit.data.writers.PLACE_MS", 600_000)
    monkeypatch.setattr("quoit.data.writers.LOCK_MS", 600_000)
    con.execute("insert into t values(1)")
    busy, later = process(timeout=0), remote_of(process())
    begin = remote_of(busy).begin

    def with_another_thread(*arguments: Any) -> Any:
        busy._open().shared._turns.append(Writer())
        return begin(*arguments)

    monkeypatch.setattr(remote_of(busy), "begin", with_another_thread)
    with pytest.raises(**_LOCKED):
        busy.execute("insert into t values(2)")
    assert later.begin(0) is None
    con.commit()
    assert begin(0) is not None


def test_a_writer_prolongs_its_lock_while_it_fetches_pages(
    process: Connect, monkeypatch: pytest.MonkeyPatch
) -> None:
    fill(process(), 20)
    con, other, kept = process(cache_mb=0.01), remote_of(process()), []
    read = remote_of(con).read

    def slow(*arguments: Any) -> Any:
        kept.append(other.begin(0) is None)
        other.end()
        lose_lock(con)
        con._open().shared._asked_s -= 5
        return read(*arguments)

    monkeypatch.setattr(remote_of(con), "read", slow)
    con.execute("drop table big")
    assert len(kept) > 5
    assert all(kept)


@pytest.mark.parametrize("step", ["task", "savepoint a"])
def test_a_writer_prolongs_its_lock_with_tasks_and_savepoints(
    con: Connection, process: Connect, step: str
) -> None:
    con.execute("insert into t values(1)")
    lose_lock(con)
    con._open().shared._asked_s -= 5
    con.redis.rpush("{shop}tasks", 1) if step == "task" else con.execute(step)
    assert remote_of(process()).begin(0) is None


@pytest.mark.parametrize(
    "rows", [20_000, beyond("a statement prolongs the lock only after many steps of SQLite", 2)]
)
def test_a_writer_prolongs_its_lock_between_the_calls_of_a_slow_function(
    con: Connection, process: Connect, rows: int
) -> None:
    def slow(row: int) -> bool:
        if row == 1:
            lose_lock(con)
            con._open().shared._asked_s -= 5
        return row == rows and remote_of(process()).begin(0) is None

    con.create_function("slow", 1, slow)
    con.execute(
        """insert into t with recursive n(i) as (select 1 union all select i + 1 from n where i < ?)
        select i from n where slow(i)""",
        (rows,),
    )
    assert column(con) == [rows]


def test_a_signal_handler_does_not_wait_for_the_commit_that_it_has_interrupted(
    con: Connection, url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    other = quoit.sql.connect(url, "shop", 0, isolation_level=None)
    shared, commit = con._open().shared, remote_of(con).commit
    wait = shared._wait

    def never_for_ever(is_ready: Any, until_s: float = float("inf")) -> bool:
        assert is_ready() or until_s < float("inf")
        return wait(is_ready, until_s)

    def handler(*arguments: Any) -> Any:
        with pytest.raises(**_LOCKED):
            other.execute("insert into t values(2)")
        return commit(*arguments)

    monkeypatch.setattr(shared, "_wait", never_for_ever)
    monkeypatch.setattr(remote_of(con), "commit", handler)
    con.executescript("insert into t values(1)")
    assert column(con) == [1]


@pytest.mark.parametrize(
    "sql",
    [
        "pragma journal_mode = wal", "/**/ PRAGMA main.\"journal_mode\"('off')", "pragma page_size = 512",
        "pragma locking_mode = exclusive", "pragma temp.cache_spill = 1", "explain pragma cache_spill = on",
        "pragma temp_store = file", "attach ':memory:' as other", "vacuum into 'copy.db'",
    ],
)  # fmt: skip
def test_what_would_break_commits_is_refused(con: Connection, process: Connect, sql: str) -> None:
    with pytest.raises(sqlite3.NotSupportedError):
        con.execute(sql)
    con.executescript("pragma synchronous = off; pragma cache_size = 1; begin")
    con.execute("create table big(id, data)")
    con.execute(_FILL, (50,))
    con.rollback()
    with con:
        con.execute("insert into t values(1)")
    assert column(process(), "select name from sqlite_master where type = 'table'") == ["t"]
    assert column(process()) == [1]


@pytest.mark.parametrize("level", ["", None])
def test_a_change_whose_collation_has_failed_is_not_committed(
    process: Connect, level: str | None
) -> None:
    con = process(isolation_level=level)
    con.create_collation("numbers", lambda a, b: int(a) - int(b))
    con.executescript("create table t(x text collate numbers unique); insert into t values(1)")
    with pytest.raises(sqlite3.OperationalError, match="collation"):
        con.execute("insert or replace into t values('word')")
    process(timeout=0).execute("create table other(x)")
    with suppress(sqlite3.OperationalError):
        con.commit()
    con.rollback()
    assert column(con) == ["1"]
    con.execute("insert into t values(2)")
    with pytest.raises(sqlite3.OperationalError, match="collation"):
        con.execute("select x from t where x = 'word'")
    con.commit()
    assert column(con) == ["1", "2"]


def test_a_column_named_temp_does_not_keep_statements_from_running_again(process: Connect) -> None:
    con, rivals = process(), [process()]

    def overtake() -> None:
        if rivals:
            lose_lock(con)
            rivals.pop().execute("insert into t values(1, 20)")

    con.create_function("overtake", 0, overtake)
    con.execute("create table if not exists t(x, temp)")
    con.execute("insert into t values(2, overtake())")
    assert column(con) == [1, 2]


@pytest.mark.parametrize(("counter", "before"), [("last_insert_rowid()", 8), ("Changes ( )", 2)])
def test_a_statement_that_runs_again_sees_the_counters_of_the_one_before(
    process: Connect, counter: str, before: int
) -> None:
    con, rivals = process(), [process(), process()]

    def overtake() -> None:
        if rivals:
            lose_lock(con)
            rivals.pop().execute("insert into other values(1)")

    con.create_function("overtake", 0, overtake)
    con.executescript("create table t(x, y); create table other(x)")
    con.execute("insert into other(rowid) values(7), (8)")
    con.execute(f"insert into t values({counter}, overtake())")
    assert not rivals
    assert column(con) == [before]
    assert column(con, f"select {counter}") == [1]
    assert con.total_changes == 3


def test_a_statement_that_turns_out_to_write_sees_the_changes_of_the_one_before(
    process: Connect,
) -> None:
    con = process()
    con.executescript("create table t(x); insert into t values(1); update t set x = 2")
    con.execute("with new(x) as (values(2)) insert into t select x from new where changes() = 0")
    assert column(con) == [2]


@pytest.mark.parametrize("value", ["'no changes()'", "/* changes() */ 1", "1 -- changes()\n"])
def test_a_text_that_mentions_changes_does_not_mislead_a_trigger(
    process: Connect, value: str
) -> None:
    con = process()
    con.executescript("""
        create table t(x); create table counts(x, n); insert into counts values(0, 0);
        create trigger counting after insert on t begin
            update counts set n = n + 1 where x = new.x;
            insert into counts select new.x, 1 where changes() = 0;
        end
    """)
    con.execute(f"with new(x) as (values({value})) insert into t select x from new")
    assert column(con, "select n from counts") == [0, 1]


def test_pragma_busy_timeout_is_the_time_to_wait_for_other_writers_only(
    process: Connect, monkeypatch: pytest.MonkeyPatch
) -> None:
    con = process(timeout=0.25)
    assert column(con, "pragma busy_timeout") == [250]
    assert column(con, "PRAGMA BUSY_TIMEOUT = 60000") == [60000]
    assert column(con, "pragma busy_timeout") == [60000]
    # SQLite itself would sleep whenever the file denies a lock that the session has yet to take.
    assert con._open().sqlite.pragma("busy_timeout") == 0
    waits: list[float] = []
    begin = remote_of(con).begin

    def noting(since: int, wait_s: float) -> Any:
        waits.append(wait_s)
        return begin(since, wait_s)

    monkeypatch.setattr(remote_of(con), "begin", noting)
    con.execute("pragma user_version = 1")
    assert waits[0] > 0.25


@pytest.mark.parametrize(
    ("rows", "script"),
    [
        (3, "delete from t where rowid > 1"),
        (300, "pragma secure_delete = on; delete from t"),
        (300, "delete from t; vacuum"),
    ],
)
def test_deleted_rows_leave_the_value(
    con: Connection, db: redis.Redis, rows: int, script: str
) -> None:
    con.execute("insert into t values('first')")
    con.executemany("insert into t values(?)", [(f"secret {n:100}",) for n in range(rows)])
    con.commit()
    assert b"secret" in db.get("shop")
    con.executescript(script)
    assert b"secret" not in db.get("shop")


def test_vacuum_shrinks_the_value(con: Connection, db: redis.Redis, process: Connect) -> None:
    fill(con, 50)
    other = process()
    assert column(other, "select count(*) from big") == [50]
    con.executescript("delete from big where id > 1; vacuum")
    assert db.strlen("shop") == 4 * 4096
    fill(other, 5)
    assert column(con, "pragma integrity_check") == ["ok"]


def test_the_cache_has_a_bound(process: Connect) -> None:
    con = process(cache_mb=0.1)
    fill(con, 100)
    con.execute("pragma shrink_memory")
    assert column(con, "select sum(length(data)) from big") == [300_000]
    assert len(con._open().shared.cache) == 25


@pytest.mark.parametrize("pages", [20, pytest.param(5000, marks=pytest.mark.long)])
def test_a_large_transaction_commits_with_its_task_or_not_at_all(
    con: Connection, db: redis.Redis, process: Connect, monkeypatch: pytest.MonkeyPatch, pages: int
) -> None:
    if pages < 5000:
        monkeypatch.setattr(remote, "SQL_PAGES_MAX", 10)
        monkeypatch.setattr(remote, "_SCRIPT_PAGES", 10)
    fill(con, pages)
    db.set("{shop}mails", "no list")
    with pytest.raises(sqlite3.OperationalError, match="WRONGTYPE"), con:
        con.redis.lpush("{shop}mails", "a")
        con.execute(_FILL, (pages,))
    db.delete("{shop}mails")
    with con:
        con.redis.lpush("{shop}mails", "b")
        con.execute(_FILL, (pages,))
    other = process(timeout=0)
    assert column(other, "select count(*) from big") == [2 * pages]
    assert (db.lrange("{shop}mails", 0, -1), db.dbsize(), db.ttl("shop")) == ([b"b"], 2, -1)
    other.executescript("delete from big; vacuum")
    assert column(con, "pragma integrity_check") == ["ok"]


class TimeLimit(Exception):
    pass


@pytest.mark.slow
@pytest.mark.parametrize("kind", [KeyboardInterrupt, TimeLimit])
@pytest.mark.parametrize("step", [13, pytest.param(1, marks=pytest.mark.long)])
def test_an_exception_at_any_call_never_gives_a_wrong_answer(
    con: Connection, db: redis.Redis, process: Connect, kind: type[BaseException], step: int
) -> None:
    """Python runs signal handlers when a function begins or has returned. The program here is careless: it
    catches the exception, and commits again."""
    other, left = process(), 0

    def interrupt(frame: Any, event: str, argument: object) -> None:
        nonlocal left
        code = frame.f_code
        is_driver = "client/sql/" in code.co_filename and code.co_name != "__del__"
        # These wait for the end of `uninterrupted`.
        is_held = any(one.f_code.co_name == "uninterrupted" for one in _stack(frame))
        if is_driver and not is_held and event in ("call", "c_return", "return"):
            left -= 1
            if left == 0:
                raise kind

    for number in itertools.count(1, step):
        left, queued, answer = number, False, "committed"
        con.redis.rpush("{shop}tasks", number)
        try:
            sys.setprofile(interrupt)
            con.execute("insert into t values(?)", (number,))
            queued = True
            con.commit()
            sys.setprofile(None)
            assert left > 0, "the exception was swallowed"
        except kind:
            try:
                con.commit() if queued else con.rollback()
                answer = "committed" if queued else "refused"
            except quoit.OutcomeUnknown:
                answer = "unknown"
            except sqlite3.OperationalError:
                answer = "refused"
            con.rollback()
        finally:
            sys.setprofile(None)
        rows = column(other)
        assert answer in ("unknown", "committed" if number in rows else "refused"), number
        assert rows == column(con) == [*map(int, db.lrange("{shop}tasks", 0, -1))]
        if left > 0:
            break
    assert number > 100


def _stack(frame: Any) -> Any:
    while frame is not None:
        yield frame
        frame = frame.f_back


@pytest.mark.parametrize(
    "use",
    [
        lambda con: con.in_transaction,
        lambda con: con.total_changes,
        lambda con: con.getlimit(sqlite3.SQLITE_LIMIT_COLUMN),
        lambda con: con.create_function("f", 0, int),
        lambda con: con.create_aggregate("f", 0, None),
        lambda con: con.create_window_function("f", 0, None),
        lambda con: con.create_collation("f", None),
    ],
)
def test_a_thread_may_use_a_connection_while_another_runs_a_statement(
    con: Connection, use: Any
) -> None:
    futures = []

    def meanwhile() -> None:
        futures.append(thread.submit(use, con))
        wait(futures, 0.05)

    con.create_function("meanwhile", 0, meanwhile)
    with ThreadPoolExecutor(1) as thread:
        con.execute("select meanwhile()")
    assert futures[0].exception() is None


def test_a_connection_that_is_dropped_lets_the_next_writer_in(con: Connection, url: str) -> None:
    quoit.sql.connect(url, "shop").execute("insert into t values(1)")
    with con:
        con.execute("insert into t values(2)")
    assert column(con) == [2]


@pytest.mark.parametrize("sql", ["insert into t values(1)", "select 1; select 2"])
def test_a_connection_that_is_dropped_after_an_error_needs_no_garbage_collector(
    con: Connection, url: str, sql: str
) -> None:
    def careless() -> None:
        own = quoit.sql.connect(url, "shop")
        own.execute("insert into t values(1)")
        with suppress(sqlite3.Error):
            own.execute(sql)

    gc.disable()
    try:
        careless()
        quoit.sql.connect(url, "shop", 0, isolation_level=None).execute("insert into t values(2)")
    finally:
        gc.enable()
    assert column(con) == [2]


@pytest.mark.real
@pytest.mark.long
def test_a_forked_child_writes_but_cannot_commit_its_parents_transaction(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    con = quoit.sql.connect("file:./data?idle_s=1", "shop", 120)
    con.execute("create table t(x)")
    con.execute("insert into t values('parent')")
    (tmp_path / "elsewhere").mkdir()
    monkeypatch.chdir(tmp_path / "elsewhere")
    if (child := os.fork()) == 0:
        code = 1
        try:
            with pytest.raises(sqlite3.OperationalError, match="roll it back"):
                con.commit()
            con.rollback()
            con.isolation_level = None
            con.execute("insert into t values('child')")
            code = 0
        finally:
            os._exit(code)
    con.commit()
    assert os.waitpid(child, 0)[1] == 0
    assert column(con) == ["child", "parent"]


def test_a_forked_child_keeps_the_size_of_the_cache(
    process: Connect, monkeypatch: pytest.MonkeyPatch
) -> None:
    con = process(cache_mb=1)
    parent = con._open().shared
    monkeypatch.setattr(os, "getpid", lambda: parent.process + 1)
    assert not con.in_transaction
    child = con._open().shared
    assert child is not parent and child.cache.pages_max == 256


@pytest.mark.slow
def test_threads_of_several_processes_lose_no_update(url: str, con: Connection) -> None:
    con.executescript("insert into t values(0)")
    clients = [quoit.connect(url), quoit.connect(url)]
    start = threading.Barrier(6)

    def count(number: int) -> None:
        own = quoit.sql.connect(clients[number % 2], "shop", 120, isolation_level=None)
        start.wait()
        for _ in range(20):
            own.execute("update t set x = x + 1")

    with ThreadPoolExecutor(6) as threads:
        list(threads.map(count, range(6)))
    assert column(con) == [120]


def test_a_lost_reply_is_an_unknown_outcome() -> None:
    cluster = SimulatedCluster()
    con = quoit.sql.connect(cluster.client(), "shop")
    con.execute("create table t(x)")
    con.execute("insert into t values(1)")
    con._open().shared.prolong = lambda: None
    cluster.lose_reply()
    for _ in range(2):
        with pytest.raises(quoit.OutcomeUnknown):
            con.commit()
    con.rollback()
    assert column(con) == [1]


@pytest.mark.slow
@pytest.mark.parametrize(
    "seed", [1, *(pytest.param(n, marks=pytest.mark.long) for n in range(2, 12))]
)
def test_rows_and_tasks_survive_the_deaths_of_simulated_leaders(seed: int) -> None:
    cluster, dice = SimulatedCluster(3, seed), random.Random(seed)
    cons = [quoit.sql.connect(cluster.client(), "shop", 0) for _ in range(3)]
    cons[0].execute("create table t(x)")
    acknowledged: list[int] = []
    begun: dict[Connection, int] = {}
    for step in range(40):
        con = dice.choice(cons)
        dead = cluster.leader("shop") if step % 8 == 7 else 0
        if dead:
            cluster.after(dice.random() * 0.004, cluster.kill, dead)
        try:
            if con in begun:
                con.commit()
                acknowledged.append(begun.pop(con))
            else:
                con.execute("insert into t values(?)", (step,))
                con.redis.rpush("{shop}tasks", step)
                begun[con] = step
        except sqlite3.OperationalError:
            begun.pop(con, None)
            con.rollback()
        if dead:
            cluster.run(0.01)
            cluster.restart(dead)
    assert acknowledged
    for con in cons:
        con.rollback()
        assert column(con, "select x from t order by rowid") == acknowledged
    assert [*map(int, cluster.client().lrange("{shop}tasks", 0, -1))] == acknowledged


@pytest.mark.slow
def test_only_sql_needs_apsw_and_the_error_says_how_to_get_it() -> None:
    code = """
import sys, quoit, quoit.client.sql.transfer
assert "apsw" not in sys.modules
sys.modules["apsw"] = None
try:
    quoit.sql
except ImportError as error:
    print(error)
"""
    assert '"apsw>=3.55"' in loaded_by(code)


@pytest.mark.parametrize("option", [{"decode_responses": True}, {"max_age": 1}])
def test_a_client_that_would_spoil_pages_is_refused(option: dict[str, Any]) -> None:
    with pytest.raises(ValueError, match=next(iter(option))):
        quoit.sql.connect(quoit.connect("redis://127.0.0.1:1", **option), "shop")


def test_a_client_that_could_commit_twice_is_refused() -> None:
    with pytest.raises(ValueError, match=r"quoit\.connect"):
        quoit.sql.connect(redis.Redis("127.0.0.1", 1), "shop")


@pytest.mark.parametrize(("autocommit", "rows"), [(True, 2), (1, 2), (False, 0)])
def test_with_autocommit_each_statement_commits(
    con: Connection, autocommit: bool, rows: int
) -> None:
    con.execute("create table notes (text)")
    con.execute("insert into notes values ('before')")
    con.autocommit = autocommit
    con.execute("insert into notes values ('after')")
    con.rollback()
    assert con.execute("select count(*) from notes").fetchone() == (rows,)
