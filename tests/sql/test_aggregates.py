"""A statement whose aggregate fails either raises an error or changes rows, but never both."""

import sqlite3
import statistics
from typing import Any

import pytest

import quoit.sql
from tests.sql.conftest import Connect, column


class Spread(list[int]):
    """Like Django's STDDEV_SAMP, it fails for a single value."""

    step = list.append
    inverse = list.remove

    def value(self) -> int:
        return len(self)

    def finalize(self) -> Any:
        return statistics.stdev(self)


@pytest.fixture(params=[None, ""])
def scores(process: Connect, request: pytest.FixtureRequest) -> quoit.sql.Connection:
    con = process(isolation_level=request.param)
    con.executescript("""
        create table scores(team, points);
        insert into scores values (1, 1), (1, 3), (2, 5);
        create table t(team, x);
    """)
    con.execute("insert into t values (1, 10), (2, 20)")
    con.create_aggregate("spread", 1, Spread)
    con.create_window_function("moving", 1, Spread)
    return con


@pytest.mark.parametrize(
    "call",
    ["spread(points)", "moving(points)", "moving(points) over (rows 1 preceding exclude ties)"],
)
def test_an_update_whose_aggregate_fails_at_its_end_changes_nothing(
    scores: quoit.sql.Connection, process: Connect, call: str
) -> None:
    with pytest.raises(sqlite3.OperationalError, match="finalize"):
        scores.execute(f"update t set x = (select {call} from scores where team = t.team)")
    scores.commit()
    assert column(process()) == [10, 20]


def test_a_window_ignores_an_error_after_its_last_value_as_in_sqlite3(
    scores: quoit.sql.Connection, process: Connect
) -> None:
    scores.execute("insert into t select team, moving(points) over (partition by team) from scores")
    scores.commit()
    assert column(process()) == [1, 2, 2, 10, 20]


def test_ctrl_c_after_the_last_value_of_a_window_is_not_ignored(process: Connect) -> None:
    class Stopped(Spread):
        def finalize(self) -> Any:
            raise KeyboardInterrupt

    con = process()
    con.execute("create table t(x)")
    con.create_window_function("moving", 1, Stopped)
    with pytest.raises(KeyboardInterrupt):
        con.execute("insert into t select moving(1) over ()")
    assert column(con) == []


def test_over_calls_the_methods_of_a_plain_aggregate(scores: quoit.sql.Connection) -> None:
    """docs/how-to/sql.md names this difference from sqlite3."""
    query = "select spread(x) over () from t"
    assert column(scores, query) == [2, 2]
    scores.create_aggregate("spread", 1, type("Plain", (list,), {"step": list.append}))
    with pytest.raises(sqlite3.OperationalError, match="value"):
        scores.execute(query)


def test_an_error_of_finalize_replaces_the_one_that_has_ended_the_statement(
    scores: quoit.sql.Connection,
) -> None:
    """docs/how-to/sql.md names this difference from sqlite3, which reports the malformed JSON."""
    with pytest.raises(sqlite3.OperationalError, match="finalize"):
        scores.execute("update t set x = (select spread(iif(x = 20, json('{'), x)) from t)")
    assert column(scores) == [10, 20]
