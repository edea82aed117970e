"""Differences from sqlite3 that docs/how-to/sql.md names."""

import sqlite3
from collections import UserDict
from contextlib import closing
from pathlib import Path
from typing import Any

import apsw
import pytest

import quoit.sql
from tests.sql.conftest import Connect, column


def test_a_function_cannot_use_its_connection_in_a_transaction(con: quoit.sql.Connection) -> None:
    con.create_function("nested", 0, lambda: column(con, "select 1")[0])
    con.execute("begin immediate")
    with pytest.raises(sqlite3.OperationalError, match="function raised exception"):
        con.execute("select nested()")
    con.rollback()


def test_executemany_without_items_does_nothing(con: quoit.sql.Connection) -> None:
    for table in ("missing", "t"):
        con.executemany(f"insert into {table} values(?)", [])
        assert not con.in_transaction


def test_no_size_of_fetchmany_stands_for_all_rows(con: quoit.sql.Connection) -> None:
    cursor = con.execute("select 1")
    assert cursor.fetchmany(0) == []
    with pytest.raises(ValueError):
        cursor.fetchmany(-1)


@pytest.mark.parametrize(
    ("option", "sql"),
    [("SOUNDEX", "select soundex('a')"), ("ENABLE_UPDATE_DELETE_LIMIT", "delete from t limit 1")],
)
def test_sqlite_has_only_the_options_of_apsw(
    con: quoit.sql.Connection, option: str, sql: str
) -> None:
    if option in apsw.compile_options:
        pytest.skip("this build of apsw has the option")
    with pytest.raises(sqlite3.OperationalError):
        con.execute(sql)


def test_a_real_number_has_17_digits_as_text(
    process: Connect, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(sqlite3.converters, "DIGITS", bytes.decode)
    con = process(detect_types=sqlite3.PARSE_COLNAMES)
    for sql in ("select cast(0.1 + 0.2 as text)", 'select 0.1 + 0.2 as "x [digits]"'):
        assert column(con, sql) == ["0.30000000000000004"]


def test_a_new_connection_finds_no_false_mismatch_in_a_full_text_index(
    process: Connect, tmp_path: Path
) -> None:
    def check_after_a_change(reader: Any, writer: Any) -> list[Any]:
        with closing(reader), closing(writer):
            writer.execute("create virtual table f using fts5(a)")
            column(reader, "select * from f('word')")
            writer.execute("insert into f values('word')")
            return column(reader, "pragma integrity_check")

    # SQLite 3.55 reports the mismatch for a plain file, too.
    path = str(tmp_path / "plain.db")
    plain = check_after_a_change(apsw.Connection(path), apsw.Connection(path))
    assert check_after_a_change(process(), process()) == plain
    assert column(process(), "pragma integrity_check") == ["ok"]


def test_a_script_may_have_a_null_character_in_its_last_comment(con: quoit.sql.Connection) -> None:
    con.executescript("create table fresh(a); -- \0")
    assert column(con, "select count(*) from fresh") == [0]


def test_count_changes_misses_a_statement_that_has_run_before(con: quoit.sql.Connection) -> None:
    con.execute("insert into t values(null)")
    con.execute("pragma count_changes = on")
    assert column(con, "insert into t values(null)") == []


def test_only_the_pragma_itself_shows_the_timeout(con: quoit.sql.Connection) -> None:
    assert column(con, "pragma busy_timeout") == [5000]
    assert column(con, "select * from pragma_busy_timeout") == [0]


def test_a_script_cannot_have_placeholders(con: quoit.sql.Connection) -> None:
    with pytest.raises(sqlite3.ProgrammingError):
        con.executescript("insert into t values(?)")


def test_executemany_discards_rows_and_their_description(con: quoit.sql.Connection) -> None:
    for sql in ("with a as (select ?) select * from a", "insert into t values(?) returning x"):
        cursor = con.executemany(sql, [(1,)])
        assert (cursor.description, cursor.fetchall()) == (None, [])


def test_every_mapping_has_named_parameters(con: quoit.sql.Connection) -> None:
    assert con.execute("select :a", UserDict(a=1)).fetchall() == [(1,)]
    with pytest.raises(sqlite3.ProgrammingError):
        con.execute("select ?", UserDict({0: 1}))


def test_an_impossible_function_raises_the_error_of_apsw(con: quoit.sql.Connection) -> None:
    with pytest.raises(apsw.MisuseError):
        con.create_function("f", -2, len)


def test_mmap_size_returns_no_row(con: quoit.sql.Connection) -> None:
    assert column(con, "pragma mmap_size = 1000000") == column(con, "pragma mmap_size") == []


@pytest.mark.parametrize(("level", "left"), [(None, 1), ("", 3)])
def test_only_a_transaction_undoes_a_delete_whose_collation_has_met_invalid_text(
    url: str, level: str | None, left: int
) -> None:
    con = quoit.sql.connect(url, "shop", isolation_level=level)
    con.create_collation("own", lambda a, b: (a > b) - (a < b))
    con.executescript("create table t(x); insert into t values ('a'), (cast(x'ff' as text)), ('b')")
    with pytest.raises(UnicodeDecodeError), con:
        con.execute("delete from t where x = 'other' collate own")
    assert con.execute("select count(*) from t").fetchone() == (left,)


def test_executemany_begins_anew_if_its_iterator_commits(con: quoit.sql.Connection) -> None:
    def rows() -> Any:
        yield (1,)
        con.commit()
        yield (2,)

    con.executemany("insert into t values (?)", rows())
    con.rollback()
    assert column(con) == [1]


def test_a_converter_gets_pythons_spelling_of_a_real_number(
    process: Connect, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setitem(sqlite3.converters, "RAW", bytes)
    con = process(detect_types=sqlite3.PARSE_COLNAMES)
    assert column(con, 'select 1e20 as "x [raw]"') == [b"1e+20"]


def test_a_function_with_invalid_text_raises_a_unicode_error(con: quoit.sql.Connection) -> None:
    con.create_function("broken", 1, lambda text: "\udc80")
    with pytest.raises(UnicodeEncodeError):
        con.execute("select broken('')")
    with pytest.raises(UnicodeDecodeError):
        con.execute("select broken(cast(x'ff' as text))")


def test_no_vertical_tab_may_precede_a_statement(con: quoit.sql.Connection) -> None:
    with pytest.raises(sqlite3.OperationalError, match="unrecognized token"):
        con.execute(" \vselect 1")


def test_a_parameter_may_be_a_view_with_gaps(con: quoit.sql.Connection) -> None:
    assert con.execute("select ?", [memoryview(b"abcd")[::2]]).fetchall() == [(b"ac",)]


def test_an_unsupported_positional_parameter_begins_no_transaction(
    con: quoit.sql.Connection,
) -> None:
    with pytest.raises(sqlite3.ProgrammingError, match="not supported"):
        con.execute("insert into t values (?)", (object(),))
    assert not con.in_transaction
