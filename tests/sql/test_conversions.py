"""A lookup with `next` raises StopIteration if it finds nothing. That must not silently shorten a result."""

import sqlite3

import pytest

from tests.sql.conftest import Connect


def look_up(text: bytes) -> str:
    return next(one for one in "ac" if one.encode() == text)


@pytest.mark.parametrize("hook", ["converter", "text_factory", "row_factory"])
def test_stop_iteration_in_a_conversion_is_an_error(
    process: Connect, monkeypatch: pytest.MonkeyPatch, hook: str
) -> None:
    con = process(detect_types=sqlite3.PARSE_DECLTYPES)
    con.executescript("create table t(x letter); insert into t values ('a'), ('b'), ('c')")
    if hook == "converter":
        monkeypatch.setitem(sqlite3.converters, "LETTER", look_up)
    elif hook == "text_factory":
        con.text_factory = look_up
    else:
        con.row_factory = lambda cursor, row: (look_up(row[0].encode()),)
    cursor = con.execute("select x from t")
    with pytest.raises(RuntimeError, match="StopIteration"):
        cursor.fetchall()
    assert cursor.fetchall() == [("c",)]


def test_stop_iteration_in_an_adapter_of_executemany_is_an_error(process: Connect) -> None:
    class Letter:
        def __conform__(self, protocol: object) -> str:
            return look_up(b"b")

    with pytest.raises(RuntimeError, match="StopIteration"):
        process().executemany("insert into t values (?)", [(Letter(),)])
