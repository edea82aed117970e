"""The driver may bind the parameters of a statement several times. An adapter must still run only once."""

import io

import pytest

from tests.sql.conftest import Connect, column, lose_lock


class Upload(io.BytesIO):
    def __conform__(self, protocol: object) -> bytes:
        return self.read()


@pytest.mark.parametrize(
    ("before", "insert"),
    [
        ("begin; select * from t", "insert into t values (:x)"),
        ("", "insert into t values (:x); -- a comment"),
        ("", "with one as (select :x) insert into t select * from one"),
    ],
)
def test_a_statement_that_starts_again_keeps_its_adapted_values(
    process: Connect, before: str, insert: str
) -> None:
    con = process()
    con.executescript(f"create table t(x); {before}")
    con.execute(insert, {"x": Upload(b"content")})
    assert column(con) == [b"content"]


def test_a_statement_whose_commit_is_refused_keeps_its_adapted_values(process: Connect) -> None:
    con, other = process(), process()
    con.execute("create table t(x)")

    def overtake() -> bool:
        if not column(other):
            lose_lock(con)
            other.execute("insert into t values (1)")
        return True

    con.create_function("overtake", 0, overtake)
    con.execute("insert into t select :x where overtake()", {"x": Upload(b"content")})
    assert column(con) == [1, b"content"]
