"""Editors begin files with a byte order mark, which SQLite takes for white space."""

import pytest

import quoit.sql
from tests.sql.conftest import column


@pytest.mark.parametrize("start", ["\ufeff", "\ufeff-- second migration\n", "select 1;\n\ufeff"])
def test_a_trigger_may_follow_the_mark(con: quoit.sql.Connection, start: str) -> None:
    con.executescript(f"""{start}create trigger mark after insert on t
        begin update t set x = '\ufeff'; end;
        insert into t values (1)""")
    assert column(con) == ["\ufeff"]


def test_the_name_of_a_savepoint_may_follow_the_mark(con: quoit.sql.Connection) -> None:
    con.executescript("savepoint \ufeffa; insert into t values (1); rollback to a; release a")
    assert column(con) == []
