"""The same calls give the same results and errors as with the module sqlite3."""

import datetime
import enum
import sqlite3
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

import pytest

import quoit.sql
from tests.known_limits import limit

_SCRIPT = """
    create table t(id integer primary key, x unique, note text check(note != 'no'));
    create table log(what); -- a comment; with a semicolon
    create trigger noted after insert on t begin
        insert into log values('a;b'); insert into log values(2);
    end;
    create table child(t references t deferrable initially deferred);
    pragma foreign_keys = on
"""


class Colour(enum.IntEnum):
    RED = 1


class Point:
    def __conform__(self, protocol: object) -> str:
        return "1;2"


class Longest:
    text = ""

    def step(self, text: str) -> None:
        self.text = max(self.text, text, key=len)

    def finalize(self) -> str:
        return self.text


class Sum:
    total = 0

    def step(self, number: int) -> None:
        self.total += number

    def inverse(self, number: int) -> None:
        self.total -= number

    def value(self) -> int:
        return self.total

    finalize = value


def outcome(call: Callable[[], Any]) -> Any:
    try:
        return call()
    except Exception as error:
        # For its own errors, sqlite3 has no code, and other texts in each release.
        name = getattr(error, "sqlite_errorname", "")
        is_plain = isinstance(error, sqlite3.IntegrityError) or "no such" in str(error)
        return type(error), (name, str(error)) if is_plain else None


def run(con: Any, sql: str, *parameters: Any, many: bool = False) -> Any:
    def call() -> Any:
        cursor = (con.executemany if many else con.execute)(sql, *parameters)
        return cursor.fetchall(), cursor.description, cursor.rowcount, cursor.lastrowid

    return sql, outcome(call), con.in_transaction, con.total_changes


def both(url: str, play: Callable[[Any], Any], **options: Any) -> None:
    results = []
    for con in sqlite3.connect(":memory:", **options), quoit.sql.connect(url, "shop", **options):
        con.executescript(_SCRIPT)
        results.append(list(play(con)))
        con.close()
    assert results[0]
    for theirs, ours in zip(*results, strict=True):
        assert ours == theirs


@pytest.mark.parametrize("level", ["", "IMMEDIATE", None])
def test_statements(url: str, level: str | None) -> None:
    statements = [
        "insert into t(x) values(1), (2), (3)", "select * from t", "select * from t where 0", "commit",
        "commit", "/* first */ update t set x = x + 10 where x > 1 ; -- last", "rollback",
        "insert into t(x) values(1)", "insert or ignore into t(x) values(1)", "end",
        "insert or fail into t(x) values(7), (1)", "insert or rollback into t(x) values(8), (1)",
        "replace into t(x) values(2) returning id, x as y", "insert into t(note) values('no')",
        "insert into t(id) values('a')", "commit",
        "with n(v) as (values(50)) insert into t(x) select v from n",
        "select nothing_ from t", "selec", "select 1; select 2", "", "-- nothing", "select ?",
        "savepoint a", "delete from t where x = 1", "savepoint b", "delete from t", "rollback to b",
        "release a", "release a", "begin", "begin", "insert into child values(99)", "commit",
        "delete from child", "create index i on t(note)", "commit", "pragma user_version = 4",
        "pragma user_version", "vacuum", "analyze", "create temp table own as select x from t",
        "insert into own values(0)", "select * from own order by x", "select count(*) from log",
        "pragma integrity_check", "select x from t order by x",
    ]  # fmt: skip
    both(url, lambda con: (run(con, sql) for sql in statements), isolation_level=level)


def test_parameters(url: str) -> None:
    def play(con: Any) -> Any:
        for value in (
            None, True, -(2**63), 2**63, 1.5, float("nan"), "é\0x", "\ud800", b"", bytearray(b"a"),
            memoryview(b"b"), Colour.RED, Point(), datetime.date(2020, 1, 2), object(), [1],
        ):  # fmt: skip
            yield run(con, "select ?1, typeof(?1)", (value,))
        for given in ({"a": 1, "unused": object()}, {"b": 1}, (1, 2), 5, None):
            yield run(con, "select :a", given)
        yield run(con, "select ?", {"a": 1})
        yield run(con, "insert into t(x) values(?)", ((n,) for n in range(3)), many=True)
        yield run(con, "insert into t(x) values(:x)", [{"x": 5}, {"x": 1}], many=True)
        yield run(con, "select ?", [(1,)], many=True)
        yield run(con, "select x from t")

    both(url, play)


@limit("the driver iterates over parameters that are no Mapping, where sqlite3 indexes them")
def test_the_keys_of_a_record_are_not_stored_as_its_values(url: str) -> None:
    class Record:
        def __getitem__(self, name: str) -> str:
            return {"who": "Ada"}[name]

        def __iter__(self) -> Any:
            return iter(["who"])

        def __len__(self) -> int:
            return 1

    def play(con: Any) -> Any:
        run(con, "insert into t(x) values(:who)", Record())
        yield con.execute("select x from t where x = 'who'").fetchall()

    both(url, play)


@pytest.mark.parametrize("detect_types", [0, 1, 2, 3])
def test_converters(url: str, detect_types: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setitem(sqlite3.converters, "SEEN", lambda raw: ("seen", raw))
    monkeypatch.setitem(sqlite3.adapters, (complex, sqlite3.PrepareProtocol), str)

    def play(con: Any) -> Any:
        con.execute("create table c(a seen(3), b text)")
        con.executemany("insert into c values(?1, ?1)", [(1,), (2.5,), (1j,), (None,), (b"x",)])
        con.execute("insert into c values('', ''), (x'', x'')")
        yield run(con, 'select a, b, b as "b [seen]", a as "c[other]", max(a, a) from c')
        con.text_factory = bytes
        yield run(con, "select b from c")

    both(url, play, detect_types=detect_types)


def test_rows_and_cursors(url: str) -> None:
    def play(con: Any) -> Any:
        con.row_factory = sqlite3.Row
        row = con.execute('select 1 as Id, 2 as "a""b", 3 as id').fetchone()
        yield type(row), row.keys(), row["ID"], row[1:], dict(row), outcome(lambda: row["z"])
        con.row_factory = lambda cursor, row: (cursor.description[0][0], row)
        cursor = con.execute("values(1), (2), (3), (4), (5)")
        yield (
            cursor.fetchone(),
            cursor.fetchmany(),
            cursor.fetchmany(2),
            list(cursor),
            cursor.fetchone(),
        )
        cursor.close()
        yield outcome(cursor.fetchall), outcome(lambda: cursor.execute("select 1"))
        with ThreadPoolExecutor(1) as other:
            yield other.submit(outcome, con.cursor).result()
        con.close()
        yield outcome(con.commit), outcome(con.cursor), outcome(con.close)

    both(url, play)


def test_the_ends_of_transactions(url: str) -> None:
    def block(con: Any, *statements: str) -> None:
        with con:
            for sql in statements:
                con.execute(sql)

    def play(con: Any) -> Any:
        insert = "insert into t(x) values(1)"
        for statements in ((insert, insert), (insert, "insert into child values(9)"), (insert,)):
            yield outcome(partial(block, con, *statements)), run(con, "select x from t")
        con.execute("insert into t(x) values(2)")
        yield outcome(lambda: con.executescript("insert into t(x) values(3); wrong; delete from t"))
        yield run(con, "select x from t")
        con.execute("insert into t(x) values(4)")
        con.isolation_level = None
        yield con.in_transaction, outcome(lambda: setattr(con, "isolation_level", "often"))

    both(url, play)


def test_functions(url: str) -> None:
    def play(con: Any) -> Any:
        con.create_function("inverse", 1, lambda number: 1 / number, deterministic=True)
        con.create_function("odd", 0, object)
        con.create_aggregate("longest", 1, Longest)
        con.create_window_function("total2", 1, Sum)
        con.create_collation("backwards", lambda a, b: (a < b) - (a > b))
        con.execute("insert into t(x, note) values(1, 'a'), (2, 'ccc'), (3, 'bb')")
        for sql in (
            "select inverse(4)", "select inverse(0)", "select odd()", "update t set x = inverse(x - 3) - 9",
            "select longest(note) from t", "select longest(note) from t where 0", "select longest(x) from t",
            "select total2(x) over (order by x rows 1 preceding) from t",
            "select note, x from t order by note collate backwards",
        ):  # fmt: skip
            yield run(con, sql)

    both(url, play)


def test_a_collation_may_return_a_large_difference(url: str) -> None:
    def play(con: Any) -> Any:
        con.create_collation("numbers", lambda a, b: int(a) - int(b))
        con.execute("create table c(x text collate numbers unique)")
        for number in (1, 5 * 10**9, 9 * 10**9, 3 * 10**9, 2):
            yield run(con, "insert or replace into c values(?)", (number,))
        yield run(con, "select x from c order by x"), run(con, "pragma integrity_check")

    both(url, play, isolation_level=None)


@pytest.mark.parametrize("level", ["", "IMMEDIATE"])
def test_a_change_that_cannot_be_prepared_begins_no_transaction(url: str, level: str) -> None:
    statements = [
        "insert into missing values(1)", "create table missing(x)", "rollback", "select * from missing",
        "update t set", "insert into t(x) values(?)", "rollback",
        "insert into t(x) values(abs(-9223372036854775808))", "rollback",
        "delete from t; delete from log", "rollback",
        "insert into t(x) values(1)", "delete from nowhere", "commit", "select x from t",
    ]  # fmt: skip
    both(url, lambda con: (run(con, sql) for sql in statements), isolation_level=level)


def test_an_adapter_that_fails_leaves_the_transaction_as_it_is(url: str) -> None:
    class Unfit:
        def __conform__(self, protocol: object) -> str:
            raise ValueError("unfit")

    def play(con: Any) -> Any:
        con.execute("insert into t(x) values(1)")
        yield run(con, "insert into t(x) values(?)", (Unfit(),))
        yield run(con, "insert into t(x) values(:x)", {"x": Unfit()})
        yield outcome(con.commit), run(con, "select x from t")

    both(url, play)


def test_the_error_of_a_converter_does_not_hide_later_rows(
    url: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(sqlite3.converters, "NUMBER", int)
    con = quoit.sql.connect(url, "shop", detect_types=sqlite3.PARSE_COLNAMES)
    cursor = con.execute("select 'bad' as 'x [number]' union all select '2'")
    with pytest.raises(ValueError, match="bad"):
        cursor.fetchone()
    assert cursor.fetchall() == [(2,)]


def test_executemany_gets_the_rows_of_its_own_cursor(con: quoit.sql.Connection) -> None:
    cursor = con.execute("values (1), (2)")
    cursor.executemany("insert into t values(?)", ((x + 1,) for (x,) in cursor))
    assert (cursor.rowcount, cursor.description) == (2, None)
    assert cursor.execute("select x from t").fetchall() == [(2,), (3,)]


def test_a_failing_trace_callback_does_not_prevent_a_rollback(url: str) -> None:
    def play(con: Any) -> Any:
        con.execute("insert into log values(1)")
        con.set_trace_callback(lambda sql: 1 / 0)
        yield outcome(con.rollback)
        con.set_trace_callback(None)
        con.commit()
        yield run(con, "select * from log")

    both(url, play)


def test_a_refused_executemany_leaves_no_earlier_result(url: str) -> None:
    def play(con: Any) -> Any:
        cursor = con.execute("select 1")
        with pytest.raises(sqlite3.ProgrammingError):
            cursor.executemany("select ?", [(2,)])
        yield cursor.description, cursor.fetchall()
        cursor.execute("insert into log values(1)")
        with pytest.raises(TypeError):
            cursor.executemany("insert into log values(?)", None)
        yield cursor.rowcount

    both(url, play)


@pytest.mark.parametrize("rest", ["\0", "insert into log values('a\0b');", "select '\ud800'"])
def test_a_script_with_an_impossible_character_commits_nothing(url: str, rest: str) -> None:
    def play(con: Any) -> Any:
        con.execute("insert into log values(1)")
        yield outcome(partial(con.executescript, f"insert into log values(2); {rest}"))
        con.rollback()
        yield con.execute("select * from log").fetchall()

    both(url, play)
